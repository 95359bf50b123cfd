package tenure;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import tenure.internal.Cancellation;
import tenure.internal.Defaults;
import tenure.internal.Limits;
import tenure.internal.Sends;
import tenure.internal.Time;

/** One result on its way into a record. If the first call fails, it goes on behind its caller. */
final class Recording {
  /** What the lease's end stores after a refusal, with the acquire's TTL. It may be null. */
  record Substitute(Payload payload) {}

  /** Nothing is sent until the lease completes this. */
  final CompletableFuture<Void> ready = new CompletableFuture<>();

  /** The outcome of the first call. Only {@link #failFirst} may fail it. */
  final CompletableFuture<Completed> first = new CompletableFuture<>();

  /** The result is recorded, refused or given up. It has what is due instead, or null. */
  final CompletableFuture<Substitute> over = new CompletableFuture<>();

  /** Those of the first call. */
  private final Sends sends = new Sends();

  /** Why the latest call has failed, or null. */
  volatile Throwable failure;

  private final Cancellation cancellation = new Cancellation();
  private final Cluster cluster;
  private final Name name;
  private final Holding holding;
  private final Attempt attempt;
  private final Payload payload;
  private final Options options;
  private volatile long until;
  private volatile Payload markIfTooLarge;
  private boolean isReported;

  Recording(Holding holding, Attempt attempt, Payload payload, Options options) {
    cluster = holding.cluster;
    name = holding.name;
    this.holding = holding;
    this.attempt = attempt;
    this.payload = payload;
    this.options = options;
  }

  void start() {
    if (holding.options.hasFallback) {
      // Reports a timeout. This timer is due before the caller's, and both run on one thread.
      holding.bounded(first).whenComplete((completed, error) -> reportToFallback(error));
      // A retry reads the result from its receipt, so closing need not wait long.
      cluster.pending.addCleanup(over, this::stop);
    } else {
      cluster.pending.addResult(over, this::stop);
    }
    cancellation.onCancel(() -> ready.complete(null));
    ready.thenRun(() -> {
      until = Time.now() + cluster.recordWithin;
      send(holding.timeout(), holding.trace);
    });
  }

  /** Replaces the usual mark. With null, the usual mark stays. */
  void markIfTooLarge(Payload mark) {
    markIfTooLarge = mark;
  }

  boolean isMark() {
    return payload != null && payload.isMark();
  }

  /** Whether the lease's end has something to store in place of this. */
  boolean isRefused() {
    return over.getNow(null) != null;
  }

  void stop() {
    cancellation.cancel();
  }

  /** Opens the circuit breaker before the caller continues, so that its next call falls back. */
  void failFirst(Throwable error) {
    reportToFallback(error);
    first.completeExceptionally(error);
  }

  /** Only once, because a later report could open a breaker that a probe has closed since. */
  private synchronized void reportToFallback(Throwable error) {
    if (holding.options.hasFallback && !isReported && !first.isDone() && !sends.wasDenied()) {
      isReported = true;
      cluster.fallback.notRecorded(name, Futures.unwrap(error));
    }
  }

  private void send(long timeout, String trace) {
    Limits limits =
        new Limits(
            timeout,
            cluster.sendTimeout,
            0,
            trace,
            cancellation,
            first.isDone() ? new Sends() : sends);
    long sentAt = Time.now();
    cluster
        .commands
        .complete(Target.one(name), holding.token(), payload, options, limits)
        .whenComplete((completed, error) -> {
          failure = Futures.unwrap(error);
          if (error == null) {
            holding.completed();
            attempt.completed(completed, sentAt);
            cluster.tell(Event.Kind.RAN, name.scope(), 0);
            over.complete(null);
            first.complete(completed);
          } else {
            failed(Futures.unwrap(error));
            failFirst(
                cancellation.isCancelled()
                    ? new OutcomeUnknownException("the recording was given up", null, null)
                    : Futures.unwrap(error));
          }
        });
  }

  private void failed(Throwable error) {
    Throwable seen = Futures.seen(error);
    if (seen instanceof LeaseLostException refusal) {
      holding.refused(refusal);
    }
    if (cancellation.isCancelled()) {
      over.complete(null);
    } else if (isUnfit(seen)) {
      over.complete(new Substitute(substituteAfter(seen)));
    } else if (holding.state().isConcluded() || Time.now() >= until) {
      if (first.isDone() && (!holding.state().isConcluded() || holding.isLost())) {
        Losses.warn(
            name.scope()
                + ": an action ran, is not recorded, and may run again: "
                + error.getMessage());
      }
      holding.stopHeartbeats();
      over.complete(null);
    } else {
      cluster.pending.outlastCalls();
      long pause =
          ThreadLocalRandom.current()
              .nextLong(Defaults.PAUSE_MIN.toNanos(), Defaults.PAUSE_MAX.toNanos());
      cluster.wire.threads().after(pause, () -> send(Math.max(Time.MS, until - Time.now()), null));
    }
  }

  private Payload substituteAfter(Throwable refusal) {
    if (refusal instanceof InvalidArgumentException invalid
        && options.ttl != null
        && invalid.field().equals(Optional.of("ttl_ms"))) {
      return payload;
    }
    boolean isReplaced = markIfTooLarge != null && refusal instanceof PayloadTooLargeException;
    return isReplaced ? markIfTooLarge : Payload.mark(refusal);
  }

  /** Whether a complete has failed for what it carries, so that no retry helps. */
  static boolean isUnfit(Throwable error) {
    return error instanceof PayloadTooLargeException || error instanceof InvalidArgumentException;
  }
}
