package tenure;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashSet;
import java.util.List;
import java.util.OptionalLong;
import java.util.Set;
import org.junit.jupiter.api.Test;
import tenure.LeaseState.End;
import tenure.LeaseState.Phase;
import tenure.LeaseState.Refused;
import tenure.LeaseState.Step;
import tools.jackson.databind.json.JsonMapper;

/** What holds for every event, in every state that a lease can reach. */
class LeaseStateTest {
  private static final Acquired GRANT =
      (Acquired) Answers.acquire(new JsonMapper().readTree(FakeNode.ACQUIRED), "attempt");

  private static List<LeaseState.Event> events() {
    List<LeaseState.Event> events = new ArrayList<>(List.of(Step.values()));
    for (String reason : List.of("completed", "abandoned", "stolen")) {
      for (long holder : List.of(GRANT.token(), GRANT.token() + 1)) {
        events.add(
            new Refused(new LeaseLostException(reason, OptionalLong.of(holder)), GRANT.token()));
      }
    }
    for (Cause cause : Cause.values()) {
      for (Ending onError : new Ending[] {null, Ending.RELEASE, Ending.ABANDON, Ending.KEEP}) {
        for (boolean hasReceipt : List.of(false, true)) {
          events.add(
              new End(cause, GRANT, Options.defaults().onError(onError), hasReceipt, false, true));
        }
      }
    }
    return events;
  }

  @Test
  void noSequenceOfEventsErasesAPossibleEffect() {
    List<LeaseState.Event> events = events();
    Set<String> seen = new HashSet<>();
    Set<Phase> phases = new HashSet<>();
    Deque<LeaseState> left = new ArrayDeque<>(List.of(LeaseState.GRANTED));
    for (LeaseState state = left.poll(); state != null; state = left.poll()) {
      if (seen.add(state.toString())) {
        phases.add(state.phase());
        for (LeaseState.Event event : events) {
          check(state, event, state.next(event));
          left.add(state.next(event));
        }
      }
    }
    assertThat(phases).containsExactlyInAnyOrder(Phase.values());
  }

  private static void check(LeaseState before, LeaseState.Event event, LeaseState after) {
    if (event != Step.COMPLETE && before.isLost()) {
      assertThat(after.isLost()).isTrue();
    }
    if (event != Step.COMPLETE && before.isConcluded()) {
      assertThat(after.phase()).isEqualTo(before.phase());
    }
    if (before.ending() != null) {
      assertThat(after.ending()).isEqualTo(before.ending());
    } else if (event instanceof End end) {
      if (before.isLost() || end.hasReceipt()) {
        assertThat(after.ending()).isNotEqualTo(Ending.RELEASE);
      }
      boolean askedToKeep =
          before.phase() == Phase.KEPT
              || end.cause() == Cause.UNSURE
              || (end.options().onError == Ending.KEEP
                  && (before.isLost() || end.cause() == Cause.FAILED));
      if (askedToKeep) {
        assertThat(after.ending()).isEqualTo(Ending.KEEP);
      }
    }
  }
}
