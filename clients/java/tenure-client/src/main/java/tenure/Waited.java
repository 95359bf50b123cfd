package tenure;

import java.time.Duration;

/** What a wait has seen: a {@link Replay}, or one of these. */
public sealed interface Waited
    permits Replay, Waited.Absent, Waited.LeaseExpired, Waited.StillHeld {
  /** There is no such record. */
  record Absent(At at) implements Waited {}

  /** The holder's lease has run out. */
  record LeaseExpired(At at) implements Waited {}

  /** The wait is over, and the lease has {@code retryAfter} left. */
  record StillHeld(Duration retryAfter, At at) implements Waited {}
}
