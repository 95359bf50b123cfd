package tenure;

import java.lang.System.Logger.Level;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Logs each warning once, because every call would repeat it. */
final class Warnings {
  private static final int MAX_LOGGED = 1000;

  private final Set<String> logged = ConcurrentHashMap.newKeySet();

  void log(Object warning) {
    if (logged.size() >= MAX_LOGGED) {
      logged.clear();
    }
    if (logged.add(warning.toString())) {
      Cluster.LOG.log(Level.WARNING, warning.toString());
    }
  }
}
