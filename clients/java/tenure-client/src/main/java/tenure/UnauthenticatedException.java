package tenure;

/** The cluster needs a credential. It does not know the given one, or that has expired. */
public final class UnauthenticatedException extends TenureException {
  private static final long serialVersionUID = 1;

  public UnauthenticatedException(String detail) {
    super("unauthenticated", detail, null);
  }
}
