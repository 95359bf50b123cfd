package tenure;

/**
 * Thrown if the client's credential is valid, but lacks the permission for this operation or scope.
 * The command changed nothing.
 */
public final class PermissionDeniedException extends TenureException {
  private static final long serialVersionUID = 1;

  private final String verb;

  /** Creates the exception from the cluster's message, and the name of the missing permission. */
  public PermissionDeniedException(String detail, String verb) {
    super("permission_denied", detail, null);
    this.verb = verb;
  }

  /** Returns the name of the permission that the client's credential lacks, such as {@code run}. */
  public String verb() {
    return verb;
  }
}
