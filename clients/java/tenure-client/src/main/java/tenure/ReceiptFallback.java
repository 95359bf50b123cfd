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
 * Lets middleware keep serving while the cluster is unavailable. In an outage, it hands out
 * substitute leases, and only the {@linkplain Receipts receipt} in your SQL database prevents
 * duplicates. That is safe only if all side effects are in the receipt's transaction. Get the
 * instance from {@link Tenure#fallback}.
 */
public final class ReceiptFallback {
  /** Refusals for a quota, a rate limit or a permission are decisions, and not outages. */
  private static final Set<String> OUTAGES =
      Set.of("unavailable", "outcome_unknown", "internal", "restoring", "storage_full");

  final Outage outage;

  private final Cluster cluster;
  private final Duration timeout;
  private final CircuitBreaker breaker;
  private final FallbackSlots slots;
  private final List<Consumer<String>> listeners;

  ReceiptFallback(Cluster cluster, TenureBuilder settings) {
    this.cluster = cluster;
    outage = new Outage(cluster);
    timeout = settings.fallbackTimeout;
    breaker = new CircuitBreaker(Time.nanos(settings.fallbackCooldown));
    slots = new FallbackSlots(settings.fallbackLimit);
    listeners = List.copyOf(settings.fallbackListeners);
  }

  /**
   * Tries to acquire the lease of the key {@code name}, and returns a substitute lease ({@link
   * Lease#isFallback}) if the cluster is unavailable. Run the action in that lease's {@code
   * transaction}, with the same {@code database} and {@code receipt}, so that the SQL receipt
   * prevents duplicates. If the cluster reports the key as held, or as completed with a different
   * fingerprint (request hash), but the database has a finished receipt for this request, the
   * result is a {@link Replay} with only its payload.
   *
   * <p>If {@link TenureBuilder#fallbackLimit} is reached, the call waits for the cluster or for a
   * free slot.
   *
   * @throws RefusedException with the code {@code too_many_running} if that wait exceeds the
   *     client's timeout, or if the limit is reached in an outage that has already lasted longer
   *     than that timeout; or if the key already has a substitute lease, and {@code options} allows
   *     no wait
   */
  public Leased tryLease(Name name, Options options, DataSource database, ReceiptOptions receipt) {
    requireNonNull(database, "database");
    requireNonNull(receipt, "receipt");
    ReceiptOwner.validate(name, options.fingerprint);
    cluster.checkOpen();
    Futures.checkInterrupt();
    Options waiting =
        options
            .timeout(timeout)
            .resumable(false)
            .with(copy -> {
              copy.hasFallback = true;
              copy.acquireTimeout =
                  Duration.ofNanos(Math.max(Time.nanos(timeout), cluster.timeout(options)));
            });
    Supplier<Optional<Replay>> finished = () -> find(name, options.fingerprint, database, receipt);
    boolean hasWait = !options.wait.isZero();
    // A wait would hide both an outage and a finished receipt.
    Leased leased = decide(new Admission(name, waiting.waitUpTo(Duration.ZERO), hasWait), finished);
    return leased instanceof InProgress && hasWait
        ? decide(new Admission(name, waiting, true), finished)
        : leased;
  }

  private Leased decide(Admission admission, Supplier<Optional<Replay>> finished) {
    Leased leased;
    try {
      leased = admission.run();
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

  /**
   * One call's way to a lease: from the cluster, or as a fallback. Its acquire stays in flight
   * while it waits for a slot, because a second attempt could meet the late grant of the first.
   */
  private final class Admission {
    private final Name name;
    private final Options options;
    private final boolean waitsForDuplicate;
    private final long began = Time.now();
    private CircuitBreaker.Pass pass;

    /** Null until the call needs a slot, and again once its lease owns the slot. */
    private FallbackSlots.Slot slot;

    Admission(Name name, Options options, boolean waitsForDuplicate) {
      this.name = name;
      this.options = options;
      this.waitsForDuplicate = waitsForDuplicate;
    }

    Leased run() {
      // In a long outage the background probe suffices, and no call waits for the cluster.
      pass = outage.isLong() ? CircuitBreaker.Pass.OPEN : breaker.pass();
      try {
        if (pass == CircuitBreaker.Pass.OPEN && (hasSlot() || !mayQueue())) {
          return fallBack();
        }
        return race(new Claim(cluster, name, options, cluster.trace()));
      } finally {
        if (slot != null) {
          slot.leave();
        }
        if (pass == CircuitBreaker.Pass.PROBE) {
          breaker.endProbe();
        }
      }
    }

    private Leased race(Claim claim) {
      if (pass != CircuitBreaker.Pass.OPEN) {
        await(claim, within(options.wait.plus(timeout), claim.answer));
      }
      // Without the option, a call that meets a rate limit would keep trying too.
      if (!claim.answer.isDone() && !claim.wasDenied()) {
        if (pass != CircuitBreaker.Pass.OPEN) {
          failed(noResponse(options.wait.plus(timeout)));
        }
        if (!hasSlot() && mayQueue()) {
          CompletableFuture<Object> first = CompletableFuture.anyOf(claim.answer, slot.admitted);
          outage.whenLong(first, () -> first.complete(null));
          await(claim, first);
        }
        if (!claim.answer.isDone()) {
          claim.leave();
          return fallBack();
        }
      }
      try {
        Leased leased = claim.await();
        responded();
        return leased;
      } catch (CallInterruptedException interrupt) {
        throw interrupt;
      } catch (TenureException error) {
        var seen = (TenureException) Futures.seen(error);
        if ((isOutage(seen) || seen instanceof LeaseLostException) && !claim.wasDenied()) {
          failed(error);
          return fallBack();
        }
        responded();
        if (seen instanceof InProgressException held) {
          return held.inProgress();
        }
        throw seen;
      }
    }

    private void await(Claim claim, CompletableFuture<?> event) {
      Futures.await(event.handle((value, error) -> null), true, claim::leave);
    }

    private boolean hasSlot() {
      if (slot == null) {
        slot = slots.enter(name);
      }
      return slot.admitted.isDone();
    }

    private boolean mayQueue() {
      return !outage.isLong() && (waitsForDuplicate || !slots.isRunning(name));
    }

    private void failed(Throwable cause) {
      breaker.failed(pass, cause);
      outage.begin(name, Math.max(began, Time.now() - Time.nanos(timeout)));
    }

    private void responded() {
      outage.end();
      if (pass == CircuitBreaker.Pass.PROBE || slot != null) {
        breaker.close();
      }
    }

    private Lease fallBack() {
      if (!hasSlot()) {
        throw new RefusedException(
            "too_many_running",
            "the cluster is unavailable, and this key or too many others are running on their"
                + " receipts");
      }
      Lease lease = Lease.fallback(cluster, name, options);
      lease.whenSettled().thenRun(slot::leave);
      slot = null;
      breaker.countFallback();
      Cluster.tell(listeners, name.scope());
      return lease;
    }
  }

  static boolean isOutage(Throwable error) {
    return Futures.seen(error) instanceof TenureException known && OUTAGES.contains(known.code());
  }

  /**
   * Looks up the result of the key {@code name} in the SQL receipt table, without locking a row or
   * contacting the cluster. Returns empty if there is no finished receipt, and also if the read
   * fails, exceeds {@link TenureBuilder#fallbackTimeout}, or would exceed {@link
   * TenureBuilder#fallbackLimit}. Only the payload of the returned {@link Replay} is set; its token
   * and times are 0.
   *
   * @throws FingerprintMismatchException if the receipt was written for a different request. The
   *     request hashes are not compared if {@code fingerprint} or the receipt's hash is null.
   */
  public Optional<Replay> find(
      Name name, String fingerprint, DataSource database, ReceiptOptions receipt) {
    FallbackSlots.Slot slot = slots.enter(null);
    if (!slot.admitted.isDone()) {
      slot.leave();
      return Optional.empty();
    }
    // On this thread, because a data source may route by a thread local. The interrupt ends a wait
    // for the pool, and the query has its own timeout.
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
      row = JdbcAdapter.peek(database, receipt.schema, key, timeout).orElse(null);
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
      slot.leave();
    }
    if (!receipt.accepts(fingerprint, row.fingerprint())) {
      throw new FingerprintMismatchException(row.fingerprint(), fingerprint);
    }
    return Optional.of(new Replay(0, payload, 0, 0, new At(0, 0, 0, "")));
  }

  /** Limits the wait for a lease's ending, which continues in the background. */
  <T> CompletableFuture<T> bounded(CompletableFuture<T> ending) {
    return within(timeout, ending);
  }

  /** The first try to complete a record has failed. */
  void notRecorded(Name name, Throwable error) {
    if (isOutage(error)) {
      breaker.failed(CircuitBreaker.Pass.CLOSED, error);
      outage.begin(name, Time.now());
    }
  }

  /** A call's own deadline does not count the time in the client's queue. */
  private <T> CompletableFuture<T> within(Duration limit, CompletableFuture<T> call) {
    CompletableFuture<T> result = call.copy();
    Threads.Timer timer =
        cluster
            .wire
            .threads()
            .after(Time.nanos(limit), () -> result.completeExceptionally(noResponse(limit)));
    result.whenComplete((value, error) -> timer.cancel());
    return result;
  }

  private static TenureException noResponse(Duration limit) {
    return new OutcomeUnknownException(
        "no response within " + limit.toMillis() + " ms", null, null);
  }
}
