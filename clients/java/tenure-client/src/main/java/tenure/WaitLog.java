package tenure;

import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.Map;
import tenure.internal.Time;

/** Says why calls of {@code consume} are waiting, once per minute and scope. */
final class WaitLog {
  static final long INTERVAL = 60 * Time.SECOND;

  private final Map<String, Long> loggedAt = new HashMap<>();
  private final Map<String, Stall> stalls = new HashMap<>();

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

  void warn(String scope, TenureException obstacle) {
    if (isDue(scope, Time.now())) {
      Cluster.LOG.log(
          Level.WARNING, "a message in " + scope + " is waiting: " + obstacle.getMessage());
    }
  }

  synchronized boolean isDue(String scope, long now) {
    loggedAt.values().removeIf(at -> now - at >= INTERVAL);
    return loggedAt.putIfAbsent(scope, now) == null;
  }
}
