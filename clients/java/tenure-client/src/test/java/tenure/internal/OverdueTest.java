package tenure.internal;

import static org.assertj.core.api.Assertions.assertThat;
import static tenure.internal.Time.MS;

import java.util.ArrayList;
import java.util.List;
import java.util.function.BiFunction;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tenure.internal.Overdue.Pending;
import tenure.internal.Overdue.Step;

/** All times are in milliseconds. At first, A leads. */
class OverdueTest {
  private static final Address A = Address.parse("a:1", false);
  private static final Address B = Address.parse("b:1", false);
  private static final Address C = Address.parse("c:1", false);

  private final Overdue rules = new Overdue();
  private final List<Long> asked = new ArrayList<>();
  private long now;

  /** What the other endpoint names as the leader. With null, it does not respond. */
  private String header = "a:1";

  private boolean respondsToProbes;

  OverdueTest() {
    respond(A, "a:1");
    now = MS;
  }

  private String respond(Address from, String leader) {
    return rules.responded(from, now, leader, now);
  }

  private Pending send(Address to) {
    return rules.request(to, false, now);
  }

  /** Plays the looks up to an age. Returns the age at which the request left, or -1. */
  private long play(Pending pending, long age, BiFunction<Pending, Long, Step> look) {
    while (pending.lookAt <= pending.sentAt + age * MS) {
      now = Math.max(now, pending.lookAt);
      Step step = look.apply(pending, now);
      if (step == Step.LEAVE) {
        return (now - pending.sentAt) / MS;
      }
      if (step == Step.ASK_AND_PROBE && respondsToProbes) {
        respond(pending.address, "");
      }
      if (step != Step.WAIT) {
        asked.add((now - pending.sentAt) / MS);
        if (header != null) {
          respond(C, header);
        }
      }
    }
    now = pending.sentAt + age * MS;
    return -1;
  }

  private long play(Pending request, long age) {
    return play(request, age, rules::look);
  }

  private long playDial(Address to) {
    return play(rules.dial(to, now), 5000, rules::lookAtDial);
  }

  @ParameterizedTest
  @CsvSource({"5, false, 250", "400, false, 600", "3000, false, 1000", "3000, true, 250"})
  void theLastResponseSetsTheDelayUnlessItWasAWait(long took, boolean isWait, long delay) {
    rules.answered(rules.request(A, isWait, now), now + took * MS);
    play(send(A), 2000);
    assertThat(asked.get(0)).isEqualTo(delay);
  }

  @Test
  void aSlowClusterGetsNoSecondWriteAndEverFewerProbes() {
    respondsToProbes = true;
    assertThat(play(send(B), 10_000)).isNegative();
    assertThat(asked.get(1) - asked.get(0)).isBetween(50L, 70L);
    assertThat(asked).hasSizeLessThan(25);
  }

  @Test
  void allRequestsShareOneProbePerGap() {
    List<Pending> requests = List.of(send(A), send(A), send(B));
    assertThat(requests.stream().map(request -> rules.look(request, request.lookAt)))
        .containsExactly(Step.ASK_AND_PROBE, Step.WAIT, Step.WAIT);
  }

  @Test
  void aRequestIsResentOncePerNewLeader() {
    respondsToProbes = true;
    header = "b:1";
    assertThat(play(send(A), 5000)).isBetween(250L, 300L);
    Pending resend = send(B);
    assertThat(play(resend, 3000)).isNegative();
    header = "c:1";
    assertThat(play(resend, 5000)).isPositive();
  }

  @Test
  void aRequestThatIsNotOverdueStaysThroughATransfer() {
    Pending request = send(A);
    now += MS;
    assertThat(respond(B, "b:1")).isEqualTo("a:1");
    assertThat(play(request, 249)).isNegative();
    assertThat(asked).isEmpty();
  }

  @Test
  void neitherAMissingHeaderNorTheFirstOneIsAChange() {
    header = "";
    assertThat(play(send(A), 5000)).isNegative();
    assertThat(respond(B, "A:1")).isNull();
    assertThat(new Overdue().responded(A, now, "b:1", now)).isNull();
  }

  @Test
  void aReturnToThePreviousLeaderCountsOnlyAfterFiveSeconds() {
    respond(B, "b:1");
    respondsToProbes = true;
    assertThat(play(send(B), 7000)).isNegative();
    assertThat(respond(B, "b:1")).isEqualTo("a:1");
  }

  @Test
  void theResponseToAnOlderRequestNamesNoLeader() {
    long before = now;
    now += MS;
    respond(B, "b:1");
    assertThat(rules.responded(A, before, "a:1", now + 10_000 * MS)).isNull();
  }

  @ParameterizedTest
  @CsvSource({"0, 650", "150, 650", "500, 1250"})
  void aSilentFollowerIsLeftAfterItsAllowance(long setup, long earliest) {
    rules.connected(B, setup * MS);
    assertThat(play(send(B), 5000)).isBetween(earliest, earliest * 5 / 4);
  }

  @Test
  void aSilentAddressIsKeptWhileItLeads() {
    assertThat(play(send(A), 5000)).isNegative();
  }

  @Test
  void aSilentAddressIsKeptIfNoOtherResponds() {
    header = null;
    assertThat(play(send(B), 5000)).isNegative();
  }

  @Test
  void anyResponseRestartsTheAllowance() {
    Pending request = send(B);
    assertThat(play(request, 600)).isNegative();
    respond(B, "");
    assertThat(play(request, 5000)).isGreaterThan(1000);
  }

  @Test
  void aStalledClientReadsItsResponsesBeforeItBlamesAnAddress() {
    Pending request = send(B);
    now += 2000 * MS;
    assertThat(rules.look(request, now)).isEqualTo(Step.WAIT);
    now = request.lookAt;
    assertThat(rules.look(request, now)).isEqualTo(Step.ASK_AND_PROBE);
    // Both probes were answered during a second stall, and the other one is read first.
    rules.responded(C, now, "a:1", now + 2000 * MS);
    now += 2000 * MS;
    assertThat(rules.look(request, now)).isEqualTo(Step.WAIT);
    assertThat(rules.look(request, request.lookAt)).isEqualTo(Step.ASK);
  }

  @Test
  void aYoungWaitFollowsANewLeader() {
    header = "b:1";
    assertThat(play(rules.request(A, true, now), 800)).isPositive();
  }

  @Test
  void aParkedWaitAsksNothingAndLeavesOnlyAnAddressThatACallFoundSilent() {
    respondsToProbes = true;
    Pending wait = rules.request(A, true, now);
    play(wait, 1000);
    respond(B, "b:1");
    header = "b:1";
    assertThat(play(wait, 30_000)).isNegative();
    assertThat(asked).allMatch(age -> age < 800);
    respondsToProbes = false;
    assertThat(play(send(A), 5000)).isPositive();
    assertThat(play(wait, 40_000)).isPositive();
  }

  @Test
  void aSlowDialIsLeftIfAnotherEndpointResponds() {
    assertThat(playDial(B)).isBetween(250L, 400L);
    assertThat(rules.isInDoubt(B, now)).isTrue();
    assertThat(rules.isInDoubt(B, now + 60_000 * MS)).isFalse();
  }

  @Test
  void aLeaderChangePutsEveryAddressInDoubt() {
    assertThat(rules.isInDoubt(C, now)).isFalse();
    respond(B, "b:1");
    assertThat(rules.isInDoubt(C, now)).isTrue();
  }

  @Test
  void aSlowDialIsKeptIfItIsToTheLeaderOrNoOtherEndpointResponds() {
    assertThat(playDial(A)).isNegative();
    header = null;
    assertThat(playDial(B)).isNegative();
  }

  @Test
  void eachDialThatIsLeftGivesTheNextMoreTime() {
    long first = playDial(B);
    assertThat(playDial(B)).isGreaterThan(first);
    rules.connected(B, MS);
    assertThat(playDial(B)).isBetween(100L, 150L);
    rules.connected(B, 400 * MS);
    assertThat(playDial(B)).isGreaterThanOrEqualTo(800);
  }

  @Test
  void endpointsTakeTurnsUnlessOneOwesAResponse() {
    List<Address> chosen = new ArrayList<>();
    for (int round = 0; round < 4; round++) {
      now += 50 * MS;
      chosen.add(rules.choose(List.of(B, C), now));
      respond(C, "");
    }
    assertThat(chosen).containsExactly(B, C, C, C);
  }
}
