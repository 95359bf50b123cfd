package tenure;

/** The calling thread was interrupted. Its interrupt status stays set. */
public final class CallInterruptedException extends TenureException {
  private static final long serialVersionUID = 1;

  private final boolean canCommit;

  public CallInterruptedException(boolean canCommit) {
    super(
        "interrupted",
        "the call was interrupted" + (canCommit ? ", and its outcome is unknown" : ""),
        null);
    this.canCommit = canCommit;
  }

  @Override
  public boolean canCommit() {
    return canCommit;
  }
}
