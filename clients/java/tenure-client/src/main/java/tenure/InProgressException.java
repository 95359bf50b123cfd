package tenure;

import java.time.Duration;

/** Another attempt still holds the record after the wait. The action did not run here. */
public final class InProgressException extends TenureException {
  private static final long serialVersionUID = 1;

  private final transient InProgress inProgress;

  public InProgressException(InProgress inProgress) {
    this(inProgress, describe(inProgress), null);
  }

  private InProgressException(InProgress inProgress, String message, Throwable cause) {
    super("in_progress", message, cause);
    this.inProgress = inProgress;
  }

  /** Another holder's SQL transaction is open. The database does not say whose, or for how long. */
  static InProgressException ofReceipt(Throwable cause) {
    var held = new InProgress(Duration.ofSeconds(1), "", 0, false, false, 0, new At(0, 0, 0, ""));
    return new InProgressException(
        held, "another transaction is writing this key's receipt", cause);
  }

  /** Who holds the record, and for how long. */
  public InProgress inProgress() {
    return inProgress;
  }

  private static String describe(InProgress held) {
    String until =
        held.expired()
            ? "its lease has expired in a manual scope, so an operator must check whether the"
                + " action had its effect, and then complete or release the record"
            : "its lease expires in " + held.retryAfter().toMillis() + " ms unless it is extended";
    return "held by "
        + (held.holder().isEmpty() ? "another attempt" : held.holder())
        + ": "
        + until;
  }
}
