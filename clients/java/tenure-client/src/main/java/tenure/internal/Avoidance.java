package tenure.internal;

/** Decides when the next search for the home node is due. {@link Home} serializes the calls. */
final class Avoidance {
  /** The limits of the time for which a node is avoided. It doubles while it keeps failing. */
  private static final long REST_MIN = Time.SECOND;

  private static final long REST_MAX = 30 * Time.SECOND;

  /** A node that fails within this time of its return has kept failing. */
  private static final long RELAPSE = 10 * Time.SECOND;

  /** The maximum time after a search that has found nothing. */
  private static final long SEARCH_GAP = 10 * Time.SECOND;

  /** Zero until a node was left. */
  private long rest;

  private long restsUntil;
  private long foundAt;

  boolean wasLeft() {
    return rest > 0;
  }

  /** Whether the caller is to search now. */
  boolean beginSearch(long now) {
    if (now < restsUntil) {
      return false;
    }
    rest = Math.min(REST_MAX, 2 * rest);
    restsUntil = now + (wasLeft() ? Math.min(rest, SEARCH_GAP) : SEARCH_GAP);
    return true;
  }

  void found(long now) {
    foundAt = now;
  }

  /** {@code cost} is the time that the node's failure has taken. */
  void leave(long cost, long now) {
    long repeated = now - cost - foundAt < RELAPSE ? rest : 0;
    rest = Math.min(REST_MAX, Math.max(Math.max(REST_MIN, 2 * cost), repeated));
    restsUntil = now + rest;
  }
}
