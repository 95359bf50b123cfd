package tenure;

/**
 * Thrown if the cluster requires a credential, and the client's credential is missing, unknown or
 * expired. The command changed nothing.
 */
public final class UnauthenticatedException extends TenureException {
  private static final long serialVersionUID = 1;

  /** Creates the exception with the cluster's explanation of why authentication failed. */
  public UnauthenticatedException(String detail) {
    super("unauthenticated", detail, null);
  }
}
