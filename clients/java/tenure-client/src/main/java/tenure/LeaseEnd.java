package tenure;

import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.completedFuture;

import java.lang.System.Logger.Level;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import tenure.LeaseState.Step;
import tenure.internal.Cancellation;
import tenure.internal.Limits;
import tenure.internal.Threads;
import tenure.internal.Time;

/** Sends the command that ends a lease: a complete, a release or an abandon. */
final class LeaseEnd {
  private final Holding holding;
  private final Cluster cluster;
  private final Options options;

  /**
   * Null for a fallback, which sends nothing. It hears only of a confirmed end, because its
   * withdrawal would erase a record whose lease is still held.
   */
  private final Attempt attempt;

  /** The latest result on its way into the record, or null. */
  private final AtomicReference<Recording> recording = new AtomicReference<>();

  /** Done when the first end has sent what it must. */
  private final CompletableFuture<Void> ended = new CompletableFuture<>();

  private volatile LeaseLostException lossAtEnd;

  LeaseEnd(Holding holding, Attempt attempt) {
    this.holding = holding;
    cluster = holding.cluster;
    options = holding.options;
    this.attempt = attempt;
  }

  /** Why the lease was lost, as far as its end could tell, or null. */
  LeaseLostException lossAtEnd() {
    return lossAtEnd;
  }

  boolean isResultAMark() {
    Recording latest = recording.get();
    return latest != null && latest.isMark();
  }

  /** Sends a result, after the pending results of the action's own calls. */
  Recording store(Payload payload, Options ofComplete) {
    Recording next = prepare(payload, ofComplete);
    holding.afterInner(() -> next.ready.complete(null), next::failFirst);
    return next;
  }

  /**
   * Leaves a result for the lease's end to store, unless an earlier one is stored or being sent.
   */
  void storeAtEnd(Payload payload) {
    Recording before = recording.get();
    if (before == null || before.isRefused()) {
      prepare(payload, Options.defaults()).over.complete(new Recording.Substitute(payload));
    }
  }

  /** Replaces any earlier result. Nothing is sent until the new recording is ready. */
  Recording prepare(Payload payload, Options ofComplete) {
    Recording next = new Recording(holding, attempt, payload, ofComplete);
    Recording before;
    synchronized (holding) {
      holding.apply(Step.KEEP);
      before = recording.getAndSet(next);
    }
    if (before != null) {
      before.stop();
    }
    next.start();
    return next;
  }

  /** The program's own release, which overrides every rule. */
  CompletableFuture<Void> release() {
    holding.steps.close();
    Recording before = recording.getAndSet(null);
    if (before != null) {
      before.stop();
    }
    CompletableFuture<Void> sent = new CompletableFuture<>();
    holding.afterInner(
        () -> {
          holding.conclude(Step.RELEASE);
          cluster.pending.add(
              send(Ending.RELEASE, holding.timeout())
                  .whenComplete((done, error) -> Futures.pass(sent, done, error)));
        },
        sent::completeExceptionally);
    return sent;
  }

  /** Every wrapper ends its lease here. The future never fails. */
  CompletableFuture<Void> finish(Cause cause) {
    requireNonNull(cause, "cause");
    holding.steps.close();
    if (holding.steps.isDeferred()) {
      // The end of the caller's transaction will end the lease.
      return completedFuture(null);
    }
    if (holding.isFallback()) {
      holding.conclude(Step.RELEASE);
      settle();
      return ended;
    }
    var end =
        new LeaseState.End(
            cause,
            holding.grant,
            options,
            holding.steps.isUsed(),
            holding.wasAsked,
            holding.left() > 0);
    LeaseState state;
    Recording open;
    synchronized (holding) {
      if (holding.state().ending() != null) {
        return ended;
      }
      holding.now();
      state = holding.apply(end);
      open = recording.get();
    }
    if (state.isLost()) {
      reportLoss(state.loss().reason(), open != null);
    }
    if (open != null && !state.isConcluded()) {
      cluster.pending.add(holding.settled);
    }
    if (open != null) {
      finishRecording(open);
    } else {
      holding.afterInner(() -> finishWithoutResult(state.ending()), late -> ended.complete(null));
    }
    return ended;
  }

  /** Gives the caller one more lease to replace a result that is too large. */
  void finishLater() {
    Runnable now = () -> finish(Cause.LEFT);
    Threads.Timer timer = cluster.wire.threads().after(Time.nanos(options.lease), now);
    holding.settled.thenRun(timer::cancel);
    cluster.pending.add(holding.settled, now, now);
    cluster.pending.outlastCalls();
  }

  private void finishWithoutResult(Ending ending) {
    if (ending == Ending.KEEP || holding.state().isConcluded()) {
      settle();
      return;
    }
    String how = ending == Ending.RELEASE ? "released" : "abandoned";
    long timeout = Math.max(Time.MS, Math.min(holding.left(), holding.timeout()));
    cluster.pending.addCleanup(holding.settled, () -> {});
    holding.conclude(ending == Ending.RELEASE ? Step.RELEASE : Step.ABANDON);
    send(ending, timeout)
        .whenComplete((sent, error) -> {
          if (Futures.unwrap(error) instanceof LeaseLostException refusal) {
            // A program may have completed the record itself, with the plain command.
            if (options.lock != null
                || !refusal.currentToken().equals(OptionalLong.of(holding.token()))) {
              reportLoss(refusal, false);
            }
          } else if (error != null && !hasLostLease(error)) {
            Cluster.LOG.log(
                Level.WARNING,
                holding.name.scope()
                    + " is not "
                    + how
                    + " yet: "
                    + Futures.unwrap(error).getMessage());
          }
          // For a lock, the withdrawal does no more than the release that has failed.
          if (ending == Ending.RELEASE && options.lock != null) {
            attempt.holdsNothing();
          }
          settle();
        });
  }

  void reportLoss(LeaseLostException loss, boolean hasResult) {
    if (lossAtEnd != null) {
      return;
    }
    lossAtEnd = loss;
    cluster.tell(Event.Kind.LOST, holding.name.scope(), 0);
    // A lock and a recording report the loss to their callers.
    if (options.lock == null && !hasResult) {
      Cluster.LOG.log(
          Level.WARNING,
          holding.name.scope()
              + ": the lease with token "
              + holding.token()
              + " was lost before its block ended, so another holder may have run at the same"
              + " time");
    }
  }

  /** The end does not wait for a recording that goes on, but for the first call of a substitute. */
  private void finishRecording(Recording open) {
    boolean goesOn = !open.over.isDone();
    open.over.thenAccept(substitute -> {
      Recording latest = recording.get();
      if (latest != open && latest != null) {
        finishRecording(latest);
      } else if (substitute == null || latest == null) {
        settle();
      } else {
        storeInstead(substitute);
      }
    });
    if (goesOn) {
      ended.complete(null);
    }
  }

  /** A result whose TTL was refused may also be too large, and then needs a mark in turn. */
  private void storeInstead(Recording.Substitute substitute) {
    Recording next = store(substitute.payload(), Options.defaults());
    next.first.whenComplete((completed, error) -> {
      if (!next.isRefused()) {
        ended.complete(null);
      }
    });
    next.over.thenAccept(further -> {
      if (further == null || next.isMark()) {
        settle();
      } else {
        storeInstead(further);
      }
    });
  }

  private void settle() {
    holding.stopHeartbeats();
    holding.settled.complete(null);
    ended.complete(null);
  }

  /** Gives the outcome of the first call. If that has no answer, the retries go on behind it. */
  private CompletableFuture<Void> send(Ending ending, long timeout) {
    return send(ending, timeout, new Cancellation())
        .whenComplete((sent, error) -> {
          Throwable seen = Futures.seen(error);
          boolean isUnanswered =
              seen instanceof UnavailableException || seen instanceof OutcomeUnknownException;
          // A caller that chose the attempt may resume this lease, and a late retry would end
          // it.
          if (isUnanswered && options.attempt == null) {
            retryInBackground(ending);
          }
        });
  }

  private void retryInBackground(Ending ending) {
    Cancellation retries = new Cancellation();
    cluster.pending.addCleanup(
        send(ending, Math.max(holding.left(), cluster.timeout), retries), retries::cancel);
    cluster.pending.outlastCalls();
  }

  private CompletableFuture<Void> send(Ending ending, long timeout, Cancellation cancellation) {
    Limits limits = new Limits(timeout, cluster.sendTimeout, 0, holding.trace, cancellation);
    return cluster
        .commands
        .end(ending, Target.one(holding.record), holding.token(), Options.defaults(), limits)
        .thenRun(attempt::holdsNothing);
  }

  /** A resend can find the lease gone, because the first send has ended it. */
  private static boolean hasLostLease(Throwable error) {
    return Futures.seen(error) instanceof LeaseLostException;
  }
}
