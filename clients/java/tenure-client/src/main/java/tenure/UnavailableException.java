package tenure;

/**
 * Thrown if no node accepted the request before the timeout, as in an outage. The command has had
 * no effect, so it is safe to retry. A {@link Lease} may still retry its completion or release in
 * the background. A {@linkplain Lease#isFallback fallback lease} also throws this exception if an
 * operation needs the cluster.
 */
public final class UnavailableException extends TenureException {
  private static final long serialVersionUID = 1;

  /** Creates the exception with an explanation of why the cluster could not be reached. */
  public UnavailableException(String detail) {
    super("unavailable", detail, null);
  }
}
