package tenure;

/**
 * Thrown if the calling thread is interrupted while it waits for the cluster. The thread's
 * interrupt status stays set. If {@link #canCommit()} is true, the command may still take effect.
 * If {@code once} or {@link Lease#record} is interrupted while it stores a result, this exception
 * arrives as the cause of a {@link NotRecordedException}.
 */
public final class CallInterruptedException extends TenureException {
  private static final long serialVersionUID = 1;

  private final boolean canCommit;

  /**
   * Creates the exception. {@code canCommit} says whether the interrupted command may still take
   * effect.
   */
  public CallInterruptedException(boolean canCommit) {
    super(
        "interrupted",
        "the call was interrupted" + (canCommit ? ", and its outcome is unknown" : ""),
        null);
    this.canCommit = canCommit;
  }

  /**
   * Returns whether the interrupted command may have taken effect, or may still do so. False while
   * waiting for a lock, because the client gives up a late grant in the background.
   */
  @Override
  public boolean canCommit() {
    return canCommit;
  }
}
