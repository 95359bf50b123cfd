package tenure;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import tenure.internal.Enclosing;
import tenure.internal.Time;

/**
 * Measures one call, and sends its {@link CallReport} to the client's call listeners. Only wrappers
 * and middleware that are built on {@link Tenure#tryLease} need this class, because {@code once}
 * and {@code lock} measure themselves. Any thread may use a tracker, and only its first end counts.
 */
public final class CallTracker {
  private final List<Consumer<CallReport>> listeners;
  private final String operation;
  private final String scope;
  private final long calledAt = Time.now();
  private final AtomicBoolean hasEnded = new AtomicBoolean();

  /** Completes with the action's error, or with null. */
  private final CompletableFuture<Throwable> action = new CompletableFuture<>();

  /** Null until the action starts. */
  private volatile Lease lease;

  private volatile String route = "";
  private volatile long startedAt;
  private volatile Duration actionDuration;

  CallTracker(List<Consumer<CallReport>> listeners, String operation, String scope) {
    this.listeners = listeners;
    this.operation = operation;
    this.scope = scope;
  }

  /**
   * Notes the template of the measured request's route, such as {@code /orders/{id}}. It becomes a
   * metric label, so it must not be the request's path.
   */
  public void route(String template) {
    route = template;
  }

  /**
   * Notes that the measured call has acquired its lease, and that its action starts now. This ends
   * the call's wait time.
   */
  public void actionStarted(Lease acquired) {
    startedAt = Time.now();
    lease = acquired;
  }

  /**
   * Notes that the measured call's action has thrown {@code error}, or has returned if {@code
   * error} is null. This ends the action's time. Only the first call after {@link #actionStarted}
   * counts.
   */
  public void actionEnded(Throwable error) {
    if (lease != null && !action.isDone()) {
      actionDuration = Duration.ofNanos(Time.now() - startedAt);
      action.complete(error);
    }
  }

  /**
   * Ends the measurement, and sends the client's call listeners a report with {@code outcome}, such
   * as {@code ran} or {@code replayed}. Does nothing if the call is already reported.
   */
  public void end(String outcome) {
    if (listeners.isEmpty() || hasEnded.getAndSet(true)) {
      return;
    }
    actionEnded(null);
    Lease held = lease;
    Cluster.tell(
        listeners,
        new CallReport(
            operation,
            scope,
            route,
            outcome,
            held != null && held.isTakeover(),
            Duration.ofNanos((held == null ? Time.now() : startedAt) - calledAt),
            actionDuration));
  }

  /**
   * Ends the measurement of a call that throws {@code error}, and sends the client's call listeners
   * a report whose outcome is derived from the error, such as {@code in_progress} or {@code
   * failed}. Does nothing if the call is already reported.
   */
  public void endWithError(Throwable error) {
    Throwable cause = Futures.unwrap(error);
    Throwable seen = Futures.seen(cause instanceof NotRecordedException ? cause.getCause() : cause);
    if (seen instanceof InProgressException) {
      Enclosing.noteHeldKey();
    }
    if (seen instanceof LeaseLostException) {
      end("lost");
    } else if (lease == null) {
      end(refusal(seen));
    } else {
      end(action.isDone() && action.join() == null ? "not_recorded" : "failed");
    }
  }

  /**
   * Reports the measured call to the client's call listeners later, once its action has ended and
   * its lease has {@linkplain Lease#settled settled}. The outcome then says whether the result was
   * stored. Use this method if the lease outlives the call, for example until a SQL transaction
   * commits. Call {@link #actionStarted} first. No report is sent until you also call {@link
   * #actionEnded}.
   */
  public void endWithLease() {
    action.thenAcceptBoth(
        lease.whenSettled(),
        (error, settled) -> {
          if (error != null) {
            endWithError(error);
          } else if (lease.lossAtEnd() != null) {
            end("lost");
          } else {
            boolean needsResult = !operation.equals("lock") && !lease.isFallback();
            end(needsResult && !lease.hasStoredResult() ? "not_recorded" : "ran");
          }
        });
  }

  private static String refusal(Throwable error) {
    if (error instanceof InProgressException held) {
      return held.inProgress().fingerprintDiffers() ? "key_reused" : "in_progress";
    }
    if (error instanceof FingerprintMismatchException) {
      return "key_reused";
    }
    if (error instanceof NoResultException) {
      return "replayed";
    }
    if (error instanceof UnavailableException || error instanceof OutcomeUnknownException) {
      return "store_unreachable";
    }
    return error instanceof CallInterruptedException || hasCallerLeft(error)
        ? "cancelled"
        : "refused";
  }

  private static boolean hasCallerLeft(Throwable error) {
    return error instanceof CancellationException || error instanceof TimeoutException;
  }

  /** A call or an action that blocks. */
  interface Body<T, X extends Throwable> {
    T run() throws X;
  }

  <T, X extends Throwable> T call(Body<T, X> call) throws X {
    try {
      T value = call.run();
      succeeded();
      return value;
    } catch (Throwable error) {
      endWithError(error);
      throw error;
    }
  }

  <T, X extends Throwable> T action(Lease acquired, Body<T, X> body) throws X {
    actionStarted(acquired);
    try {
      T value = body.run();
      actionEnded(null);
      return value;
    } catch (Throwable error) {
      actionEnded(error);
      throw error;
    }
  }

  /** Returns {@code call} itself, so that cancelling it still reaches the acquire. */
  <T> CompletableFuture<T> callAsync(CompletableFuture<T> call) {
    call.whenComplete((value, error) -> {
      if (error == null) {
        succeeded();
      } else if (lease != null && hasCallerLeft(error)) {
        // The action continues without its caller.
        endWithLease();
      } else {
        endWithError(error);
      }
    });
    return call;
  }

  <T> CompletionStage<T> actionAsync(Lease acquired, Callable<? extends CompletionStage<T>> body)
      throws Exception {
    if (listeners.isEmpty()) {
      return body.call();
    }
    actionStarted(acquired);
    try {
      CompletionStage<T> stage = body.call();
      if (stage != null) {
        var unused = stage.whenComplete((value, error) -> actionEnded(error));
      }
      return stage;
    } catch (Throwable error) {
      actionEnded(error);
      throw error;
    }
  }

  private void succeeded() {
    end(lease == null ? "replayed" : "ran");
  }
}
