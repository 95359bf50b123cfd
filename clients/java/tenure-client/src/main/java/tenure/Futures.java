package tenure;

import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.failedFuture;

import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;

/** Between the client's futures and its callers. */
final class Futures {
  private Futures() {}

  static Throwable unwrap(Throwable error) {
    return error instanceof CompletionException && error.getCause() != null
        ? error.getCause()
        : error;
  }

  /** The refusal in an error. It holds even if the outcome of an earlier send is unknown. */
  static Throwable seen(Throwable error) {
    Throwable cause = unwrap(error);
    return cause instanceof OutcomeUnknownException && cause.getCause() != null
        ? cause.getCause()
        : cause;
  }

  /** What {@code start} throws fails the future. */
  static <T> CompletableFuture<T> attempt(Callable<? extends CompletionStage<T>> start) {
    try {
      return requireNonNull(start.call(), "the action returned null instead of a CompletionStage")
          .toCompletableFuture();
    } catch (Throwable error) {
      if (error instanceof InterruptedException) {
        Thread.currentThread().interrupt();
      }
      return failedFuture(error);
    }
  }

  /** False if {@code to} was done already. */
  static <T> boolean pass(CompletableFuture<T> to, T value, Throwable error) {
    return error == null ? to.complete(value) : to.completeExceptionally(unwrap(error));
  }

  /** Refuses to begin anything on a thread that was interrupted. */
  static void checkInterrupt() {
    if (Thread.currentThread().isInterrupted()) {
      throw new CallInterruptedException(false);
    }
  }

  /** Waits for a call. An interrupt runs {@code leave}, and throws. */
  static <T> T await(CompletableFuture<T> call, boolean writes, Runnable leave) {
    try {
      if (Thread.interrupted()) {
        throw new InterruptedException();
      }
      return call.get();
    } catch (InterruptedException interrupt) {
      leave.run();
      Thread.currentThread().interrupt();
      throw new CallInterruptedException(writes);
    } catch (ExecutionException failure) {
      if (failure.getCause() instanceof Error error) {
        throw error;
      }
      RuntimeException error = (RuntimeException) failure.getCause();
      if (error instanceof TenureException || error instanceof RetryLaterException) {
        // It was made on a thread of the client, whose stack says nothing to the caller.
        error.fillInStackTrace();
      }
      throw error;
    }
  }
}
