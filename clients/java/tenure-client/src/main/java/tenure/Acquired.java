package tenure;

import java.util.Optional;

/**
 * The caller holds the record, and must run the action.
 *
 * @param resumed whether this attempt held the record already
 */
public record Acquired(
    long token,
    long leaseUntilMs,
    long ttlUntilMs,
    boolean resumed,
    Optional<TookOver> tookOver,
    String attempt,
    At at)
    implements AcquireOutcome {
  private static final long NEVER_MS = (1L << 53) - 1;

  /** Whether the record is in a manual scope, where no caller takes over by itself. */
  public boolean manual() {
    return ttlUntilMs == NEVER_MS;
  }

  /** Whether the action may have had its effect before: the record was taken over, or resumed. */
  public boolean mayHaveRun() {
    return resumed || tookOver.isPresent();
  }
}
