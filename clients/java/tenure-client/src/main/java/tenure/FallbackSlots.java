package tenure;

import java.util.HashMap;
import java.util.Map;

/**
 * Bounds the load that an outage puts on the database. The limit counts threads: nested calls share
 * a connection, and must not be refused because their callers have taken all slots.
 */
final class FallbackSlots {
  private final int limit;
  private final Map<Name, Thread> owners = new HashMap<>();
  private final Map<Thread, Integer> calls = new HashMap<>();

  FallbackSlots(int limit) {
    this.limit = limit;
  }

  synchronized boolean take(Name name) {
    Thread thread = Thread.currentThread();
    if (owners.containsKey(name) || (calls.size() >= limit && !calls.containsKey(thread))) {
      return false;
    }
    owners.put(name, thread);
    calls.merge(thread, 1, Integer::sum);
    return true;
  }

  synchronized void free(Name name) {
    calls.compute(owners.remove(name), (thread, count) -> count == 1 ? null : count - 1);
  }
}
