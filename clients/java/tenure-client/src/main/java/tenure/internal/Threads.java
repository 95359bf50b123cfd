package tenure.internal;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;

/** The threads of a client. They run no action, so nothing that a program does holds them up. */
public final class Threads {
  private static final long IDLE_SECONDS = 10;

  /** Many TLS handshakes at once would each start a thread, and only compete for the CPU. */
  static final int MAX_WORKERS = 8;

  private final Semaphore workers = new Semaphore(MAX_WORKERS);

  private final ScheduledThreadPoolExecutor timer =
      new ScheduledThreadPoolExecutor(1, daemons("tenure-timer"));

  /** One thread for each request in flight, and the lanes bound these. */
  private final Executor senders =
      new ThreadPoolExecutor(
          0,
          Integer.MAX_VALUE,
          IDLE_SECONDS,
          SECONDS,
          new SynchronousQueue<>(),
          daemons("tenure-sender"));

  Threads() {
    timer.setRemoveOnCancelPolicy(true);
    timer.setKeepAliveTime(IDLE_SECONDS, SECONDS);
    timer.allowCoreThreadTimeOut(true);
  }

  /** Runs a task that does not block. */
  public Timer after(long delay, Runnable task) {
    Future<?> scheduled = timer.schedule(task, delay, NANOSECONDS);
    return () -> scheduled.cancel(false);
  }

  /** Runs a task that blocks on the network. */
  void send(Runnable task) {
    senders.execute(task);
  }

  /** Runs a task of the JDK's HTTP clients. If all workers are busy, the caller runs it. */
  void work(Runnable task) {
    if (!workers.tryAcquire()) {
      task.run();
      return;
    }
    send(() -> {
      try {
        task.run();
      } finally {
        workers.release();
      }
    });
  }

  /** A task that is due later. */
  public interface Timer {
    Timer NONE = () -> {};

    void cancel();
  }

  private static ThreadFactory daemons(String name) {
    return task -> {
      // A shared thread must not carry the thread locals of the caller that happened to start it.
      Thread thread = new Thread(null, task, name, 0, false);
      thread.setDaemon(true);
      return thread;
    };
  }
}
