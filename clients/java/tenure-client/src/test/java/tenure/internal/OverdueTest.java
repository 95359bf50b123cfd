package tenure.internal;

import static org.assertj.core.api.Assertions.assertThat;
import static tenure.internal.Time.MS;

import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import tenure.internal.Overdue.Pending;
import tenure.internal.Overdue.Step;

/** The rules that {@link OverdueTableTest} does not cover. At first, A leads. */
class OverdueTest {
  private static final Address A = Address.parse("a:1", false);
  private static final Address B = Address.parse("b:1", false);
  private static final Address C = Address.parse("c:1", false);

  private final Overdue rules = new Overdue();
  private long now;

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
  void anAddressIsInDoubtForAMinute() {
    rules.doubt(B, now);
    assertThat(rules.isInDoubt(B, now)).isTrue();
    assertThat(rules.isInDoubt(C, now)).isFalse();
    assertThat(rules.isInDoubt(B, now + 60_000 * MS)).isFalse();
  }

  @Test
  void aDropPutsEveryAddressInDoubtAndALeaderChangeAloneDoesNot() {
    assertThat(respond(B, "b:1")).isEqualTo("a:1");
    assertThat(rules.isInDoubt(C, now)).isFalse();
    assertThat(rules.drops(now)).isTrue();
    assertThat(rules.isInDoubt(C, now)).isTrue();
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
