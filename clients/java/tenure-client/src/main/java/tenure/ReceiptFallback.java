package tenure;

import static java.util.Objects.requireNonNull;

import java.lang.System.Logger.Level;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Supplier;
import javax.sql.DataSource;
import tenure.internal.Threads;
import tenure.internal.Time;
import tenure.internal.sql.JdbcAdapter;
import tenure.internal.sql.ReceiptTable;

/**
 * For middleware whose whole action commits with a {@linkplain Receipts receipt}: acquires leases
 * that do not depend on the cluster's availability. A client has one, from {@link Tenure#fallback}.
 */
public final class ReceiptFallback {
  /** Refusals for a quota, a rate limit or a permission are decisions, and not outages. */
  private static final Set<String> OUTAGES =
      Set.of("unavailable", "outcome_unknown", "internal", "restoring", "storage_full");

  private final Cluster cluster;
  private final Duration timeout;
  private final CircuitBreaker breaker;
  private final FallbackSlots slots;
  private final List<Consumer<String>> listeners;

  ReceiptFallback(Cluster cluster, TenureBuilder settings) {
    this.cluster = cluster;
    timeout = settings.fallbackTimeout;
    breaker = new CircuitBreaker(Time.nanos(settings.fallbackCooldown));
    slots = new FallbackSlots(settings.fallbackLimit);
    listeners = List.copyOf(settings.fallbackListeners);
  }

  /**
   * As {@link Tenure#tryLease}, but in an outage the lease {@linkplain Lease#isFallback is a
   * fallback}. A finished receipt overrides the cluster's "in progress" or mismatch; its {@link
   * Replay} has only a payload. Run the action in the lease's {@code transaction}, with the same
   * {@code database} and {@code receipt}.
   *
   * @throws RefusedException {@code too_many_running}, if the key is in fallback already, or the
   *     limit is reached
   */
  public Leased tryLease(Name name, Options options, DataSource database, ReceiptOptions receipt) {
    requireNonNull(database, "database");
    requireNonNull(receipt, "receipt");
    ReceiptOwner.validate(name, options.fingerprint);
    cluster.checkOpen();
    Futures.checkInterrupt();
    Options waiting =
        options.timeout(timeout).resumable(false).with(copy -> copy.hasFallback = true);
    Supplier<Optional<Replay>> finished = () -> find(name, options.fingerprint, database, receipt);
    // A wait would hide both an outage and a finished receipt.
    Leased leased = decide(name, waiting.waitUpTo(Duration.ZERO), finished);
    return leased instanceof InProgress && !options.wait.isZero()
        ? decide(name, waiting, finished)
        : leased;
  }

  private Leased decide(Name name, Options options, Supplier<Optional<Replay>> finished) {
    Leased leased;
    try {
      leased = acquire(name, options).orElseGet(() -> fallBack(name, options));
    } catch (FingerprintMismatchException mismatch) {
      return finished.get().orElseThrow(() -> mismatch);
    }
    boolean lacksResult =
        leased instanceof InProgress
            || (leased instanceof Replay replay
                && replay.payload() != null
                && replay.payload().isMark());
    return lacksResult ? finished.get().map(Leased.class::cast).orElse(leased) : leased;
  }

  /** Empty in an outage. */
  private Optional<Leased> acquire(Name name, Options options) {
    CircuitBreaker.Pass pass = breaker.pass();
    if (pass == CircuitBreaker.Pass.OPEN) {
      return Optional.empty();
    }
    boolean hasResponse = false;
    Claim claim = new Claim(cluster, name, options, cluster.trace());
    try {
      Leased leased =
          Futures.await(
              within(options.wait.plus(timeout), claim.answer, claim::leave), true, claim::leave);
      hasResponse = true;
      return Optional.of(leased);
    } catch (TenureException error) {
      var seen = (TenureException) Futures.seen(error);
      if ((isOutage(seen) || seen instanceof LeaseLostException) && !claim.wasDenied()) {
        breaker.failed(pass, error);
        return Optional.empty();
      }
      hasResponse = !(seen instanceof CallInterruptedException);
      if (seen instanceof InProgressException held) {
        return Optional.of(held.inProgress());
      }
      throw seen;
    } finally {
      if (pass == CircuitBreaker.Pass.PROBE) {
        breaker.endProbe(hasResponse);
      }
    }
  }

  static boolean isOutage(Throwable error) {
    return Futures.seen(error) instanceof TenureException known && OUTAGES.contains(known.code());
  }

  private Lease fallBack(Name name, Options options) {
    if (!slots.take(name)) {
      throw new RefusedException(
          "too_many_running",
          "the cluster is unavailable, and this key or too many others are running on their"
              + " receipts");
    }
    Lease lease = new Lease(cluster, name, options);
    lease.whenSettled().thenRun(() -> slots.free(name));
    breaker.countFallback();
    Cluster.tell(listeners, name.scope());
    return lease;
  }

  /**
   * Reads a finished receipt without a lock. Empty if there is none, the read fails, or the limit
   * is reached.
   *
   * @throws FingerprintMismatchException if the receipt belongs to another request
   */
  public Optional<Replay> find(
      Name name, String fingerprint, DataSource database, ReceiptOptions receipt) {
    if (!slots.take(name)) {
      return Optional.empty();
    }
    // On this thread, because a data source may route by a thread local. The interrupt ends a wait
    // for the pool.
    Interrupter read = new Interrupter(Thread.currentThread());
    Threads.Timer timer =
        cluster
            .wire
            .threads()
            .after(Time.nanos(timeout), () -> cluster.pool.execute(read::interrupt));
    ReceiptTable.Row row;
    Payload payload;
    try {
      var key = new ReceiptTable.Key(name.scope(), name.key(), receipt.step);
      row = JdbcAdapter.peek(database, receipt.schema, key).orElse(null);
      if (row == null || row.result().body() == null) {
        return Optional.empty();
      }
      payload = ReceiptCall.payloadOf(row.result());
    } catch (SQLException | RuntimeException error) {
      Cluster.LOG.log(Level.DEBUG, name.scope() + ": a receipt cannot be read", error);
      return Optional.empty();
    } finally {
      timer.cancel();
      read.end();
      slots.free(name);
    }
    if (!receipt.accepts(fingerprint, row.fingerprint())) {
      throw new FingerprintMismatchException(row.fingerprint(), fingerprint);
    }
    return Optional.of(new Replay(0, payload, 0, 0, new At(0, 0, 0, "")));
  }

  /** Limits the wait for a lease's ending, which continues in the background. */
  <T> CompletableFuture<T> bounded(CompletableFuture<T> ending) {
    return within(timeout, ending, () -> {});
  }

  /** The first try to complete a record has failed. */
  void notRecorded(Throwable error) {
    if (isOutage(error)) {
      breaker.failed(CircuitBreaker.Pass.CLOSED, error);
    }
  }

  /** A call's own deadline does not count the time in the client's queue. */
  private <T> CompletableFuture<T> within(
      Duration limit, CompletableFuture<T> call, Runnable leave) {
    CompletableFuture<T> result = call.copy();
    Runnable expire =
        () -> {
          String why = "no response within " + limit.toMillis() + " ms";
          if (result.completeExceptionally(new OutcomeUnknownException(why, null, null))) {
            leave.run();
          }
        };
    Threads.Timer timer = cluster.wire.threads().after(Time.nanos(limit), expire);
    result.whenComplete((value, error) -> timer.cancel());
    return result;
  }
}
