package tenure;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/**
 * Bounds the load that an outage puts on the database. The limit counts threads: nested calls share
 * a connection, and must not be refused because their callers have taken all slots.
 */
final class FallbackSlots {
  private final int limit;
  private final Set<Name> running = new HashSet<>();
  private final Map<Thread, Integer> calls = new HashMap<>();
  private final Set<Slot> queue = new LinkedHashSet<>();

  /**
   * One call's share of the limit. The call must {@link #leave}, whether it was admitted or not.
   */
  final class Slot {
    final CompletableFuture<Void> admitted = new CompletableFuture<>();
    private final Thread thread = Thread.currentThread();
    private final Name name;
    private boolean isTaken;

    private Slot(Name name) {
      this.name = name;
    }

    void leave() {
      remove(this);
    }
  }

  FallbackSlots(int limit) {
    this.limit = limit;
  }

  /** Queues in FIFO order. One call at a time runs for a name, which is null for a read. */
  synchronized Slot enter(Name name) {
    Slot slot = new Slot(name);
    if (take(slot)) {
      slot.admitted.complete(null);
    } else {
      queue.add(slot);
    }
    return slot;
  }

  synchronized boolean isRunning(Name name) {
    return running.contains(name);
  }

  private boolean take(Slot slot) {
    if (running.contains(slot.name) || (calls.size() >= limit && !calls.containsKey(slot.thread))) {
      return false;
    }
    if (slot.name != null) {
      running.add(slot.name);
    }
    calls.merge(slot.thread, 1, Integer::sum);
    slot.isTaken = true;
    return true;
  }

  private void remove(Slot slot) {
    List<Slot> admitted = new ArrayList<>();
    synchronized (this) {
      queue.remove(slot);
      if (!slot.isTaken) {
        return;
      }
      slot.isTaken = false;
      running.remove(slot.name);
      calls.compute(slot.thread, (thread, count) -> count == 1 ? null : count - 1);
      for (Slot next : queue) {
        if (take(next)) {
          admitted.add(next);
        }
      }
      admitted.forEach(queue::remove);
    }
    admitted.forEach(next -> next.admitted.complete(null));
  }
}
