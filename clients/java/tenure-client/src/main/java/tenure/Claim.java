package tenure;

import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.completedFuture;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import tenure.internal.Cancellation;
import tenure.internal.Defaults;
import tenure.internal.Enclosing;
import tenure.internal.Limits;
import tenure.internal.Placeholders;
import tenure.internal.Time;

/** An acquire for a holder that will act under the lease, from its start to its answer. */
final class Claim {
  final CompletableFuture<Leased> answer;

  private final Attempt attempt;
  private final Cluster cluster;
  private final Name name;
  private final Options options;
  private final String trace;
  private final long began = Time.now();

  Claim(Cluster cluster, Name name, Options options, String trace) {
    this.cluster = cluster;
    this.name = requireNonNull(name, "name");
    this.options = requireNonNull(options, "options");
    this.trace = trace;
    attempt = new Attempt(cluster, Target.one(name), options);
    answer =
        Futures.attempt(() -> {
          cluster.checkOpen();
          if (options.lock == null) {
            Placeholders.checkKey(name.key());
          }
          return attempt.start(
              trace,
              (same, limits) ->
                  cluster
                      .commands
                      .acquire(same, limits, true)
                      .exceptionally(this::failed)
                      .thenCompose(this::answered));
        });
  }

  /** The caller has left. */
  void leave() {
    attempt.leave(answer);
  }

  /** As {@link #leave}, but the future tells when a lease that was granted has ended. */
  CompletableFuture<Void> discard() {
    if (!answer.isDone() && !options.wait.isZero()) {
      leave();
      return completedFuture(null);
    }
    return answer
        .thenCompose(leased ->
            leased instanceof Lease lease ? lease.finish(Cause.NOT_BEGUN) : completedFuture(null))
        .exceptionally(error -> {
          leave();
          return null;
        });
  }

  boolean wasDenied() {
    return attempt.sends.wasDenied();
  }

  Leased await() {
    Leased leased = Futures.await(answer, true, this::leave);
    if (leased instanceof InProgress) {
      Enclosing.noteHeldKey();
    }
    return leased;
  }

  /** The lease, or the exception that says why there is none. */
  static Lease leaseOf(Leased leased) {
    if (leased instanceof Lease lease) {
      return lease;
    }
    throw leased instanceof Replay replay
        ? new AlreadyCompleteException(replay)
        : new InProgressException((InProgress) leased);
  }

  /** If a resend finds another fingerprint, the caller needs to know only that. */
  private <T> T failed(Throwable failure) {
    Throwable error = Futures.unwrap(failure);
    if (options.attempt == null
        && error instanceof OutcomeUnknownException
        && error.getCause() instanceof FingerprintMismatchException mismatch) {
      attempt.holdsNothing();
      throw mismatch;
    }
    throw new CompletionException(error);
  }

  private CompletableFuture<Leased> answered(Commands.Timed<Commands.Claimed> timed) {
    AcquireOutcome outcome = timed.answer().outcome();
    if (!options.wait.isZero() && !options.isOfConsume) {
      cluster.tell(Event.Kind.WAITED, name.scope(), Time.now() - began);
    }
    if (outcome instanceof Acquired) {
      return hold(timed.answer(), timed.sentAt(), Time.now() + cluster.acquireTimeout(options));
    }
    if (outcome instanceof Replay) {
      cluster.tell(Event.Kind.REPLAYED, name.scope(), 0);
    } else {
      attempt.holdsNothing();
    }
    return completedFuture((Leased) outcome);
  }

  /**
   * A lease counts from the send, so much of it may be over after a long wait. A heartbeat that is
   * due already is sent before the action begins.
   */
  private CompletableFuture<Leased> hold(Commands.Claimed claimed, long sentAt, long deadline) {
    Acquired grant = (Acquired) claimed.outcome();
    long interval = Time.nanos(options.lease) / Defaults.HEARTBEATS;
    if (Time.now() < sentAt + interval) {
      if (grant.tookOver().isPresent()) {
        cluster.tell(Event.Kind.TOOK_OVER, name.scope(), 0);
      }
      return completedFuture(Lease.granted(cluster, name, claimed, sentAt, attempt, trace));
    }
    Limits limits =
        new Limits(
            deadline - Time.now(),
            Math.min(cluster.sendTimeout, interval),
            0,
            trace,
            new Cancellation());
    return cluster
        .commands
        .extend(
            Target.one(claimed.record()), grant.token(), options.lease, Options.defaults(), limits)
        .exceptionally(error -> {
          Throwable cause = Futures.unwrap(error);
          if (cause instanceof UnavailableException || cause instanceof OutcomeUnknownException) {
            cause =
                new OutcomeUnknownException(
                    "it was acquired, and no heartbeat has succeeded since",
                    grant.attempt(),
                    (TenureException) cause);
          }
          throw new CompletionException(cause);
        })
        .thenCompose(extended -> hold(claimed, extended.sentAt(), deadline));
  }
}
