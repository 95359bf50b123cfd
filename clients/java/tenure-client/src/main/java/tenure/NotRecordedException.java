package tenure;

/**
 * The action ran and returned {@link #value()}, but the result is not recorded, or not yet.
 *
 * <p>The cause says why. Unless the lease is lost, the client continues with heartbeats and
 * retries, and {@link Tenure#close()} waits for that.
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

  /** What the action returned. */
  public final Object value() {
    return value;
  }

  /** The token of the lease under which it ran. */
  public final long token() {
    return token;
  }

  @Override
  public final boolean canCommit() {
    return getCause() instanceof TenureException cause && cause.canCommit();
  }
}
