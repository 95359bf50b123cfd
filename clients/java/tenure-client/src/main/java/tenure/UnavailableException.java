package tenure;

/** No node took the request before the deadline, and nothing was proposed. */
public final class UnavailableException extends TenureException {
  private static final long serialVersionUID = 1;

  public UnavailableException(String detail) {
    super("unavailable", detail, null);
  }
}
