package tenure;

import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import tenure.internal.Time;

/** Decides when to warn of waiting calls of {@code consume}: once per minute and scope. */
final class WaitLog {
  static final long INTERVAL = 60 * Time.SECOND;

  private final Map<String, Long> loggedAt = new HashMap<>();
  private final Map<String, Stall> stalls = new HashMap<>();
  private final AtomicBoolean hasFailed = new AtomicBoolean();

  /** The waits of a scope since its last lease or duplicate. */
  private record Stall(long since, long latest) {}

  /**
   * Notes a wait, and returns how long its scope has made no progress. Consumers loop over a short
   * wait, so no single call waits for a minute.
   */
  synchronized long stalledFor(String scope, long now) {
    stalls.values().removeIf(stall -> now - stall.latest >= INTERVAL);
    long since = stalls.getOrDefault(scope, new Stall(now, now)).since;
    stalls.put(scope, new Stall(since, now));
    return now - since;
  }

  synchronized void noteProgress(String scope) {
    stalls.remove(scope);
  }

  /** Returns true once per client. */
  boolean isFirstFailure() {
    return !hasFailed.getAndSet(true);
  }

  synchronized boolean isDue(String scope, long now) {
    loggedAt.values().removeIf(at -> now - at >= INTERVAL);
    return loggedAt.putIfAbsent(scope, now) == null;
  }
}
