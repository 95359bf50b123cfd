package tenure;

import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import tenure.internal.Cancellation;
import tenure.internal.Threads;
import tenure.internal.Time;

/**
 * Knows whether the cluster has been unreachable for longer than the client's timeout. Calls with a
 * fallback report the start of an outage, and a probe in the background finds its end.
 */
final class Outage {
  private static final long PROBE_INTERVAL = Time.SECOND;

  /** The probe stops if no call has needed its result for this long. */
  private static final long IDLE = 60 * Time.SECOND;

  private final Cluster cluster;
  private final Set<Runnable> waiters = new HashSet<>();

  /** The probe of the current outage, or null. */
  private Cancellation probe;

  private Threads.Timer deadline = Threads.Timer.NONE;
  private boolean isLong;
  private long endedAt;
  private volatile long neededAt;

  Outage(Cluster cluster) {
    this.cluster = cluster;
  }

  /** A call for {@code name} has had no response since the given time. */
  void begin(Name name, long since) {
    Cancellation started = new Cancellation();
    neededAt = Time.now();
    synchronized (this) {
      if (probe != null) {
        return;
      }
      probe = started;
      // The probe needs a moment to notice an outage that ends just within the timeout.
      long longAt = Math.max(since, endedAt) + cluster.timeout + PROBE_INTERVAL;
      deadline = cluster.wire.threads().after(longAt - Time.now(), () -> becomeLong(started));
    }
    send(name, started);
  }

  /** The cluster has responded. */
  void end() {
    Cancellation stopped;
    synchronized (this) {
      stopped = probe;
      probe = null;
      isLong = false;
      endedAt = Time.now();
      deadline.cancel();
    }
    if (stopped != null) {
      stopped.cancel();
    }
  }

  synchronized boolean isLong() {
    neededAt = Time.now();
    return isLong;
  }

  /**
   * Runs {@code giveUp}, which must not block, if an outage is long before {@code call} is done.
   */
  void whenLong(CompletableFuture<?> call, Runnable giveUp) {
    synchronized (this) {
      if (!isLong) {
        waiters.add(giveUp);
        call.whenComplete((value, error) -> forget(giveUp));
        return;
      }
    }
    giveUp.run();
  }

  private synchronized void forget(Runnable giveUp) {
    waiters.remove(giveUp);
  }

  private void becomeLong(Cancellation ofOutage) {
    Set<Runnable> due;
    synchronized (this) {
      if (probe != ofOutage) {
        return;
      }
      isLong = true;
      due = Set.copyOf(waiters);
      waiters.clear();
    }
    due.forEach(Runnable::run);
  }

  /** A linearizable read needs a leader and a quorum. Its retries are at most a second apart. */
  private void send(Name name, Cancellation ofOutage) {
    if (ofOutage.isCancelled()) {
      return;
    }
    if (cluster.isClosed() || Time.now() - neededAt > IDLE + cluster.timeout) {
      end();
      return;
    }
    long nextAt = Time.now() + PROBE_INTERVAL;
    Options read = Options.defaults();
    cluster
        .commands
        .get(name, read, cluster.limits(read, null, ofOutage))
        .whenComplete((record, error) -> {
          if (ReceiptFallback.isOutage(error)) {
            cluster.wire.threads().after(nextAt - Time.now(), () -> send(name, ofOutage));
          } else if (!ofOutage.isCancelled()) {
            end();
          }
        });
  }
}
