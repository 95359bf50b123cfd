package tenure;

import java.time.Duration;

/**
 * Something that a service may want to count, in a record of {@code scope}.
 *
 * @param waited how long the call took, for {@link Kind#WAITED}; else zero
 */
public record Event(Kind kind, String scope, Duration waited) {
  /** What has happened. */
  public enum Kind {
    /** An action has run, and its result is recorded. */
    RAN,
    /** A call got the result of an earlier run. */
    REPLAYED,
    /** A caller took over from a holder whose lease had ended. */
    TOOK_OVER,
    /** A holder lost its lease before it had recorded a result. Reported when the lease ends. */
    LOST,
    /** A call that was allowed to wait has its answer. */
    WAITED
  }
}
