package tenure;

/**
 * Thrown if the cluster processed a command after the deadline that was set with {@link
 * Options#notAfterMs}. The command changed nothing.
 */
public final class TooLateException extends TenureException {
  private static final long serialVersionUID = 1;

  /** Creates the exception for a command that missed its deadline. */
  public TooLateException() {
    super("too_late", "the command's notAfterMs has passed", null);
  }
}
