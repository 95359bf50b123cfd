package tenure;

import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;
import java.util.stream.Stream;
import tenure.internal.Enclosing;
import tenure.internal.Threads;
import tenure.internal.Time;
import tenure.internal.sql.TransactionProvider;
import tenure.internal.sql.TransactionProvider.Ambient;

/**
 * One call of {@code consume}. A broker counts every error as a failure of the message, so this
 * call waits where {@code once} fails. Its runs follow each other, and need no lock.
 */
final class Consumption {
  /** The maximum number of runs that lose their lease, or find their receipt busy. */
  private static final int MAX_RUNS = 3;

  private static final int MAX_CAUSES = 32;
  private static final long UNLIMITED = Time.nanos(Duration.ofSeconds(Long.MAX_VALUE));
  private static final Consumed DUPLICATE = new Consumed(false, true);

  private final Cluster cluster;
  private final Name name;
  private final Options options;
  private final String trace;
  private final RetryingClaim.WaitBudget waitBudget;
  private final boolean isInTestTransaction;
  private int runs;

  Consumption(Cluster cluster, Name name, Options given) {
    this.cluster = cluster;
    this.name = requireNonNull(name, "name");
    long wait = requireNonNull(given, "options").hasWait ? Time.nanos(given.wait) : UNLIMITED;
    waitBudget = new RetryingClaim.WaitBudget(Time.now(), wait);
    options =
        given.with(copy -> {
          copy.isOfConsume = true;
          copy.isResumable = false;
          copy.attempt = null;
          copy.notAfterMs = null;
          copy.join = false;
          copy.returnsEarly = false;
        });
    trace = cluster.trace();
    Ambient transaction = TransactionProvider.INSTALLED.ambient();
    if (transaction == Ambient.OPEN || transaction == Ambient.UNREPORTED) {
      throw new InvalidArgumentException(
          null,
          "consume was called inside a transaction, whose commit could fail after the message is"
              + " recorded as done: begin the transaction inside the action");
    }
    isInTestTransaction = transaction == Ambient.OF_A_TEST;
    if (Enclosing.leases().anyMatch(outer -> outer.holds(cluster, name))) {
      throw new InvalidArgumentException(
          null, "a nested consume of the same record would wait for itself");
    }
  }

  <X extends Throwable> Consumed run(Action.Plain<X> action) throws X {
    while (true) {
      Run run = new Run();
      Lease lease = run.awaitLease();
      if (lease == null) {
        return DUPLICATE;
      }
      Action<Void, X> plain =
          held -> {
            action.run(held);
            return null;
          };
      try {
        Perform.blocking(lease, held -> run.tracker.action(held, () -> plain.run(held)));
      } catch (Throwable error) {
        if (run.retriesAfter(error, Thread.currentThread().isInterrupted())) {
          continue;
        }
        throw error;
      }
      try {
        return Futures.await(run.record(), true, cluster.pending::outlastCalls);
      } catch (CallInterruptedException interrupt) {
        if (run.blocker != null) {
          throw run.blocker;
        }
        return new Consumed(true, lease.isCompleted());
      }
    }
  }

  <T> CompletableFuture<Consumed> runAsync(Action<? extends CompletionStage<T>, Exception> action) {
    CompletableFuture<Consumed> call = new CompletableFuture<>();
    startRun(action, call);
    return call;
  }

  private <T> void startRun(
      Action<? extends CompletionStage<T>, Exception> action, CompletableFuture<Consumed> call) {
    Run run = new Run();
    RetryingClaim claim = run.claim();
    CompletableFuture<Consumed> outcome =
        cluster.deliver(
            claim.answer,
            claim::leave,
            (leased, same) -> cluster.handOut(run.performAsync(leased, action, call)));
    call.whenComplete((value, error) -> outcome.cancel(false));
    outcome.whenComplete((consumed, error) -> {
      if (error != null && run.lease == null) {
        run.notAcquired(Futures.unwrap(error));
      }
      if (consumed != null || error != null) {
        Futures.pass(call, consumed, error);
      } else if (!call.isDone()) {
        startRun(action, call);
      }
    });
  }

  /** One acquire, and the action under its lease. Metrics count each as a call of {@code once}. */
  private final class Run {
    final CallTracker tracker = cluster.track("once", name.scope());
    volatile Lease lease;
    private long grantedAt;

    /** Why a receipt forbids completing the record of an action that has returned. */
    RuntimeException blocker;

    RetryingClaim claim() {
      long began = Time.now();
      Options ofRun = options.with(copy -> copy.hasRunBefore = runs > 0);
      RetryingClaim claim = new RetryingClaim(cluster, name, ofRun, trace, waitBudget);
      if (waitBudget.limit() > 0) {
        claim.answer.whenComplete(
            (leased, error) -> cluster.tell(Event.Kind.WAITED, name.scope(), Time.now() - began));
      }
      return claim.start();
    }

    /** Null for a duplicate. */
    Lease awaitLease() {
      try {
        Futures.checkInterrupt();
        RetryingClaim claim = claim();
        return take(Futures.await(claim.answer, true, claim::leave));
      } catch (RuntimeException error) {
        notAcquired(error);
        throw error;
      }
    }

    void notAcquired(Throwable error) {
      tracker.endWithError(error instanceof RetryLaterException ? error.getCause() : error);
    }

    private Lease take(Leased leased) {
      if (leased instanceof Lease granted) {
        runs++;
        grantedAt = Time.now();
        lease = granted;
      } else {
        tracker.end("replayed");
      }
      return lease;
    }

    /** Gives null if the call tries again. */
    <T> CompletableFuture<Consumed> performAsync(
        Leased leased,
        Action<? extends CompletionStage<T>, Exception> action,
        CompletableFuture<Consumed> call) {
      if (take(leased) == null) {
        return completedFuture(DUPLICATE);
      }
      return Perform.<T>async(
              lease, held -> tracker.actionAsync(held, () -> action.run(held)), call)
          .<CompletableFuture<Consumed>>handle((value, error) -> {
            if (error == null) {
              return record();
            }
            return retriesAfter(Futures.unwrap(error), call.isDone())
                ? completedFuture(null)
                : failedFuture(error);
          })
          .thenCompose(Function.identity());
    }

    /**
     * Whether the error only reports trouble with this run's own lease or receipt, so that the call
     * tries again. The lease has ended.
     *
     * @throws RetryLaterException if it does, but the call has no run or no time left
     */
    boolean retriesAfter(Throwable error, boolean hasCallerLeft) {
      TenureException trouble = hasCallerLeft || isPastMaxHold() ? null : ownTrouble(error);
      tracker.endWithError(trouble == null ? error : trouble);
      if (trouble != null && (runs >= MAX_RUNS || waitBudget.left() == 0)) {
        RetryLaterException later = RetryLaterException.after(trouble);
        if (error != trouble) {
          later.addSuppressed(error);
        }
        throw later;
      }
      return trouble != null;
    }

    private boolean isPastMaxHold() {
      return options.maxHold != null && Time.now() - grantedAt >= Time.nanos(options.maxHold);
    }

    private TenureException ownTrouble(Throwable error) {
      return Stream.iterate(error, Objects::nonNull, Throwable::getCause)
          .limit(MAX_CAUSES)
          .filter(link ->
              (link instanceof LeaseLostException && lease.lossAtEnd() != null)
                  || (link instanceof InProgressException && lease.steps().isBlockedBy(link)))
          .map(TenureException.class::cast)
          .findFirst()
          .orElse(null);
    }

    /** Completes the record of an action that has returned. Only a receipt can fail this. */
    CompletableFuture<Consumed> record() {
      // A test's transaction never commits, and the test expects what a commit would give.
      blocker = lease.steps().closeNow(isInTestTransaction).orElse(null);
      if (blocker != null) {
        return lease
            .finish(Cause.CUT_OFF)
            .thenApply(ended -> {
              tracker.endWithError(blocker);
              throw new CompletionException(blocker);
            });
      }
      CompletableFuture<Void> over = lease.whenSettled().copy();
      Threads.Timer timer =
          cluster.wire.threads().after(Time.nanos(options.lease), () -> over.complete(null));
      // The lease's state says what became of it.
      var unused = lease.save(Codec.none(), null, false);
      return over.thenApply(done -> {
        timer.cancel();
        return recordedSoFar();
      });
    }

    private Consumed recordedSoFar() {
      if (lease.isCompleted()) {
        tracker.end("ran");
        return new Consumed(true, true);
      }
      cluster.pending.outlastCalls();
      boolean isOver = lease.whenSettled().isDone();
      tracker.end(isOver && lease.isLost() ? "lost" : "not_recorded");
      Losses.warn(
          "a message in "
              + name.scope()
              + " is done, but "
              + (isOver ? "could not be recorded, so it may run again" : "is not recorded yet"));
      return new Consumed(true, false);
    }
  }
}
