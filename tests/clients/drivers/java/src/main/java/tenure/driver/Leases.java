package tenure.driver;

import tenure.Lease;

/** Reads a lease without changing how it ends. */
public final class Leases {
  private Leases() {}

  public static boolean mayHaveRunUnasked(Lease lease) {
    return lease.isFallback() || lease.toString().contains("mayHaveRun=true");
  }
}
