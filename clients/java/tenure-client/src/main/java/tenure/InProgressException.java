package tenure;

/** Another attempt still holds the record after the wait. The action did not run here. */
public final class InProgressException extends TenureException {
  private static final long serialVersionUID = 1;

  private final transient InProgress inProgress;

  public InProgressException(InProgress inProgress) {
    super("in_progress", describe(inProgress), null);
    this.inProgress = inProgress;
  }

  /** Who holds the record, and for how long. */
  public InProgress inProgress() {
    return inProgress;
  }

  private static String describe(InProgress held) {
    String until =
        held.expired()
            ? "its lease has expired in a manual scope, so an operator must look whether the action"
                + " had its effect, and then complete or release the record"
            : "its lease runs out in " + held.retryAfter().toMillis() + " ms unless it is extended";
    return "held by "
        + (held.holder().isEmpty() ? "another attempt" : held.holder())
        + ": "
        + until;
  }
}
