package tenure;

/** How a lease ends without a result. */
public enum Ending {
  /** Deletes the record, and with it every sign that the action may have had its effect. */
  RELEASE,
  /** Ends the lease at once. The next holder is told; in a manual scope an operator must act. */
  ABANDON,
  /** Sends nothing. The lease runs out, and then the record is as after {@link #ABANDON}. */
  KEEP
}
