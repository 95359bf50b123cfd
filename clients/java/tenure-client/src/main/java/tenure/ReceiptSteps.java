package tenure;

import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import tenure.internal.sql.TransactionProvider;

/** The receipts under one lease, by step. They decide whether its record may be completed. */
final class ReceiptSteps {
  sealed interface State {}

  enum Progress implements State {
    RUNNING,
    /** In a caller's transaction that is still open. */
    PENDING,
    COMMITTED
  }

  /** {@code wasPending}: the step had succeeded in a caller's transaction, which did not commit. */
  record Blocked(RuntimeException error, boolean wasPending) implements State {}

  /** The receipt itself has failed, and has certainly written nothing. */
  record Failed(RuntimeException error) implements State {
    static Failed of(Throwable error) {
      return new Failed(
          error instanceof ReceiptException own
              ? own
              : new ReceiptException("the receipt has failed, so its writes are missing", error));
    }
  }

  /** Stands for the writes of an action with {@link Options#join}. It has no row. */
  private static final String JOINED_STEP = "\u001fjoined";

  private final Map<String, State> states = new LinkedHashMap<>();
  private boolean isClosed;

  /** The failure at the time of closing. A step that commits later does not clear it. */
  private RuntimeException closedWith;

  private boolean wasUsed;

  private Runnable deferred;

  /** Returns the previous state, which is null for a new step. */
  synchronized State start(String step) {
    if (isClosed) {
      throw new InvalidArgumentException("lease", "its action has ended");
    }
    boolean replacesResponse =
        step.equals(ReceiptOptions.REQUEST_STEP) && states.get(step) == Progress.COMMITTED;
    if (states.get(step) instanceof Progress && !replacesResponse) {
      throw new InvalidArgumentException(
          "step",
          "this lease has used \"" + step + "\" already; give each receipt its own step name");
    }
    return states.put(step, Progress.RUNNING);
  }

  /** Null forgets the step. Runs the deferred task, if that has nothing more to wait for. */
  void set(String step, State state) {
    Runnable due;
    synchronized (this) {
      states.compute(step, (name, previous) -> state);
      if (state instanceof Blocked blocked
          && blocked.wasPending
          && states.get(ReceiptOptions.REQUEST_STEP) == Progress.RUNNING) {
        // The request's own receipt decides what is stored, and its handler may roll back.
        states.remove(step);
      }
      if (deferred == null || isPending()) {
        return;
      }
      due = deferred;
      deferred = null;
    }
    due.run();
  }

  /** A call was refused before it could start its step. Returns the error. */
  synchronized RuntimeException refuse(String step, RuntimeException error) {
    states.putIfAbsent(step, Failed.of(error));
    return error;
  }

  /** The caller's transaction, in which the step was pending, has ended. */
  static State afterCaller(boolean isCommitted) {
    String why = "the caller's transaction has rolled back, or its outcome is unknown";
    return isCommitted ? Progress.COMMITTED : new Blocked(new ReceiptException(why, null), true);
  }

  /** Makes the record wait for this thread's transaction, if it has one. */
  void joinTransaction(String scope) {
    if (TransactionProvider.INSTALLED.whenEnded(
        scope, isCommitted -> set(JOINED_STEP, afterCaller(isCommitted)))) {
      set(JOINED_STEP, Progress.PENDING);
    }
  }

  /** The action has ended, so no step may start. */
  synchronized void close() {
    isClosed = true;
    wasUsed = isUsed();
    closedWith = failure().orElse(null);
  }

  /**
   * Closes. If a step is pending, returns true, and runs {@code task} when the outcome is known.
   */
  synchronized boolean defer(Runnable task) {
    close();
    deferred = isPending() ? task : null;
    return isDeferred();
  }

  /**
   * Closes for a call that cannot wait for a caller's transaction, and returns what forbids its
   * completion. A pending step does, unless {@code assumesCommit}.
   */
  synchronized Optional<RuntimeException> closeNow(boolean assumesCommit) {
    String why = "the receipt's transaction is still open: commit it inside the action of consume";
    states.replaceAll((step, state) -> {
      if (state != Progress.PENDING) {
        return state;
      }
      return assumesCommit
          ? Progress.COMMITTED
          : new Blocked(new ReceiptException(why, null), true);
    });
    close();
    return failure();
  }

  synchronized boolean isBlockedBy(Throwable error) {
    return states.values().stream().anyMatch(it -> it instanceof Blocked by && by.error == error);
  }

  synchronized boolean isDeferred() {
    return deferred != null;
  }

  /** Whether a receipt exists, or may. */
  synchronized boolean isUsed() {
    return (wasUsed && closedWith != null)
        || !states.values().stream().allMatch(Failed.class::isInstance);
  }

  synchronized Optional<RuntimeException> failure() {
    if (closedWith != null || states.isEmpty()) {
      return Optional.ofNullable(closedWith);
    }
    for (State state : states.values()) {
      if (state instanceof Blocked blocked) {
        return Optional.of(blocked.error);
      }
      if (state instanceof Failed failed) {
        return Optional.of(failed.error);
      }
    }
    // The request's own transaction encloses all that asks for a failure.
    boolean isRunning =
        states.entrySet().stream()
            .anyMatch(it ->
                it.getValue() == Progress.RUNNING
                    && !it.getKey().equals(ReceiptOptions.REQUEST_STEP));
    return isRunning
        ? Optional.of(new ReceiptException("the receipt's transaction is still running", null))
        : Optional.empty();
  }

  private boolean isPending() {
    return states.containsValue(Progress.PENDING) && failure().isEmpty();
  }
}
