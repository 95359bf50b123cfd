package tenure.internal;

import java.util.Iterator;
import java.util.LinkedHashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/**
 * Bounds the requests that wait at a node, each on its own connection. Most connections are for
 * long waits. The rest rotate among all further waiters, because a waiter that only polled would
 * never join the leader's queue, and could starve.
 */
final class WaitRoom {
  /** One round through all waiters. The leader keeps a position for 10 s without a request. */
  private static final long ROUND = 4 * Time.SECOND;

  private static final long SHORTEST_TURN = 50 * Time.MS;
  private static final long LONGEST_TURN = 2 * Time.SECOND;

  final Lane lane;
  private final int rotating;
  private final Set<CompletableFuture<Seat>> queue = new LinkedHashSet<>();
  private int freeLong;
  private int freeRotating;

  /** The right to one request, which may wait for up to {@code maxWait}. */
  record Seat(long maxWait, boolean rotates) {}

  WaitRoom(Lane lane, int connections) {
    this.lane = lane;
    rotating = Math.max(1, connections / 4);
    freeRotating = rotating;
    freeLong = connections - rotating;
  }

  /** Queues for a seat, in FIFO order. The caller must {@link #leave} with the result. */
  synchronized CompletableFuture<Seat> enter() {
    Seat seat = take();
    if (seat != null) {
      return CompletableFuture.completedFuture(seat);
    }
    CompletableFuture<Seat> turn = new CompletableFuture<>();
    queue.add(turn);
    return turn;
  }

  /** Leaves the queue, or frees the seat. */
  void leave(CompletableFuture<Seat> turn) {
    synchronized (this) {
      if (queue.remove(turn)) {
        return;
      }
    }
    turn.thenAccept(this::free);
  }

  private void free(Seat seat) {
    CompletableFuture<Seat> next;
    Seat granted;
    synchronized (this) {
      if (seat.rotates) {
        freeRotating++;
      } else {
        freeLong++;
      }
      Iterator<CompletableFuture<Seat>> waiters = queue.iterator();
      if (!waiters.hasNext()) {
        return;
      }
      granted = take();
      next = waiters.next();
      waiters.remove();
    }
    next.complete(granted);
  }

  /** Returns null if all seats are taken. */
  private Seat take() {
    if (freeLong > 0) {
      freeLong--;
      return new Seat(Defaults.REQUEST_WAIT_MAX.toNanos(), false);
    }
    if (freeRotating == 0) {
      return null;
    }
    freeRotating--;
    long share = ROUND * rotating / (rotating + queue.size());
    return new Seat(Math.clamp(share, SHORTEST_TURN, LONGEST_TURN), true);
  }
}
