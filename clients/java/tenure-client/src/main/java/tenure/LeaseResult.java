package tenure;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.function.Supplier;

/**
 * Takes an action's result to its record: encodes it, waits for a transaction that its receipts
 * have joined, and tells the caller what became of it.
 */
final class LeaseResult {
  private final Lease lease;
  private final Holding holding;
  private final Cluster cluster;
  private final Options options;
  private final LeaseEnd end;
  private final EarlyReturn early;
  private final ResultEncoder encoder;

  /** {@code lease} is only handed to the caller of a result that is too large. */
  LeaseResult(
      Lease lease, Holding holding, LeaseEnd end, EarlyReturn early, ResultEncoder encoder) {
    this.lease = lease;
    this.holding = holding;
    cluster = holding.cluster;
    options = holding.options;
    this.end = end;
    this.early = early;
    this.encoder = encoder;
  }

  <T> CompletableFuture<Payload> saveOrKeepReceipt(Codec<T> codec, T value) {
    if (!options.hasFallback) {
      return save(codec, value, false);
    }
    holding.steps.close();
    return unlessBlocked(() ->
        holding.isFallback()
            ? end.finish(Cause.LEFT).thenApply(ended -> null)
            : cluster.fallback.bounded(save(codec, value, false)).exceptionally(error -> null));
  }

  CompletableFuture<Completed> completeWith(Payload payload, Duration ttl) {
    Options ofComplete;
    try {
      ofComplete = Options.defaults().ttl(ttl);
    } catch (InvalidArgumentException | NullPointerException invalid) {
      // The action has run, so the lease's end must not release the record.
      var unused =
          completeWith(
              payload,
              Options.defaults(),
              () -> {
                end.storeAtEnd(payload);
                return completedFuture(null);
              });
      throw invalid;
    }
    return completeWith(payload, ofComplete);
  }

  CompletableFuture<Completed> completeWith(Payload payload, Options ofComplete) {
    return completeWith(payload, ofComplete, () -> end.store(payload, ofComplete).first);
  }

  private <T> CompletableFuture<T> completeWith(
      Payload payload, Options ofComplete, Supplier<CompletableFuture<T>> store) {
    if (holding.isFallback()) {
      return failedFuture(Lease.noGrant());
    }
    if (deferUntilCommit(payload, ofComplete)) {
      String why =
          "the caller's transaction is still open; Lease.record returns normally in this case";
      return failedFuture(new NotRecordedException(why, payload, holding.token(), null));
    }
    return unlessBlocked(() -> holding.bounded(store.get()));
  }

  /** Gives true if the call has returned early. */
  CompletableFuture<Boolean> completeEarly(Payload payload, Payload ifTooLarge) {
    return completeWith(
        payload,
        Options.defaults(),
        () -> {
          Recording next = end.prepare(payload, Options.defaults());
          return early
              .send(next, payload, ifTooLarge)
              .thenCompose(
                  isEarly -> isEarly ? completedFuture(true) : next.first.thenApply(done -> false));
        });
  }

  /** False if no receipt is pending in a caller's transaction. */
  private boolean deferUntilCommit(Payload payload, Options ofComplete) {
    boolean isDeferred =
        holding.steps.defer(() -> {
          try {
            completeWith(payload, ofComplete).join();
          } catch (CompletionException error) {
            Level level = holding.steps.failure().isPresent() ? Level.DEBUG : Level.WARNING;
            Cluster.LOG.log(
                level, holding.name.scope() + " is not recorded: " + error.getCause().getMessage());
          }
          holding.bounded(end.finish(Cause.LEFT)).exceptionally(timeout -> null).join();
        });
    if (isDeferred) {
      cluster.pending.add(holding.settled, () -> {}, holding::stopHeartbeats);
    }
    return isDeferred;
  }

  private <T> CompletableFuture<T> unlessBlocked(Supplier<CompletableFuture<T>> complete) {
    RuntimeException failure = holding.steps.failure().orElse(null);
    return failure == null
        ? complete.get()
        : end.finish(Cause.CUT_OFF).thenCompose(ended -> failedFuture(failure));
  }

  /**
   * Records an action's result, and ends the lease. Gives the stored payload.
   *
   * @param mayShrink whether the caller gets time to replace a result that is too large
   */
  <T> CompletableFuture<Payload> save(Codec<T> codec, T value, boolean mayShrink) {
    return save(codec, value, mayShrink, early.isAllowed());
  }

  private <T> CompletableFuture<Payload> save(
      Codec<T> codec, T value, boolean mayShrink, boolean mayReturnEarly) {
    Cause unfinished = Results.unfinished(codec, value);
    if (unfinished != null) {
      return end.finish(unfinished).thenCompose(ended -> failedFuture(Results.notAResult()));
    }
    Payload payload;
    try {
      payload = encoder.forRecord(codec, value);
    } catch (Throwable error) {
      // Also after a stack overflow: the action has run.
      return saveMark(value, error);
    }
    joinIfAsked();
    if (deferUntilCommit(payload, Options.defaults())) {
      return completedFuture(payload);
    }
    return unlessBlocked(() -> {
      if (!mayReturnEarly) {
        return awaitSaved(end.store(payload, Options.defaults()), payload, value, mayShrink);
      }
      Recording next = end.prepare(payload, Options.defaults());
      return early
          .send(next, payload, null)
          .thenCompose(isEarly ->
              isEarly ? completedFuture(payload) : awaitSaved(next, payload, value, mayShrink));
    });
  }

  private void joinIfAsked() {
    if (Boolean.TRUE.equals(options.join)) {
      holding.steps.joinTransaction(holding.name.scope());
    }
  }

  private CompletableFuture<Payload> awaitSaved(
      Recording sent, Payload payload, Object value, boolean mayShrink) {
    CompletableFuture<Payload> saved = new CompletableFuture<>();
    cluster.pending.add(saved);
    sent.first.whenComplete((completed, error) -> {
      NotRecordedException failure = error == null ? null : notRecorded(value, error);
      if (mayShrink && failure instanceof ResultTooLargeException) {
        end.finishLater();
        saved.completeExceptionally(failure);
      } else {
        end.finish(Cause.LEFT).thenRun(() -> Futures.pass(saved, payload, failure));
      }
    });
    return saved;
  }

  /** As {@link #save}, for a value that has no payload. The future always fails. */
  CompletableFuture<Payload> saveMark(Object value, Throwable why) {
    return save(Codec.raw(), Payload.mark(why), false, false)
        .handle((mark, error) -> {
          throw error == null
              ? new ResultNotEncodableException(value, holding.token(), why)
              : holding
                  .steps
                  .failure()
                  .orElseGet(() -> notRecorded(value, Futures.unwrap(error).getCause()));
        });
  }

  private NotRecordedException notRecorded(Object value, Throwable error) {
    if (Futures.seen(error) instanceof PayloadTooLargeException large) {
      return new ResultTooLargeException(value, lease, large);
    }
    return Recording.isUnfit(error)
        ? new ResultNotEncodableException(value, holding.token(), error)
        : new NotRecordedException(error.getMessage(), value, holding.token(), error);
  }
}
