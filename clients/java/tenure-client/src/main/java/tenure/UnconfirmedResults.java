package tenure;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;

/**
 * Lets the JVM's exit wait for the results that calls are still storing, and reports those that
 * take too long. Unlike {@link Pending#finish}, it gives nothing up, because the program's own
 * shutdown hook may be waiting longer.
 */
final class UnconfirmedResults {
  private final Set<CompletableFuture<?>> results = ConcurrentHashMap.newKeySet();

  void add(CompletableFuture<?> result) {
    results.add(result);
    result.whenComplete((value, error) -> results.remove(result));
  }

  void awaitAtExit(long timeout) {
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
