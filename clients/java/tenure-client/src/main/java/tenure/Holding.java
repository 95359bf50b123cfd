package tenure;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Consumer;
import tenure.LeaseState.Step;
import tenure.internal.Threads;

/**
 * What the parts of a {@link Lease} share: its grant, and its {@link LeaseState}, which only {@link
 * #apply} changes.
 */
final class Holding {
  final Cluster cluster;
  final Name name;

  /** The record that is held. For a semaphore, that is one of its slots. */
  final Name record;

  /** Null for a fallback, which holds nothing in the cluster and so is never lost. */
  final Acquired grant;

  final Options options;
  final String trace;
  final ReceiptSteps steps = new ReceiptSteps();
  final EarlyResults.Inner inner = new EarlyResults.Inner();

  /** Done when the lease has ended, and no recording continues in the background. */
  final CompletableFuture<Void> settled = new CompletableFuture<>();

  /** Whether the program has asked if an earlier attempt may have run. */
  volatile boolean wasAsked;

  /** Null for a fallback. */
  private final Heartbeats beats;

  private LeaseState state = LeaseState.GRANTED;
  private Threads.Timer alarm = Threads.Timer.NONE;
  private Runnable onLoss;

  /** Made on demand, because it needs a timer of its own. */
  private CompletableFuture<LeaseLostException> loss;

  Holding(Cluster cluster, Name name, Name record, Acquired grant, Options options, String trace) {
    this.cluster = cluster;
    this.name = name;
    this.record = record;
    this.grant = grant;
    this.options = options;
    this.trace = trace;
    beats =
        grant == null
            ? null
            : new Heartbeats(
                cluster, record, grant.token(), options.lease, this::isLost, this::refused);
  }

  /** The lease counts from {@code sentAt}. */
  void startHeartbeats(long sentAt) {
    beats.renew(sentAt);
  }

  void stopHeartbeats() {
    if (beats != null) {
      beats.stop();
    }
  }

  boolean isFallback() {
    return grant == null;
  }

  /** Zero for a fallback. */
  long token() {
    return isFallback() ? 0 : grant.token();
  }

  /** For how much longer the lease is certainly held. */
  long left() {
    return isFallback() ? Long.MAX_VALUE : beats.left();
  }

  /** The time limit of one command. */
  long timeout() {
    return cluster.timeout(options);
  }

  /** The state after the last event. Unlike {@link #now}, this does not look at the clock. */
  synchronized LeaseState state() {
    return state;
  }

  /** The state, in which a lease whose time is over counts as lost. */
  synchronized LeaseState now() {
    return left() <= 0 ? apply(Step.EXPIRE) : state;
  }

  boolean isLost() {
    return now().isLost();
  }

  /** Returns the new state. The listeners of a loss run on other threads. */
  synchronized LeaseState apply(LeaseState.Event event) {
    LeaseState before = state;
    state = before.next(event);
    if (state.isLost() && !before.isLost()) {
      announce(state.loss().reason());
    }
    if (state.isConcluded()) {
      alarm.cancel();
    }
    return state;
  }

  /** Applies an event that stops the heartbeats. A lease whose time was over by then stays lost. */
  void conclude(Step step) {
    synchronized (this) {
      now();
      apply(step);
    }
    stopHeartbeats();
  }

  /** The cluster has confirmed a complete, so the lease was not lost after all. */
  void completed() {
    apply(Step.COMPLETE);
    stopHeartbeats();
  }

  /** A node has said that the token holds nothing. */
  void refused(LeaseLostException refusal) {
    apply(new LeaseState.Refused(refusal, token()));
    stopHeartbeats();
  }

  synchronized CompletionStage<LeaseLostException> loss() {
    if (isLost()) {
      return CompletableFuture.completedStage(state.loss().reason());
    }
    if (loss == null) {
      loss = new CompletableFuture<>();
      setAlarm();
    }
    return loss.minimalCompletionStage();
  }

  /** As {@link #loss}, for one task that must not depend on the program's executor. */
  synchronized void onLoss(Runnable task) {
    if (isLost()) {
      cluster.pool.execute(task);
    } else {
      onLoss = task;
      setAlarm();
    }
  }

  private synchronized void setAlarm() {
    alarm.cancel();
    if (!isLost() && !state.isConcluded()) {
      alarm = cluster.wire.threads().after(left(), this::setAlarm);
    }
  }

  private void announce(LeaseLostException reason) {
    if (onLoss != null) {
      cluster.pool.execute(onLoss);
    }
    CompletableFuture<LeaseLostException> watched = loss;
    if (watched != null) {
      cluster.dispatch(() -> watched.complete(reason));
    }
  }

  /** With a fallback, a call waits only briefly for the cluster. */
  <T> CompletableFuture<T> bounded(CompletableFuture<T> call) {
    return options.hasFallback ? cluster.fallback.bounded(call) : call;
  }

  /**
   * Runs {@code task} once the action's pending results are recorded or given up. If that takes
   * longer than the timeout, {@code ifLate} lets the caller go first.
   */
  void afterInner(Runnable task, Consumer<TenureException> ifLate) {
    CompletableFuture<Void> recorded = inner.done();
    if (recorded.isDone()) {
      task.run();
      return;
    }
    Runnable late =
        () ->
            ifLate.accept(
                new UnavailableException("the result of an inner call is not recorded yet"));
    // A caller that chose the attempt may resume this lease, so nothing may end it after the call.
    Threads.Timer timer =
        options.attempt == null
            ? cluster.wire.threads().after(timeout(), late)
            : Threads.Timer.NONE;
    cluster.pending.add(recorded.thenRun(timer::cancel).thenRun(task));
  }
}
