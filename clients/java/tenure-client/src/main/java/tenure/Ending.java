package tenure;

import java.util.Objects;

/** How a lease ends without a result. */
public enum Ending {
  /** Deletes the record, and with it every sign that the action may have had its effect. */
  RELEASE,
  /** Ends the lease at once. The next holder is told; in a manual scope an operator must act. */
  ABANDON,
  /** Sends nothing. The lease runs out, and then the record is as after {@link #ABANDON}. */
  KEEP;

  /**
   * The one rule for all wrappers.
   *
   * @param mustKeep whether the holder said "perhaps", tried to complete, or lost the lease
   * @param isOverrun whether the action has exceeded its {@code maxHold}
   * @param hasReceipt whether a receipt exists, or may. Then the next holder must be told.
   */
  static Ending after(
      Cause cause,
      Acquired grant,
      boolean mustKeep,
      boolean isOverrun,
      Options options,
      boolean hasReceipt) {
    if (mustKeep) {
      return KEEP;
    }
    if (isOverrun && cause != Cause.UNSURE) {
      return options.onError == KEEP ? KEEP : ABANDON;
    }
    if (options.lock != null && (cause == Cause.FAILED || cause == Cause.CUT_OFF)) {
      return grant.manual() ? ABANDON : RELEASE;
    }
    Ending ending =
        switch (cause) {
          case NOT_BEGUN -> grant.mayHaveRun() ? ABANDON : RELEASE;
          case FAILED ->
              Objects.requireNonNullElse(
                  options.onError, grant.mayHaveRun() || grant.manual() ? ABANDON : RELEASE);
          case CUT_OFF -> ABANDON;
          case UNSURE -> KEEP;
          case LEFT -> RELEASE;
        };
    return ending == RELEASE && hasReceipt ? ABANDON : ending;
  }
}
