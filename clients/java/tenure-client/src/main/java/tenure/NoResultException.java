package tenure;

import java.util.Optional;

/**
 * Thrown to a duplicate call if the action has already completed, but its result was not stored or
 * cannot be deserialized. The side effect has happened, so do not run the action again.
 */
public final class NoResultException extends TenureException {
  private static final long serialVersionUID = 1;

  private final transient Payload payload;
  private final boolean notKept;

  NoResultException(String detail, Payload payload, boolean notKept, Throwable cause) {
    super(
        notKept ? "result_not_kept" : "result_unreadable",
        "the action ran before: " + detail,
        cause);
    this.payload = payload;
    this.notKept = notKept;
  }

  /**
   * Returns true if the earlier run's result was never stored, usually because it was too large,
   * could not be serialized, or would have been read back as different data. Returns false if a
   * result is stored, but this call's codec cannot read it.
   */
  public boolean notKept() {
    return notKept;
  }

  /**
   * Returns the raw payload in the key's record: the result that the codec could not read, or a
   * placeholder that says why no result was stored. Returns empty if no payload is available.
   */
  public Optional<Payload> payload() {
    return Optional.ofNullable(payload);
  }
}
