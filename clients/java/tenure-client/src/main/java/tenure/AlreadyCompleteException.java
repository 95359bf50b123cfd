package tenure;

/**
 * Thrown by {@code lease}, {@code withLease}, {@code lock} and {@code withLock} if the key's action
 * has already completed, so no lease is granted. {@link #replay()} has the stored result.
 */
public final class AlreadyCompleteException extends TenureException {
  private static final long serialVersionUID = 1;

  private final transient Replay replay;

  /** Creates the exception for a key whose completed record is {@code replay}. */
  public AlreadyCompleteException(Replay replay) {
    super("already_complete", "the record is complete", null);
    this.replay = replay;
  }

  /** Returns the completed record, with the result that the earlier run stored. */
  public Replay replay() {
    return replay;
  }
}
