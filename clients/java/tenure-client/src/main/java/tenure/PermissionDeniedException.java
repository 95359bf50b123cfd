package tenure;

/** The credential does not allow this. */
public final class PermissionDeniedException extends TenureException {
  private static final long serialVersionUID = 1;

  private final String verb;

  public PermissionDeniedException(String detail, String verb) {
    super("permission_denied", detail, null);
    this.verb = verb;
  }

  /** What the credential lacks, such as {@code run}. */
  public String verb() {
    return verb;
  }
}
