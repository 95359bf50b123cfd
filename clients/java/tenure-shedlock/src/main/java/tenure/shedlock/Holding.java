package tenure.shedlock;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.ScheduledFuture;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Supplier;
import tenure.Acquired;
import tenure.At;
import tenure.CallInterruptedException;
import tenure.Extended;
import tenure.LeaseLostException;
import tenure.Name;
import tenure.Options;
import tenure.OutcomeUnknownException;
import tenure.Tenure;
import tenure.TenureException;
import tenure.TooLateException;
import tenure.UnavailableException;

/**
 * A record from its acquire to its unlock. It has no heartbeats, because a stuck job must lose it.
 */
final class Holding {
  private static final System.Logger LOG = System.getLogger(TenureLockProvider.class.getName());
  private static final Duration MIN_LEASE = Duration.ofMillis(2);
  private static final Duration MAX_LEASE = Duration.ofDays(1);
  private static final Duration MAX_TTL = Duration.ofDays(3650);
  private static final long RETRY_PAUSE_MS = 200;
  private static final long MAX_DELAY_MS = 10_000;
  private static final Options BRIEFLY = Options.defaults().timeout(Duration.ofSeconds(3));
  private static final ScheduledThreadPoolExecutor RENEWALS = renewals();

  final Name name;
  final Acquired acquired;
  private final Tenure client;
  private final Duration renewal;

  /** In cluster time: when the lease ends, and when {@code lockAtMostFor} does. */
  private final AtomicLong leaseUntilMs;

  private final AtomicLong lockUntilMs = new AtomicLong();
  private final long grantedAt = System.nanoTime();
  private final Thread jobThread = Thread.currentThread();
  private final AtomicBoolean isExtending = new AtomicBoolean();
  private volatile boolean isOver;
  private ScheduledFuture<?> renewing;

  Holding(Tenure client, Name name, Acquired acquired, Duration renewal) {
    this.client = client;
    this.name = name;
    this.acquired = acquired;
    this.renewal = renewal;
    leaseUntilMs = new AtomicLong(acquired.leaseUntilMs());
  }

  /**
   * Creates the renewal executor, whose thread exists only while a lock is longer than a lease, or
   * an extension or an unlock is retried.
   */
  private static ScheduledThreadPoolExecutor renewals() {
    var executor =
        new ScheduledThreadPoolExecutor(
            1,
            task -> {
              Thread thread = new Thread(task, "tenure-shedlock");
              thread.setDaemon(true);
              return thread;
            });
    executor.setKeepAliveTime(1, TimeUnit.MINUTES);
    executor.allowCoreThreadTimeOut(true);
    executor.setRemoveOnCancelPolicy(true);
    return executor;
  }

  static Duration leaseFor(Duration lock) {
    return lock.compareTo(MIN_LEASE) < 0 ? MIN_LEASE : min(lock, MAX_LEASE);
  }

  private static Duration min(Duration one, Duration other) {
    return one.compareTo(other) < 0 ? one : other;
  }

  boolean isOver() {
    return isOver;
  }

  /** False if the lock has expired. */
  boolean extend(Duration atMost) {
    if (Thread.currentThread().equals(jobThread)) {
      return extend(atMost, Options.defaults());
    }
    // ShedLock's keep-alive stops after a call that outlasts the lock, and in 7.9 also after an
    // exception. It cannot unlock during a call.
    try {
      return extend(atMost, BRIEFLY);
    } catch (TenureException e) {
      LOG.log(
          Level.WARNING,
          "extending " + name.key() + " is retried until its job ends: " + e.getMessage());
      if (!isExtending.getAndSet(true)) {
        retryExtend(atMost);
      }
      return true;
    }
  }

  private void retryExtend(Duration atMost) {
    Runnable retry =
        () -> {
          try {
            if (!isOver && !extend(atMost, BRIEFLY) && !isOver) {
              LOG.log(Level.WARNING, "the lock " + name.key() + " has expired while its job runs");
            }
            isExtending.set(false);
          } catch (TenureException e) {
            retryExtend(atMost);
          }
        };
    var unused = RENEWALS.schedule(retry, RETRY_PAUSE_MS, TimeUnit.MILLISECONDS);
  }

  private boolean extend(Duration atMost, Options options) {
    Extended extended = send(leaseFor(atMost), Long.MAX_VALUE, options);
    if (extended != null) {
      renewUpTo(extended.at(), atMost);
    }
    return extended != null;
  }

  /** Null if the lock has expired: ShedLock forbids reviving one, even if nobody has taken it. */
  private Extended send(Duration lease, long notAfterMs, Options options) {
    try {
      Options inTime = options.notAfterMs(Math.min(notAfterMs, leaseUntilMs.get() - 1));
      Extended extended = client.extend(name, acquired.token(), lease, inTime);
      leaseUntilMs.accumulateAndGet(extended.leaseUntilMs(), Math::max);
      return extended;
    } catch (TooLateException | LeaseLostException expired) {
      return null;
    }
  }

  synchronized void renewUpTo(At from, Duration atMost) {
    lockUntilMs.set(from.nowMs() + min(atMost, MAX_TTL).toMillis());
    if (atMost.compareTo(MAX_LEASE) > 0 && renewing == null && !isOver) {
      long every = renewal.toMillis();
      renewing = RENEWALS.scheduleWithFixedDelay(this::renew, every, every, TimeUnit.MILLISECONDS);
    }
  }

  private void renew() {
    try {
      // The shortest extension changes nothing, and tells the cluster's time.
      Extended now = send(MIN_LEASE, Long.MAX_VALUE, Options.defaults());
      if (now != null && now.leaseUntilMs() < lockUntilMs.get()) {
        // A request that is late by some time would make the lock longer by that.
        long nowMs = now.at().nowMs();
        send(
            leaseFor(Duration.ofMillis(lockUntilMs.get() - nowMs)),
            nowMs + MAX_DELAY_MS,
            Options.defaults());
      } else {
        stopRenewing();
      }
    } catch (TenureException e) {
      LOG.log(
          Level.WARNING,
          "the lock " + name.key() + " was not renewed this time: " + e.getMessage());
    }
  }

  private synchronized void stopRenewing() {
    if (renewing != null) {
      renewing.cancel(false);
      renewing = null;
    }
  }

  /** Frees the lock after what is left of {@code lockAtLeastFor}, which may be negative. */
  void unlock(Supplier<Duration> atLeast) {
    isOver = true;
    stopRenewing();
    try {
      free(atLeast.get());
    } catch (UnavailableException | OutcomeUnknownException | CallInterruptedException e) {
      LOG.log(
          Level.WARNING,
          "unlocking " + name.key() + " is retried in the background: " + e.getMessage());
      retryUnlock(atLeast);
    }
  }

  /** Until the lease has run out by itself. */
  private void retryUnlock(Supplier<Duration> atLeast) {
    Runnable retry =
        () -> {
          try {
            free(atLeast.get());
          } catch (TenureException e) {
            long heldMs = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - grantedAt);
            if (acquired.at().nowMs() + heldMs < leaseUntilMs.get()) {
              retryUnlock(atLeast);
            }
          }
        };
    var unused = RENEWALS.schedule(retry, RETRY_PAUSE_MS, TimeUnit.MILLISECONDS);
  }

  private void free(Duration atLeast) {
    // A scheduler that shuts down interrupts its jobs, and their locks must still be freed.
    boolean wasInterrupted = Thread.interrupted();
    try {
      if (atLeast.compareTo(Duration.ofMillis(1)) >= 0) {
        // No extension shortens a lease, but a complete record expires with its ttl.
        client.complete(
            name, acquired.token(), null, Options.defaults().ttl(min(atLeast, MAX_TTL)));
      } else {
        client.release(name, acquired.token());
      }
    } catch (LeaseLostException lost) {
      LOG.log(
          Level.WARNING,
          "the lock "
              + name.key()
              + " was no longer held; its job may have exceeded lockAtMostFor: "
              + lost.getMessage());
    } finally {
      if (wasInterrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }
}
