package tenure;

/** The payload is over the limit. The lease is still held: complete with a smaller one. */
public final class PayloadTooLargeException extends TenureException {
  private static final long serialVersionUID = 1;

  private final long limit;
  private final long size;

  public PayloadTooLargeException(long limit, long size) {
    super("payload_too_large", "the payload has " + size + " bytes, the limit is " + limit, null);
    this.limit = limit;
    this.size = size;
  }

  /** The limit, in bytes. */
  public long limit() {
    return limit;
  }

  /** The size, in bytes. */
  public long size() {
    return size;
  }
}
