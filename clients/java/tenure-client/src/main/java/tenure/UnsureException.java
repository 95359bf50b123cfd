package tenure;

/**
 * Throw this from an action that may have had its effect. It also counts as the cause of another
 * exception.
 *
 * <p>The lease then runs out, and the next holder sees {@link Lease#mayHaveRun()}. A
 * try-with-resources block, whose lease sees no exception, calls {@link Lease#keep()} instead.
 */
public class UnsureException extends RuntimeException {
  private static final long serialVersionUID = 1;

  public UnsureException(String message) {
    super(message);
  }

  public UnsureException(String message, Throwable cause) {
    super(message, cause);
  }
}
