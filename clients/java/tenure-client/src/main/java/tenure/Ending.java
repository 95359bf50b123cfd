package tenure;

/** What happens to a key when its lease ends without a stored result, as after an exception. */
public enum Ending {
  /**
   * Deletes the key's record. The next caller runs the action at once, with no sign of the earlier
   * attempt: {@code mayHaveRun()} is false.
   */
  RELEASE,
  /**
   * Expires the lease at once, but leaves the key's record. The next caller runs the action with
   * {@link Lease#mayHaveRun()} true. In a scope with the manual takeover policy, the key waits for
   * an operator instead.
   */
  ABANDON,
  /**
   * Stops renewing the lease, and sends nothing. Other callers are blocked until the lease expires,
   * and the next one within the TTL then runs the action with {@link Lease#mayHaveRun()} true. In a
   * scope with the manual takeover policy, the key waits for an operator instead.
   */
  KEEP
}
