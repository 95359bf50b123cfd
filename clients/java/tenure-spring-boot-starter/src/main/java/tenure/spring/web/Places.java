package tenure.spring.web;

import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import tenure.Lease;

/** Bounds the requests that hold or seek a lease, and tells when the last one has ended. */
final class Places {
  private final int limit;
  private int taken;

  /** The leases that have a place and count toward the limit. */
  private final Set<Lease> counted = new HashSet<>();

  /** The number of the other leases that have a place. */
  private int exempted;

  /** Null while places are given. */
  private CompletableFuture<Void> drained;

  Places(int limit) {
    this.limit = limit;
  }

  synchronized void take() throws Refusal {
    if (drained != null) {
      throw new Refusal(Code.SHUTTING_DOWN);
    }
    if (taken - exempted >= limit) {
      throw new Refusal(Code.TOO_MANY_RUNNING);
    }
    taken++;
  }

  synchronized void leaveWhenSettled(Lease lease) {
    counted.add(lease);
    var unused = lease.settled().whenComplete((done, error) -> leave(lease));
  }

  /** After an early response, the client's next request needs the place. A drain still waits. */
  synchronized void exempt(Lease lease) {
    if (counted.remove(lease)) {
      exempted++;
    }
  }

  void leave() {
    leave(null);
  }

  private void leave(Lease lease) {
    CompletableFuture<Void> done;
    synchronized (this) {
      if (lease != null && !counted.remove(lease)) {
        exempted--;
      }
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
