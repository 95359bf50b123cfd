package tenure;

/** How a lease ends without a result. */
public enum Ending {
  /** Deletes the record, and with it every sign that the action may have had its effect. */
  RELEASE,
  /**
   * Ends the lease at once. The next holder sees {@link Lease#mayHaveRun()}. In a manual scope, the
   * record waits for an operator.
   */
  ABANDON,
  /** Sends nothing. The lease runs out, and then the record is as after {@link #ABANDON}. */
  KEEP
}
