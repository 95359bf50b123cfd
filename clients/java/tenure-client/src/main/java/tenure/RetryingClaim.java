package tenure;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import tenure.internal.Defaults;
import tenure.internal.Threads;
import tenure.internal.Time;

/**
 * The acquire of {@code consume}: one {@link Claim} after another, each with a new attempt ID,
 * until one has a lease or a replay.
 */
final class RetryingClaim {
  /** How long one attempt waits for another holder. */
  private static final long TRY_WAIT = 5 * Time.SECOND;

  /** How long the last attempt may take beyond the call's wait. */
  private static final long GRACE = Time.SECOND;

  private static final long BACKOFF_MAX = 2 * Time.SECOND;

  /** A lease or a replay. It fails with the message's own fault, or {@link RetryLaterException}. */
  final CompletableFuture<Leased> answer = new CompletableFuture<>();

  private final Cluster cluster;
  private final Name name;
  private final Options options;
  private final String trace;
  private final WaitBudget waitBudget;
  private long backoff = Defaults.PAUSE_MIN.toNanos();
  private Claim latest;
  private Threads.Timer pause = Threads.Timer.NONE;

  /** A call's wait. {@code limit} counts from {@code began}. */
  record WaitBudget(long began, long limit) {
    long waited() {
      return Time.now() - began;
    }

    long left() {
      return Math.max(0, limit - waited());
    }
  }

  RetryingClaim(Cluster cluster, Name name, Options options, String trace, WaitBudget waitBudget) {
    this.cluster = cluster;
    this.name = name;
    this.options = options;
    this.trace = trace;
    this.waitBudget = waitBudget;
  }

  RetryingClaim start() {
    cluster.consumers.add(this);
    answer.whenComplete((leased, error) -> cluster.consumers.remove(this));
    // The first attempt does not wait, so that a record that awaits an operator is logged at once.
    attempt(0);
    return this;
  }

  /** The caller has left. A lease that is granted all the same is ended. */
  void leave() {
    answer.completeExceptionally(new CancellationException());
    stop();
  }

  void close() {
    var closed = new UnavailableException("the client is closed");
    if (answer.completeExceptionally(RetryLaterException.after(closed))) {
      stop();
    }
  }

  private void stop() {
    Claim claim;
    synchronized (this) {
      pause.cancel();
      claim = latest;
    }
    if (claim != null) {
      claim.leave();
    }
  }

  private void attempt(long maxWait) {
    Claim claim;
    synchronized (this) {
      if (answer.isDone()) {
        return;
      }
      claim = new Claim(cluster, name, limited(maxWait), trace);
      latest = claim;
    }
    claim.answer.whenComplete((leased, error) -> {
      try {
        answered(leased, Futures.unwrap(error), claim.wasDenied());
      } catch (RuntimeException invalid) {
        answer.completeExceptionally(invalid);
      }
    });
  }

  private Options limited(long maxWait) {
    if (waitBudget.limit == 0) {
      return options;
    }
    long left = waitBudget.left();
    long wait = Math.min(left, maxWait);
    long timeout = Math.min(cluster.timeout(options), left - wait + GRACE);
    return options.with(copy -> {
      copy.wait = Duration.ofNanos(wait);
      copy.acquireTimeout = Duration.ofNanos(timeout);
    });
  }

  private void answered(Leased leased, Throwable error, boolean wasDenied) {
    if (leased instanceof InProgress held) {
      retryAfter(new InProgressException(held), false);
    } else if (error instanceof TenureException obstacle
        && !(obstacle instanceof FingerprintMismatchException)
        && !(obstacle instanceof InvalidArgumentException)) {
      if (obstacle instanceof PayloadTooLargeException) {
        // A node does not read a huge request, so it cannot name the invalid field.
        ReceiptOwner.validate(name, options.fingerprint);
      }
      retryAfter(obstacle, wasDenied);
    } else if (error instanceof IllegalStateException && cluster.isClosed()) {
      close();
    } else {
      cluster.waitLog.noteProgress(name.scope());
      Futures.pass(answer, leased, error);
    }
  }

  private synchronized void pauseFor(long delay, Runnable next) {
    if (!answer.isDone()) {
      pause = cluster.wire.threads().after(delay, next);
    }
  }

  private void logWait(TenureException obstacle, boolean passesByItself) {
    WaitLog log = cluster.waitLog;
    long stalled = Math.max(log.stalledFor(name.scope(), Time.now()), waitBudget.waited());
    boolean needsPerson = !passesByItself || stalled >= WaitLog.INTERVAL;
    boolean mayBeMisconfigured = log.isFirstFailure() && !cluster.wire.hasAnyNodeResponded();
    if ((needsPerson && log.isDue(name.scope(), Time.now())) || mayBeMisconfigured) {
      Cluster.LOG.log(
          Level.WARNING, "a message in " + name.scope() + " is waiting: " + obstacle.getMessage());
    }
  }

  private void retryAfter(TenureException obstacle, boolean wasDenied) {
    if (answer.isDone()) {
      return;
    }
    boolean isHeld = obstacle instanceof InProgressException held && !held.inProgress().expired();
    boolean isOutage =
        obstacle instanceof UnavailableException || obstacle instanceof OutcomeUnknownException;
    logWait(obstacle, isHeld || (isOutage && !wasDenied));
    backoff = isHeld ? Defaults.PAUSE_MIN.toNanos() : Math.min(4 * backoff, BACKOFF_MAX);
    pauseFor(
        Math.min(ThreadLocalRandom.current().nextLong(backoff / 2, backoff), waitBudget.left()),
        () -> {
          if (waitBudget.left() > 0) {
            attempt(TRY_WAIT);
          } else {
            answer.completeExceptionally(RetryLaterException.after(obstacle));
          }
        });
  }
}
