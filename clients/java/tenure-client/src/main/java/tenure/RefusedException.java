package tenure;

/**
 * Thrown if a request is refused for a reason that has no exception class of its own. {@link
 * #code()} gives the reason, such as {@code quota_exceeded}, {@code storage_full}, {@code
 * restoring}, {@code forbidden} or {@code partly_complete}.
 */
public final class RefusedException extends TenureException {
  private static final long serialVersionUID = 1;

  /**
   * Creates the exception from an error code, such as {@code quota_exceeded}, and a message for
   * people.
   */
  public RefusedException(String code, String detail) {
    super(code, code + ": " + detail, null);
  }
}
