package tenure;

import java.lang.System.Logger.Level;

/** Reports results and endings that the cluster has not received. */
final class Losses {
  private Losses() {}

  /**
   * Logs a warning. While the JVM exits, the warning also goes to standard error, because logging
   * libraries close their handlers in a shutdown hook of their own.
   */
  static void warn(String message) {
    Cluster.LOG.log(Level.WARNING, message);
    if (isExiting()) {
      System.err.println("tenure: " + message);
    }
  }

  private static boolean isExiting() {
    try {
      Runtime.getRuntime().removeShutdownHook(new Thread(() -> {}));
      return false;
    } catch (IllegalStateException exiting) {
      return true;
    }
  }
}
