package tenure.internal;

/**
 * What became of a call's sends so far. Its outcome does not tell this, and may not have come yet.
 */
public final class Sends {
  volatile boolean wasDenied;
  volatile boolean wasInDoubt;

  /** Whether one was refused for a rate limit or a permission, even if it was then retried. */
  public boolean wasDenied() {
    return wasDenied;
  }

  /** Whether one may have reached a node, and got no response that settles it. */
  public boolean wasInDoubt() {
    return wasInDoubt;
  }
}
