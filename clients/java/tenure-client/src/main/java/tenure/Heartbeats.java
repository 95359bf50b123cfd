package tenure;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import tenure.internal.Cancellation;
import tenure.internal.Defaults;
import tenure.internal.Limits;
import tenure.internal.Threads;
import tenure.internal.Time;

/**
 * Keeps a lease alive, and knows whether it is lost.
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
  private final Cancellation sending = new Cancellation();
  private long deadline;
  private Threads.Timer next = Threads.Timer.NONE;
  private Threads.Timer alarm = Threads.Timer.NONE;
  private boolean isStopped;

  /** Why the token holds nothing, or may hold nothing. It stays, whatever a later answer says. */
  private LeaseLostException over;

  /** Whether that is certain, so that nothing is left to end. */
  private boolean isConcluded;

  private boolean isLost;
  private boolean isOverrun;
  private Runnable onLoss;

  /** Made on demand, because it needs a timer of its own. */
  private CompletableFuture<LeaseLostException> loss;

  Heartbeats(Cluster cluster, Name name, long token, Duration lease, long sentAt) {
    this.cluster = cluster;
    this.name = name;
    this.token = token;
    this.lease = lease;
    length = Time.nanos(lease);
    renew(sentAt);
  }

  /** For a fallback, which holds nothing in the cluster and so is never lost. */
  Heartbeats(Cluster cluster, Name name) {
    this.cluster = cluster;
    this.name = name;
    token = 0;
    lease = Duration.ZERO;
    length = 0;
    deadline = Long.MAX_VALUE;
  }

  /** For how much longer the lease is certainly held. */
  synchronized long left() {
    return deadline - Time.now();
  }

  synchronized boolean isLost() {
    if (over == null && !isConcluded && left() <= 0) {
      lose(new LeaseLostException("expired", OptionalLong.empty()));
    }
    return isLost;
  }

  synchronized boolean isCompleted() {
    return isConcluded && over == null;
  }

  synchronized boolean isConcluded() {
    return isConcluded;
  }

  synchronized void check() {
    if (isLost() || isConcluded) {
      throw over == null
          ? new LeaseLostException("completed", OptionalLong.of(token))
          : over.copy();
    }
  }

  synchronized CompletionStage<LeaseLostException> loss() {
    if (isLost()) {
      return CompletableFuture.completedStage(over);
    }
    if (loss == null) {
      loss = new CompletableFuture<>();
      setAlarm();
    }
    return loss.minimalCompletionStage();
  }

  /** As {@link #loss}, for one task that must not depend on the program's executor. */
  synchronized void onLoss(Runnable task) {
    if (isLost()) {
      cluster.pool.execute(task);
    } else {
      onLoss = task;
      setAlarm();
    }
  }

  /** Null unless the lease is lost or has ended. */
  synchronized LeaseLostException reason() {
    return over;
  }

  /** The holder has run for too long. The token may still complete the record. */
  void overrun() {
    synchronized (this) {
      if (!isLost() && !isConcluded) {
        isOverrun = true;
        lose(new LeaseLostException("expired", OptionalLong.empty()));
      }
    }
    stop();
  }

  /** Whether the lease counts as lost by {@link #overrun}, and is in fact still held. */
  synchronized boolean isOnlyOverrun() {
    return isOverrun && left() > 0;
  }

  private synchronized void setAlarm() {
    alarm.cancel();
    if (!isLost() && !isConcluded) {
      alarm = cluster.wire.threads().after(left(), this::setAlarm);
    }
  }

  /** A node has said that the token holds nothing. */
  void refused(LeaseLostException refusal) {
    synchronized (this) {
      // A heartbeat may hear of the holder's own complete, or cross its release.
      boolean isOwn = refusal.currentToken().equals(OptionalLong.of(token));
      // An abandoned record keeps the token, which can still complete it.
      boolean isAbandoned = isOwn && !refusal.reason().equals("completed");
      if (!isConcluded && (!isOwn || isAbandoned)) {
        lose(refusal);
      }
      isConcluded |= !isAbandoned;
    }
    stop();
  }

  /** The record is complete, so the lease was not lost after all. */
  void completed() {
    synchronized (this) {
      isConcluded = true;
      isLost = false;
      over = null;
    }
    stop();
  }

  /** The holder ends the lease. {@code how} is "released" or "abandoned". */
  void conclude(String how) {
    synchronized (this) {
      if (!isLost() && !isConcluded) {
        over = new LeaseLostException(how, OptionalLong.empty());
      }
      isConcluded = true;
    }
    stop();
  }

  /** No heartbeat is sent after this. */
  void stop() {
    synchronized (this) {
      isStopped = true;
      next.cancel();
      if (isConcluded) {
        alarm.cancel();
      }
    }
    sending.cancel();
  }

  private void lose(LeaseLostException why) {
    over = why;
    isLost = true;
    if (onLoss != null) {
      cluster.pool.execute(onLoss);
    }
    CompletableFuture<LeaseLostException> watched = loss;
    if (watched != null) {
      cluster.dispatch(() -> watched.complete(why));
    }
  }

  private synchronized void renew(long sentAt) {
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
    long timeout = isLost() ? interval : Math.max(LEAST_SEND, left());
    Limits limits = new Limits(timeout, Math.min(cluster.sendTimeout, interval), 0, null, sending);
    cluster
        .commands
        .extend(Target.one(name), token, lease, Options.defaults(), limits)
        .whenComplete(
            (extended, error) -> {
              if (error == null) {
                renew(extended.sentAt());
              } else if (Futures.seen(error) instanceof LeaseLostException refusal) {
                refused(refusal);
              } else if (!sending.isCancelled()) {
                Cluster.LOG.log(
                    Level.DEBUG,
                    () ->
                        "no heartbeat for "
                            + name.scope()
                            + ": "
                            + Futures.unwrap(error).getMessage());
                schedule(Math.max(5 * Time.MS, Math.min(50 * Time.MS, length / 10)));
              }
            });
  }
}
