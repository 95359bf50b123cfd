package tenure;

import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.Map;
import tenure.internal.Time;

/** Says why calls of {@code consume} are waiting, once per minute and scope. */
final class WaitLog {
  static final long INTERVAL = 60 * Time.SECOND;

  private final Map<String, Long> loggedAt = new HashMap<>();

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
