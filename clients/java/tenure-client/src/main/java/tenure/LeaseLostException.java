package tenure;

import java.util.OptionalLong;

/**
 * Thrown if the caller no longer holds its lease or lock, for example because the lease expired and
 * another caller took it over. Stop the action, because another holder may be running it.
 */
public final class LeaseLostException extends TenureException {
  private static final long serialVersionUID = 1;

  private final String reason;
  private final Long currentToken;

  /**
   * Creates the exception. {@code reason} is a word such as {@code expired} or {@code stolen}, and
   * {@code currentToken} is the fencing token that now has the key, if known.
   */
  public LeaseLostException(String reason, OptionalLong currentToken) {
    super("lease_lost", "lease lost: the record is " + reason, null);
    this.reason = reason;
    this.currentToken = currentToken.isPresent() ? currentToken.getAsLong() : null;
  }

  /**
   * Returns why the lease is no longer held: {@code stolen} (another caller took it over, an
   * operator handed it over, or a renewal found it abandoned), {@code absent} (the record is gone),
   * {@code completed} (the key has a result), {@code expired} (the lease was not renewed in time,
   * or has exceeded {@code maxHold}), or {@code released} or {@code abandoned} (from {@code check},
   * after its own holder ended it). The client reports {@code expired} from its own clock, so
   * another holder may already have completed the key.
   */
  public String reason() {
    return reason;
  }

  /**
   * Returns the fencing token in the key's record, which may be the caller's own, or empty if none
   * is known.
   */
  public OptionalLong currentToken() {
    return currentToken == null ? OptionalLong.empty() : OptionalLong.of(currentToken);
  }

  /** Returns a copy of this exception, with the stack of the calling thread. */
  LeaseLostException copy() {
    return new LeaseLostException(reason, currentToken());
  }
}
