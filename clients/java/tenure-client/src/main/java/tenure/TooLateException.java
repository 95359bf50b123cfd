package tenure;

/** The command's {@link Options#notAfterMs} had passed when it was decided. */
public final class TooLateException extends TenureException {
  private static final long serialVersionUID = 1;

  public TooLateException() {
    super("too_late", "the command's notAfterMs has passed", null);
  }
}
