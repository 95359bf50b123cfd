package tenure;

import java.util.Optional;

/**
 * Thrown if a command was sent but got no definite response, so it may have taken effect or may
 * still do so. It is safe to repeat the command with the same attempt ID or fencing token.
 *
 * <p>If the exception has a cause, that is the error of the last try. It does not tell whether the
 * command took effect.
 */
public final class OutcomeUnknownException extends TenureException {
  private static final long serialVersionUID = 1;

  private final String detail;
  private final String attempt;

  /**
   * Creates the exception. {@code attempt} is an acquire's attempt ID, and {@code seen} is the
   * error of a later retry. Both may be null.
   */
  public OutcomeUnknownException(String detail, String attempt, TenureException seen) {
    super("outcome_unknown", "the outcome is unknown: " + detail, seen);
    this.detail = detail;
    this.attempt = attempt;
  }

  OutcomeUnknownException withoutAttempt() {
    return new OutcomeUnknownException(detail, null, (TenureException) getCause());
  }

  /**
   * Returns the attempt ID of the acquire whose outcome is unknown. Pass it to {@link
   * Options#attempt} on a retry, to get the lease if it was granted. Empty for other commands, and
   * if the client cancels the acquire: for example for a lock, or if {@link Options#resumable} is
   * false and you set no attempt ID.
   */
  public Optional<String> attempt() {
    return Optional.ofNullable(attempt);
  }

  /**
   * Returns the key's current holder if a retry of the acquire found that another caller holds the
   * lease, and otherwise empty.
   */
  public Optional<InProgress> inProgress() {
    return getCause() instanceof InProgressException held
        ? Optional.ofNullable(held.inProgress())
        : Optional.empty();
  }

  /** Returns true, because the command may have taken effect, or may still do so. */
  @Override
  public boolean canCommit() {
    return true;
  }
}
