package tenure;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;

/**
 * Lets the JVM's exit wait for the results that calls are still storing, and reports those that
 * take too long. Unlike {@link Pending}'s hook, this one gives nothing up, because the program's
 * own shutdown hook may be waiting longer. It does not keep an unclosed client in memory.
 */
final class UnconfirmedResults {
  private final Set<CompletableFuture<?>> results = ConcurrentHashMap.newKeySet();
  private final long timeout;
  private Thread hook;

  /** The hook is installed, or is no longer wanted. */
  private volatile boolean isDecided;

  UnconfirmedResults(long timeout) {
    this.timeout = timeout;
  }

  void add(CompletableFuture<?> result) {
    results.add(result);
    result.whenComplete((value, error) -> results.remove(result));
    if (!isDecided) {
      install();
    }
  }

  private synchronized void install() {
    if (!isDecided) {
      isDecided = true;
      hook = new Thread(null, this::awaitAtExit, "tenure-exit-results", 0, false);
      try {
        Runtime.getRuntime().addShutdownHook(hook);
      } catch (IllegalStateException exiting) {
        hook = null;
      }
    }
  }

  /** Removes the hook for good, when the client is closed or has a hook that does more. */
  synchronized void uninstall() {
    isDecided = true;
    try {
      if (hook != null) {
        Runtime.getRuntime().removeShutdownHook(hook);
      }
    } catch (IllegalStateException exiting) {
      // The hook has started, and ends by itself.
    }
    hook = null;
  }

  private void awaitAtExit() {
    try {
      CompletableFuture.allOf(results.toArray(CompletableFuture<?>[]::new))
          .get(timeout, NANOSECONDS);
    } catch (InterruptedException | ExecutionException | TimeoutException late) {
      Losses.warn(
          "the JVM is exiting before the cluster has confirmed "
              + results.size()
              + " result(s): unless a shutdown hook closes the client, they are dropped, and their"
              + " actions may run again");
    }
  }
}
