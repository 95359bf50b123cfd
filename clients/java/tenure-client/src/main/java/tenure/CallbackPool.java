package tenure;

import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import tenure.internal.Threads;
import tenure.internal.Time;

/** The default executor. It has few threads, and adds more while callbacks block all of them. */
final class CallbackPool implements Executor {
  private static final long STALL = 10 * Time.MS;
  private static final int MAX_UNSTARTED = 256;

  private final Executor workers =
      new ForkJoinPool(
          Math.max(4, Runtime.getRuntime().availableProcessors()),
          ForkJoinPool.defaultForkJoinWorkerThreadFactory,
          null,
          /* asyncMode= */ true);
  private final Queue<Runnable> queue = new ConcurrentLinkedQueue<>();
  private final AtomicBoolean isWatched = new AtomicBoolean();
  private final AtomicInteger unstarted = new AtomicInteger();
  private final Threads threads;

  CallbackPool(Threads threads) {
    this.threads = threads;
  }

  @Override
  public void execute(Runnable task) {
    queue.add(task);
    // While the workers are blocked, their own queue must not grow without a bound.
    if (unstarted.get() < MAX_UNSTARTED) {
      unstarted.incrementAndGet();
      workers.execute(() -> {
        unstarted.decrementAndGet();
        drain();
      });
    }
    watch();
  }

  private void drain() {
    for (Runnable task = queue.poll(); task != null; task = queue.poll()) {
      task.run();
      // An interrupt that one task leaves behind is not meant for the next.
      Thread.interrupted();
    }
  }

  private void watch() {
    Runnable first = queue.peek();
    if (first != null && isWatched.compareAndSet(false, true)) {
      threads.after(
          STALL,
          () -> {
            isWatched.set(false);
            if (queue.peek() == first) {
              Thread spare = new Thread(null, this::drain, "tenure-callback", 0, false);
              spare.setDaemon(true);
              spare.start();
            }
            watch();
          });
    }
  }
}
