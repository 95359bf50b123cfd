package tenure;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.LongSupplier;
import tenure.internal.Enclosing;
import tenure.internal.Threads;
import tenure.internal.Time;

/**
 * The results that a client records after their calls have {@linkplain Options#returnEarly
 * returned}.
 */
final class EarlyResults {
  private static final int MAX_RESULTS = 1000;
  private static final long MAX_BYTES = 16 << 20;
  private static final long MAX_AGE = 2 * Time.SECOND;

  private final Threads threads;
  private final LongSupplier clock;

  /** The oldest is first. */
  private final Map<Name, Result> pending = new LinkedHashMap<>();

  private long bytes;
  private volatile boolean lastCompleteFailed;

  private record Result(long calledAt, long since, long size, CompletableFuture<Void> done) {}

  /** When a call began, and within which actions. */
  record Origin(long calledAt, List<Inner> enclosing) {
    static Origin here() {
      return new Origin(Time.now(), Enclosing.leases().map(Lease::inner).toList());
    }
  }

  /** The pending results that one lease waits for before it ends. */
  static final class Inner {
    private final Set<CompletableFuture<Void>> results = ConcurrentHashMap.newKeySet();

    void add(CompletableFuture<Void> done) {
      if (!done.isDone()) {
        results.add(done);
        done.thenRun(() -> results.remove(done));
      }
    }

    CompletableFuture<Void> done() {
      return allOf(results);
    }
  }

  EarlyResults(Threads threads, LongSupplier clock) {
    this.threads = threads;
    this.clock = clock;
  }

  void noteComplete(boolean hasFailed) {
    lastCompleteFailed = hasFailed;
  }

  /** False if the call must wait. After true, the caller must {@link #remove} the result. */
  synchronized boolean admit(Name name, Payload payload, Origin origin) {
    long now = clock.getAsLong();
    long size = sizeOf(payload);
    boolean isStalled =
        !pending.isEmpty() && now - pending.values().iterator().next().since > MAX_AGE;
    if (lastCompleteFailed
        || isStalled
        || pending.size() >= MAX_RESULTS
        || bytes + size > MAX_BYTES
        || pending.containsKey(name)) {
      return false;
    }
    Result result = new Result(origin.calledAt, now, size, new CompletableFuture<>());
    pending.put(name, result);
    bytes += size;
    origin.enclosing.forEach(inner -> inner.add(result.done));
    return true;
  }

  void remove(Name name) {
    Result result;
    synchronized (this) {
      result = pending.remove(name);
      bytes -= result.size;
    }
    result.done.complete(null);
  }

  /** For a duplicate: waits up to {@code timeout} for the record's pending result. */
  synchronized CompletableFuture<Void> await(Name name, long timeout) {
    Result result = pending.get(name);
    return result == null ? completedFuture(null) : within(timeout, result.done.copy());
  }

  /** Waits up to {@code timeout} for the pending results of all calls that began after a time. */
  synchronized CompletableFuture<Void> awaitCallsSince(long time, long timeout) {
    return within(
        timeout,
        allOf(
            pending.values().stream()
                .filter(it -> it.calledAt >= time)
                .map(Result::done)
                .toList()));
  }

  private CompletableFuture<Void> within(long timeout, CompletableFuture<Void> wait) {
    if (!wait.isDone()) {
      wait.thenRun(threads.after(timeout, () -> wait.complete(null))::cancel);
    }
    return wait;
  }

  private static CompletableFuture<Void> allOf(Collection<CompletableFuture<Void>> futures) {
    return CompletableFuture.allOf(futures.toArray(CompletableFuture<?>[]::new));
  }

  private static long sizeOf(Payload payload) {
    return payload == null
        ? 0
        : payload.size()
            + payload.attributes().entrySet().stream()
                .mapToLong(it -> it.getKey().length() + it.getValue().length())
                .sum();
  }
}
