package tenure;

import java.util.Optional;

/** The action ran before, but its result is not available. Do not run it again. */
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
   * True if the result was too large or could not be encoded; false if the codec cannot read it.
   */
  public boolean notKept() {
    return notKept;
  }

  /** What the record has instead. */
  public Optional<Payload> payload() {
    return Optional.ofNullable(payload);
  }
}
