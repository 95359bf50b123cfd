package tenure;

/**
 * Thrown if a result's body exceeds a fixed limit, such as {@link Payload#MAX_BYTES}, or a
 * gateway's limit, so nothing was stored. This does not end the lease, so you can complete it with
 * a smaller payload. Exceeding a scope's {@code max_result_size} gives a {@link ResultWarning}
 * instead.
 */
public final class PayloadTooLargeException extends TenureException {
  private static final long serialVersionUID = 1;

  private final long limit;
  private final long size;

  /** Creates the exception from the size limit and the refused payload's size, both in bytes. */
  public PayloadTooLargeException(long limit, long size) {
    super(
        "payload_too_large",
        limit == 0
            ? "a gateway refused a request of about " + size + " bytes with HTTP 413"
            : "the payload has " + size + " bytes, the limit is " + limit,
        null);
    this.limit = limit;
    this.size = size;
  }

  /**
   * Returns the size limit that the payload exceeded, in bytes, or 0 if a gateway refused the
   * payload and its limit is unknown.
   */
  public long limit() {
    return limit;
  }

  /**
   * Returns the size of the refused payload, in bytes. If the whole request was too large, as for a
   * gateway, this is the approximate size of that request, in which the body is Base64-encoded.
   */
  public long size() {
    return size;
  }
}
