package tenure;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import tenure.internal.Threads;
import tenure.internal.Time;

/** What a client still has to tell the cluster, perhaps after its call has returned. */
final class Pending {
  private final Set<Work> running = ConcurrentHashMap.newKeySet();
  private final UnconfirmedResults results = new UnconfirmedResults();
  private final Threads threads;
  private final long exitTimeout;
  private final long closeTimeout;
  private final AtomicInteger skipped = new AtomicInteger();
  private volatile long cleanupUntil;
  private volatile boolean isFinishing;
  private volatile AtExit atExit = AtExit.NOTHING;

  /** What the JVM's exit does for this client. */
  private enum AtExit {
    NOTHING,
    AWAIT_RESULTS,
    FINISH
  }

  /**
   * @param hurry skips a delay that only serves the caller, who will not come back
   * @param stop gives up
   */
  private record Work(CompletableFuture<?> done, Runnable hurry, Runnable stop) {}

  Pending(Threads threads, long exitTimeout, long closeTimeout) {
    this.closeTimeout = closeTimeout;
    this.threads = threads;
    this.exitTimeout = exitTimeout;
  }

  void add(CompletableFuture<?> done) {
    add(done, () -> {}, () -> {});
  }

  void add(CompletableFuture<?> done, Runnable hurry, Runnable stop) {
    Work work = new Work(done, hurry, stop);
    running.add(work);
    done.whenComplete((value, error) -> running.remove(work));
  }

  /** A result on its way to the cluster, which the JVM must not drop silently. */
  void addResult(CompletableFuture<?> done, Runnable stop) {
    add(done, () -> {}, stop);
    results.add(done);
    if (!isFinishing) {
      atLeast(AtExit.AWAIT_RESULTS);
    }
  }

  /** No result is at stake, so closing the client waits for one more timeout at most. */
  void addBounded(CompletableFuture<?> done, Runnable stop) {
    add(done, () -> threads.after(exitTimeout, stop), stop);
  }

  /**
   * Work that only frees a record before its lease expires. All of it shares the close timeout.
   * {@code ifSlow} runs after a third of that.
   */
  void addCleanup(CompletableFuture<?> done, Runnable ifSlow, Runnable stop) {
    CompletableFuture<?> awaited = done.copy();
    Runnable skip =
        () -> {
          if (!awaited.isDone()) {
            skipped.incrementAndGet();
            awaited.complete(null);
            stop.run();
          }
        };
    Runnable hurry =
        () -> {
          threads.after(closeTimeout / 3, ifSlow);
          threads.after(cleanupUntil - Time.now(), skip);
        };
    add(awaited, hurry, skip);
  }

  void addCleanup(CompletableFuture<?> done, Runnable stop) {
    addCleanup(done, () -> {}, stop);
  }

  /** No caller waits for some work. So the JVM does, for a while, if the client is not closed. */
  void outlastCalls() {
    atLeast(AtExit.FINISH);
  }

  /** Makes the JVM's exit wait for this client. False if the JVM is exiting already. */
  boolean flushesAtExit() {
    outlastCalls();
    return atExit == AtExit.FINISH && !isFinishing && !ExitHook.hasStarted();
  }

  private void atLeast(AtExit wanted) {
    if (atExit.compareTo(wanted) < 0) {
      synchronized (this) {
        if (atExit.compareTo(wanted) < 0 && ExitHook.add(this)) {
          atExit = wanted;
        }
      }
    }
  }

  boolean hasWork() {
    return !open().isEmpty();
  }

  void atExit() {
    if (atExit == AtExit.FINISH) {
      finish(exitTimeout, () -> {});
    } else {
      results.awaitAtExit(exitTimeout);
    }
  }

  /**
   * Waits for all work, and gives up the rest after {@code timeout}, or at a further interrupt.
   * {@code last} runs after that work, and may add more.
   */
  void finish(long timeout, Runnable last) {
    isFinishing = true;
    long end = Time.now() + timeout;
    cleanupUntil = Time.now() + closeTimeout;
    boolean isInterrupted = Thread.interrupted();
    try {
      try {
        awaitAll(end);
      } finally {
        last.run();
      }
      awaitAll(end);
    } catch (InterruptedException | TimeoutException | ExecutionException cut) {
      isInterrupted |= cut instanceof InterruptedException;
      List<Work> left = open();
      left.forEach(work -> work.stop.run());
      Losses.warn(
          "closed before "
              + left.size()
              + " leases had ended: results that were not recorded yet are dropped, and their"
              + " actions may run again");
    }
    int remaining = skipped.getAndSet(0);
    if (remaining > 0) {
      Losses.warn(
          "closed with "
              + remaining
              + " withdrawals or releases unconfirmed: their records may stay held until their"
              + " leases expire");
    }
    leaveExitHook();
    if (isInterrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private void awaitAll(long end)
      throws InterruptedException, ExecutionException, TimeoutException {
    for (List<Work> all = open(); !all.isEmpty(); all = open()) {
      all.forEach(work -> work.hurry.run());
      CompletableFuture.allOf(all.stream().map(Work::done).toArray(CompletableFuture<?>[]::new))
          .exceptionally(error -> null)
          .get(end - Time.now(), NANOSECONDS);
    }
  }

  private List<Work> open() {
    return running.stream().filter(work -> !work.done.isDone()).toList();
  }

  private synchronized void leaveExitHook() {
    atExit = AtExit.NOTHING;
    ExitHook.remove(this);
  }
}
