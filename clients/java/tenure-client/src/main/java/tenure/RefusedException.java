package tenure;

/**
 * A refusal that has no class of its own. See its {@link #code()}, such as {@code quota_exceeded},
 * {@code storage_full}, {@code restoring}, {@code forbidden} or {@code partly_complete}.
 */
public final class RefusedException extends TenureException {
  private static final long serialVersionUID = 1;

  public RefusedException(String code, String detail) {
    super(code, code + ": " + detail, null);
  }
}
