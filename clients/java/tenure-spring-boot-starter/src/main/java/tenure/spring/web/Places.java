package tenure.spring.web;

import java.util.concurrent.CompletableFuture;

/** Bounds the requests that hold or seek a lease, and tells when the last one has ended. */
final class Places {
  private final int limit;
  private int taken;

  /** Null while places are given. */
  private CompletableFuture<Void> drained;

  Places(int limit) {
    this.limit = limit;
  }

  synchronized void take() throws Refusal {
    if (drained != null) {
      throw new Refusal(Code.SHUTTING_DOWN);
    }
    if (taken >= limit) {
      throw new Refusal(Code.TOO_MANY_RUNNING);
    }
    taken++;
  }

  void leave() {
    CompletableFuture<Void> done;
    synchronized (this) {
      done = --taken == 0 ? drained : null;
    }
    if (done != null) {
      done.complete(null);
    }
  }

  /** Gives no more places. Completes when all are free. */
  synchronized CompletableFuture<Void> drain() {
    if (drained == null) {
      drained = taken == 0 ? CompletableFuture.completedFuture(null) : new CompletableFuture<>();
    }
    return drained.copy();
  }

  synchronized void open() {
    drained = null;
  }

  synchronized boolean isOpen() {
    return drained == null;
  }
}
