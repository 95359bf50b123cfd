package tenure;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.WeakHashMap;

/**
 * The one shutdown hook that all clients share. It keeps no client in memory: pending work is
 * reachable from the threads and timers that do it. Closing the last client removes the hook, so
 * that a container can unload these classes.
 */
final class ExitHook {
  private static final Set<Pending> CLIENTS = Collections.newSetFromMap(new WeakHashMap<>());
  private static Thread hook;
  private static volatile boolean hasStarted;

  private ExitHook() {}

  /** False if the JVM is exiting already. */
  static synchronized boolean add(Pending client) {
    if (hook == null) {
      Thread next = new Thread(null, ExitHook::run, "tenure-exit", 0, false);
      try {
        Runtime.getRuntime().addShutdownHook(next);
      } catch (IllegalStateException exiting) {
        return false;
      }
      hook = next;
    }
    CLIENTS.add(client);
    return !hasStarted;
  }

  static synchronized void remove(Pending client) {
    CLIENTS.remove(client);
    try {
      if (hook != null && CLIENTS.isEmpty()) {
        Runtime.getRuntime().removeShutdownHook(hook);
        hook = null;
      }
    } catch (IllegalStateException exiting) {
      // The hook has started, and ends by itself.
    }
  }

  static boolean hasStarted() {
    return hasStarted;
  }

  /** The clients wait side by side, so that their timeouts do not add up. */
  private static void run() {
    List<Thread> waits = new ArrayList<>();
    for (Pending client : start()) {
      if (client.hasWork()) {
        Thread wait = new Thread(client::atExit, "tenure-exit-client");
        wait.start();
        waits.add(wait);
      }
    }
    try {
      for (Thread wait : waits) {
        wait.join();
      }
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    }
  }

  private static synchronized List<Pending> start() {
    hasStarted = true;
    return new ArrayList<>(CLIENTS);
  }
}
