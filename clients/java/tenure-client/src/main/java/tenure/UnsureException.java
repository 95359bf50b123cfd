package tenure;

/**
 * Throw this exception from an action that cannot tell whether its side effect happened, as after a
 * payment provider's timeout. It also works as the cause of another exception.
 *
 * <p>Unless the lease is a {@linkplain Lease#isFallback fallback}, the key then stays held: other
 * callers are blocked until the lease expires or, under the manual takeover policy, until an
 * operator resolves it. The next holder within the TTL sees {@link Lease#mayHaveRun()} as true. In
 * a try-with-resources block, call {@link Lease#keep()} instead, because {@code close} cannot see
 * the exception.
 */
public class UnsureException extends RuntimeException {
  private static final long serialVersionUID = 1;

  /**
   * Creates the exception that an action throws if it cannot tell whether its side effect happened.
   */
  public UnsureException(String message) {
    super(message);
  }

  /**
   * Creates the exception that an action throws if it cannot tell whether its side effect happened,
   * with the error that caused the doubt, such as a timeout.
   */
  public UnsureException(String message, Throwable cause) {
    super(message, cause);
  }
}
