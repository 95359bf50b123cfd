package tenure;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import tenure.internal.Cancellation;
import tenure.internal.Defaults;
import tenure.internal.Limits;
import tenure.internal.Threads;
import tenure.internal.Time;

/**
 * Keeps a lease alive, and knows until when it is held.
 *
 * <p>A lease counts from before the send of the last acquire or heartbeat that was answered. It
 * ends here a little earlier than in the cluster, so that the holder knows of the loss before
 * another caller can take over.
 */
final class Heartbeats {
  /** Heartbeats are due on a grid of this part of the lease, so that many share a batch. */
  private static final int GRID_PART = 30;

  private static final long LEAST_SEND = 10 * Time.MS;

  private final Cluster cluster;
  private final Name name;
  private final long token;
  private final Duration lease;
  private final long length;
  private final BooleanSupplier isLost;
  private final Consumer<LeaseLostException> onRefusal;
  private final Cancellation sending = new Cancellation();
  private volatile long deadline;
  private Threads.Timer next = Threads.Timer.NONE;
  private boolean isStopped;

  /** Sends nothing until the first {@link #renew}. */
  Heartbeats(
      Cluster cluster,
      Name name,
      long token,
      Duration lease,
      BooleanSupplier isLost,
      Consumer<LeaseLostException> onRefusal) {
    this.cluster = cluster;
    this.name = name;
    this.token = token;
    this.lease = lease;
    this.isLost = isLost;
    this.onRefusal = onRefusal;
    length = Time.nanos(lease);
  }

  /** For how much longer the lease is certainly held. */
  long left() {
    return deadline - Time.now();
  }

  /** No heartbeat is sent after this. */
  void stop() {
    synchronized (this) {
      isStopped = true;
      next.cancel();
    }
    sending.cancel();
  }

  /** The cluster has confirmed an acquire or a heartbeat that was sent at this time. */
  synchronized void renew(long sentAt) {
    deadline = Math.max(deadline, sentAt + length - length / Defaults.MARGIN_PART);
    long due = sentAt + length / Defaults.HEARTBEATS;
    schedule(due - due % Math.max(1, length / GRID_PART) - Time.now());
  }

  private synchronized void schedule(long delay) {
    if (!isStopped) {
      next = cluster.wire.threads().after(Math.max(Time.MS, delay), this::beat);
    }
  }

  /** One send takes at most a third of a lease, so that there is time for another node. */
  private void beat() {
    long interval = Math.max(LEAST_SEND, length / Defaults.HEARTBEATS);
    long timeout = isLost.getAsBoolean() ? interval : Math.max(LEAST_SEND, left());
    Limits limits = new Limits(timeout, Math.min(cluster.sendTimeout, interval), 0, null, sending);
    cluster
        .commands
        .extend(Target.one(name), token, lease, Options.defaults(), limits)
        .whenComplete((extended, error) -> {
          if (error == null) {
            renew(extended.sentAt());
          } else if (Futures.seen(error) instanceof LeaseLostException refusal) {
            onRefusal.accept(refusal);
          } else if (!sending.isCancelled()) {
            Cluster.LOG.log(
                Level.DEBUG,
                () ->
                    "no heartbeat for " + name.scope() + ": " + Futures.unwrap(error).getMessage());
            schedule(Math.clamp(length / 10, 5 * Time.MS, 50 * Time.MS));
          }
        });
  }
}
