package tenure;

/** The record is complete, so there is no lease for it. */
public final class AlreadyCompleteException extends TenureException {
  private static final long serialVersionUID = 1;

  private final transient Replay replay;

  public AlreadyCompleteException(Replay replay) {
    super("already_complete", "the record is complete", null);
    this.replay = replay;
  }

  /** The record's result. */
  public Replay replay() {
    return replay;
  }
}
