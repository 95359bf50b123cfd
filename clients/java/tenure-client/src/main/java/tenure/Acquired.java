package tenure;

import java.util.Optional;

/**
 * The response to a successful acquire: the caller holds the key's lease, and can run the action.
 * Times are milliseconds on the cluster's clock, which can lag behind Unix time.
 *
 * @param token the fencing token, which later commands on this lease must pass
 * @param leaseUntilMs when the lease expires, unless it is extended
 * @param ttlUntilMs when the record expires if it is not completed, unless its lease lasts longer;
 *     2^53 - 1, for never, under the manual takeover policy
 * @param resumed whether this attempt ID already held the lease, as after a retried request
 * @param tookOver the previous holder, if its lease expired or was abandoned. Always empty if
 *     {@code resumed} is true, so use {@link #mayHaveRun} to check for an earlier run.
 * @param attempt the attempt ID, with which a retry gets the same lease back
 * @param at the log position and time of the response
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

  /**
   * Returns whether the key's scope had the manual takeover policy when this lease was granted. If
   * such a lease expires, it waits for an operator.
   */
  public boolean manual() {
    return ttlUntilMs == NEVER_MS;
  }

  /**
   * Returns whether the action may already have had its side effect: the lease was taken over from
   * a holder that did not finish, or this attempt ID held it before. If so, check for the side
   * effect before you repeat it.
   */
  public boolean mayHaveRun() {
    return resumed || tookOver.isPresent();
  }

  Acquired asResumed() {
    return new Acquired(token, leaseUntilMs, ttlUntilMs, true, tookOver, attempt, at);
  }
}
