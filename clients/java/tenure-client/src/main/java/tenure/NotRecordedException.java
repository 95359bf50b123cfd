package tenure;

/**
 * Thrown if the action ran and returned {@link #value()}, but the cluster has not stored that
 * result, or has not confirmed it yet. The exception's cause says why.
 *
 * <p>After a timeout, the client keeps renewing the lease and retrying the write in the background
 * for up to {@link TenureBuilder#recordWithin}, and {@link Tenure#close()} waits for that. If the
 * lease was lost, another caller may run the action again.
 */
public sealed class NotRecordedException extends TenureException
    permits ResultNotEncodableException, ResultTooLargeException {
  private static final long serialVersionUID = 1;

  private final transient Object value;
  private final long token;

  NotRecordedException(String detail, Object value, long token, Throwable cause) {
    super("not_recorded", "the action ran, its result is not recorded: " + detail, cause);
    this.value = value;
    this.token = token;
  }

  /**
   * Returns the value that the action returned, which may be null. The cluster has not confirmed
   * storing that value.
   */
  public final Object value() {
    return value;
  }

  /**
   * Returns the fencing token of the lease under which the action ran, or 0 for a fallback lease.
   */
  public final long token() {
    return token;
  }

  /**
   * Returns whether the failed write of the result has an unknown outcome. Even with false, a retry
   * in the background may still store the result. The action ran in either case.
   */
  @Override
  public final boolean canCommit() {
    return getCause() instanceof TenureException cause && cause.canCommit();
  }
}
