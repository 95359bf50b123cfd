package tenure;

/** The key was used before for a request with another fingerprint. */
public final class FingerprintMismatchException extends TenureException {
  private static final long serialVersionUID = 1;

  private final String stored;
  private final String received;

  public FingerprintMismatchException(String stored, String received) {
    super(
        "fingerprint_mismatch",
        "the record's fingerprint is " + stored + ", the request's is " + received,
        null);
    this.stored = stored;
    this.received = received;
  }

  /** The fingerprint of the record. */
  public String stored() {
    return stored;
  }

  /** The fingerprint of this request. */
  public String received() {
    return received;
  }
}
