package tenure;

import tenure.internal.Threads;
import tenure.internal.Time;

/** Cancels an action that exceeds {@link Options#maxHold}, and the block of a lock that is lost. */
final class Watchdog {
  private final Holding holding;
  private final Interrupter action;
  private Threads.Timer timer = Threads.Timer.NONE;
  private boolean hasEnded;

  Watchdog(Holding holding, Thread thread) {
    this.holding = holding;
    Cluster cluster = holding.cluster;
    Options options = holding.options;
    action = new Interrupter(thread);
    if (options.lock != null && thread != null) {
      holding.onLoss(action::interrupt);
    }
    if (options.maxHold != null) {
      // An interrupt closes the thread's channel, which must not hold up the timer.
      timer =
          cluster
              .wire
              .threads()
              .after(Time.nanos(options.maxHold), () -> cluster.pool.execute(this::overrun));
    }
  }

  private synchronized void overrun() {
    // An action may have completed its record itself, and then holds nothing.
    LeaseState state = holding.state();
    if (!hasEnded && (!state.isConcluded() || state.isLost())) {
      holding.conclude(LeaseState.Step.MAX_HOLD);
      action.interrupt();
    }
  }

  /** The action has ended. True if this has interrupted it. That interrupt is cleared. */
  synchronized boolean end() {
    hasEnded = true;
    timer.cancel();
    return action.end();
  }
}
