package tenure;

/**
 * Thrown if an idempotency key is reused for a different request: the call's fingerprint (request
 * hash) differs from the one stored with the key's completed record, its SQL receipt, or the lease
 * that the call resumes. In a batch, each item is also compared with the first item that has its
 * key. The action did not run or, if a receipt found the mismatch, the body of its transaction did
 * not. A retry fails in the same way while that record or receipt exists.
 */
public final class FingerprintMismatchException extends TenureException {
  private static final long serialVersionUID = 1;

  private final String stored;
  private final String received;

  /**
   * Creates the exception from the fingerprint (request hash) that is stored with the key, and the
   * one that this call sent.
   */
  public FingerprintMismatchException(String stored, String received) {
    super(
        "fingerprint_mismatch",
        "the record's fingerprint is " + stored + ", the request's is " + received,
        null);
    this.stored = stored;
    this.received = received;
  }

  /**
   * Returns the fingerprint (request hash) that the key was used with before: by an earlier call,
   * or by an earlier item of the same batch.
   */
  public String stored() {
    return stored;
  }

  /** Returns the fingerprint (request hash) that the refused call sent. */
  public String received() {
    return received;
  }
}
