package tenure;

/**
 * Thrown if the action ran, but its serialized result exceeds 1 MiB or a gateway's limit. {@link
 * #value()} has the result. The key is still marked as completed, and duplicates get {@link
 * NoResultException}.
 *
 * <p>After {@code once}, you can first store a smaller result through {@link #lease()}. That chance
 * ends when you close the lease or the client, or after one more lease period. Until then,
 * duplicates find the key still in progress.
 */
public final class ResultTooLargeException extends NotRecordedException {
  private static final long serialVersionUID = 1;

  private final transient Lease lease;

  ResultTooLargeException(Object value, Lease lease, PayloadTooLargeException cause) {
    super(cause.getMessage(), value, lease.token(), cause);
    this.lease = lease;
  }

  /**
   * Returns the lease under which the action ran. After {@code once}, the lease is still held for
   * one more lease period, so you can complete it with a smaller result.
   */
  public Lease lease() {
    return lease;
  }
}
