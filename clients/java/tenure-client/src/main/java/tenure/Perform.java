package tenure;

import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import java.util.function.Consumer;
import java.util.function.Function;
import tenure.internal.Enclosing;
import tenure.internal.Time;

/** Runs an action under its lease. Unless that gives a value, the lease has ended. */
final class Perform {
  private static final ThreadLocal<Boolean> IS_IN_ACTION = ThreadLocal.withInitial(() -> false);

  private Perform() {}

  static boolean isInAction() {
    return IS_IN_ACTION.get();
  }

  /** Runs an action under one or more leases, and passes it the first. Ends no lease. */
  static <T, X extends Throwable> T run(Action<T, X> action, List<Lease> leases) throws X {
    boolean wasInAction = isInAction();
    IS_IN_ACTION.set(true);
    Enclosing enclosing = Enclosing.enter(leases);
    try {
      return action.run(leases.get(0));
    } finally {
      enclosing.leave();
      IS_IN_ACTION.set(wasInAction);
    }
  }

  static <T, X extends Throwable> T blocking(Lease lease, Action<T, X> action) throws X {
    return blocking(lease, action, lease::end);
  }

  /** {@code end} ends the lease of an action that gives no value. */
  static <T, X extends Throwable> T blocking(Lease lease, Action<T, X> action, Consumer<Cause> end)
      throws X {
    try {
      Futures.checkInterrupt();
      lease.check();
    } catch (TenureException error) {
      end.accept(Cause.NOT_BEGUN);
      throw error;
    }
    T value;
    Watchdog watchdog = lease.watch(Thread.currentThread());
    try {
      value = run(action, List.of(lease));
    } catch (Throwable error) {
      boolean wasCancelled = watchdog.end();
      end.accept(Cause.of(error, Thread.currentThread().isInterrupted()));
      if (wasCancelled && Cause.of(error) == Cause.CUT_OFF && lease.lossAtEnd() != null) {
        // The caller has not interrupted anything, and must learn why its action stopped.
        LeaseLostException lost = lease.lossAtEnd().copy();
        lost.addSuppressed(error);
        throw lost;
      }
      throw error;
    }
    watchdog.end();
    if (Results.isUnstarted(value)) {
      // The action's own body has run, and may have done more than to make this value.
      end.accept(Cause.CUT_OFF);
      throw Results.unstarted();
    }
    return value;
  }

  /** {@code call} is the caller's future. If it is done, the caller has left. */
  static <T> CompletableFuture<T> async(
      Lease lease, Action<? extends CompletionStage<T>, ?> action, Future<?> call) {
    try {
      if (call.isDone()) {
        throw new CancellationException();
      }
      lease.check();
    } catch (RuntimeException error) {
      return fail(lease, Cause.NOT_BEGUN, error);
    }
    CompletionStage<T> stage;
    long began = Time.now();
    Watchdog watchdog = lease.watch(null);
    try {
      stage =
          requireNonNull(
              run(action, List.of(lease)), "the action returned null instead of a CompletionStage");
    } catch (Throwable error) {
      stage = failedFuture(error);
    }
    return stage
        .toCompletableFuture()
        .handle((value, error) -> {
          watchdog.end();
          lease.encloseCallsSince(began);
          if (error != null) {
            return Perform.<T>fail(lease, Cause.of(error, call.isDone()), error);
          }
          return Results.isUnstarted(value)
              ? Perform.<T>fail(lease, Cause.CUT_OFF, Results.unstarted())
              : completedFuture(value);
        })
        .thenCompose(Function.identity());
  }

  private static <T> CompletableFuture<T> fail(Lease lease, Cause cause, Throwable error) {
    return lease.finish(cause).thenCompose(ended -> failedFuture(Futures.unwrap(error)));
  }
}
