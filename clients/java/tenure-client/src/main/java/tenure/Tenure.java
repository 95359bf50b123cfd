package tenure;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiFunction;
import java.util.function.Function;
import java.util.stream.Stream;
import tenure.internal.Cancellation;
import tenure.internal.Limits;
import tenure.internal.Time;

/**
 * A client of one cluster. Make one, share it in the process, and close it before the exit.
 *
 * <pre>{@code
 * try (Tenure tenure = Tenure.connect("localhost:7601")) {
 *   tenure.once(Name.of("mail", "order-1"), lease -> sendMail());
 * }
 * }</pre>
 *
 * <p>Its methods block, also on virtual threads; {@link #async()} has them with futures. Calls that
 * are in flight together share requests. An interrupt ends a call with an exception, and the
 * thread's interrupt status stays set.
 */
public final class Tenure implements AutoCloseable {
  private final Cluster cluster;
  private final AsyncTenure async;

  Tenure(Cluster cluster) {
    this.cluster = cluster;
    async = new AsyncTenure(cluster);
  }

  /** A client with the default settings. Without endpoints, it reads {@code TENURE_ENDPOINTS}. */
  public static Tenure connect(String... endpoints) {
    return builder().endpoints(endpoints).build();
  }

  public static TenureBuilder builder() {
    return new TenureBuilder();
  }

  /** Returns a view of this client whose methods return futures. */
  public AsyncTenure async() {
    return async;
  }

  /**
   * Returns the source of leases for middleware that keeps serving from its receipts while the
   * cluster is unavailable.
   */
  public ReceiptFallback fallback() {
    return cluster.fallback;
  }

  /**
   * Starts to measure one call of a wrapper or middleware that is built on {@link #tryLease}. When
   * you end the tracker, the client's {@linkplain TenureBuilder#callListener call listeners}
   * receive a report with {@code operation} and {@code scope}. Both become metric labels, so they
   * must not contain a key or a user ID.
   */
  public CallTracker track(String operation, String scope) {
    return cluster.track(requireNonNull(operation, "operation"), requireNonNull(scope, "scope"));
  }

  /**
   * Runs an action once for a name, on the calling thread. Duplicates get what it returned.
   *
   * <p>Heartbeats hold the record meanwhile. If the action throws, the lease ends as {@link
   * Lease#end(Throwable)} says, and the caller gets the same exception.
   *
   * @throws InProgressException if another holder still has the record after the wait
   * @throws NoResultException if the action ran before, and its result cannot be had
   * @throws NotRecordedException if the action has returned, and its result is not recorded yet
   */
  public <T, X extends Throwable> Outcome<T> once(
      Name name, Codec<T> codec, Options options, Action<T, X> action) throws X {
    requireNonNull(codec, "codec");
    requireNonNull(action, "action");
    CallTracker tracker = cluster.track("once", requireNonNull(name, "name").scope());
    Action<T, X> tracked = lease -> tracker.action(lease, () -> action.run(lease));
    return tracker.call(() -> runOnce(name, codec, options, tracked));
  }

  private <T, X extends Throwable> Outcome<T> runOnce(
      Name name, Codec<T> codec, Options options, Action<T, X> action) throws X {
    Leased leased = tryLease(name, options);
    if (leased instanceof Replay replay) {
      return new Outcome<>(replay.value(codec), true);
    }
    Lease lease = Claim.leaseOf(leased);
    T value = Perform.blocking(lease, action);
    lease.awaitRecorded(lease.save(codec, value, true), value);
    return new Outcome<>(value, false);
  }

  /**
   * Runs an action once for a name, and stores its result as JSON. Duplicates get that result, or
   * an {@link InProgressException} while the action runs.
   */
  public <T, X extends Throwable> Outcome<T> once(
      Name name, Class<T> type, Options options, Action<T, X> action) throws X {
    return once(name, Codec.json(type), options, action);
  }

  /**
   * Runs an action once for a name with the default options, and stores its result as JSON.
   * Duplicates get that result, or an {@link InProgressException} while the action runs.
   */
  public <T, X extends Throwable> Outcome<T> once(Name name, Class<T> type, Action<T, X> action)
      throws X {
    return once(name, type, Options.defaults(), action);
  }

  /**
   * Runs an action without a result once for a name. Java discards the value of the lambda, so the
   * action itself must wait for a future or a publisher that it makes.
   */
  public <X extends Throwable> Outcome<Void> once(
      Name name, Options options, Action.Plain<X> action) throws X {
    requireNonNull(action, "action");
    return once(
        name,
        Codec.none(),
        options,
        lease -> {
          action.run(lease);
          return null;
        });
  }

  /**
   * Runs an action without a result once for a name, with the default options. Duplicates are
   * skipped, or get an {@link InProgressException} while the action runs.
   */
  public <X extends Throwable> Outcome<Void> once(Name name, Action.Plain<X> action) throws X {
    return once(name, Options.defaults(), action);
  }

  /**
   * Runs an action once for each of any number of items, and returns an outcome for each item.
   * Items with one name run once.
   *
   * <p>The records are acquired in batches, and the action runs for each new one, in order. An
   * exception concerns only its item. An interrupt or an {@link Error} ends the whole call.
   */
  public <I, T> Outcomes<T> onceMany(
      Items<I> items, Codec<T> codec, Options options, Action.ForItem<I, T> action) {
    return new Many<>(cluster, items, codec, options).each(requireNonNull(action, "action"));
  }

  /**
   * Runs one action, such as a bulk insert, for all items that are new, and returns an outcome for
   * each item. If the action throws, all its records are abandoned.
   */
  public <I, T> Outcomes<T> onceTogether(
      Items<I> items, Codec<T> codec, Options options, Action.ForAll<I, List<T>> action) {
    return new Many<>(cluster, items, codec, options).together(requireNonNull(action, "action"));
  }

  /** Acquires a record and holds it, with heartbeats; or tells why it cannot be held. */
  public Leased tryLease(Name name, Options options) {
    Futures.checkInterrupt();
    return new Claim(cluster, name, options, cluster.trace()).await();
  }

  /**
   * Acquires a record and holds it, with heartbeats, until the lease ends.
   *
   * @throws InProgressException if another holder still has the record after the wait
   * @throws AlreadyCompleteException if the record has a result
   */
  public Lease lease(Name name, Options options) {
    return Claim.leaseOf(tryLease(name, options));
  }

  /**
   * Acquires a record, and holds it with heartbeats until the lease ends. Throws {@link
   * InProgressException} or {@link AlreadyCompleteException} if the record is taken.
   */
  public Lease lease(Name name) {
    return lease(name, Options.defaults());
  }

  /**
   * Holds a record while an action runs, as a lock. Unlike {@link Lease#close()}, this learns how
   * the action ended: if it returns without a complete, the record is released.
   */
  public <T, X extends Throwable> T withLease(Name name, Options options, Action<T, X> action)
      throws X {
    requireNonNull(action, "action");
    Lease lease = lease(name, options);
    T value = Perform.blocking(lease, action);
    lease.end(Cause.LEFT);
    return value;
  }

  /**
   * Waits for a lock, in FIFO order, and runs a block under it on the calling thread. The lock is
   * released when the block returns or throws. It is not reentrant. If the lock is lost, the thread
   * is interrupted; that interrupt is cleared before this returns.
   *
   * @throws InProgressException if the lock is still held after {@link LockOptions#timeout}
   * @throws LeaseLostException if the lock was lost before the block ended
   * @throws CancellationException if the client is closed during the wait
   */
  public <X extends Throwable> void lock(Name name, LockOptions options, HeldLock.Block<X> block)
      throws X {
    requireNonNull(block, "block");
    withLock(
        name,
        options,
        lock -> {
          block.run(lock);
          return null;
        });
  }

  /** A mutex, with the default options. */
  public <X extends Throwable> void lock(Name name, HeldLock.Block<X> block) throws X {
    lock(name, LockOptions.defaults(), block);
  }

  /**
   * Waits for a lock, runs a block under it on the calling thread, and returns the block's result.
   * See {@link #lock(Name, LockOptions, HeldLock.Block)} for a lost lock and the exceptions.
   */
  public <T, X extends Throwable> T withLock(
      Name name, LockOptions options, HeldLock.Call<T, X> block) throws X {
    requireNonNull(block, "block");
    CallTracker tracker = cluster.track("lock", requireNonNull(name, "name").scope());
    HeldLock.Call<T, X> tracked = lock -> tracker.action(lock.lease(), () -> block.run(lock));
    return tracker.call(
        () -> {
          Futures.checkInterrupt();
          return new LockCall(cluster, name, options).run(tracked);
        });
  }

  /**
   * The current holder of a lock, or none, and then each change. The stream is endless and
   * sequential, and blocks until the next change. It may skip a short-lived holder. It throws if
   * the cluster is unreachable for the client's timeout.
   */
  public Stream<Optional<LockHolder>> holders(Name name) {
    return new HolderWatch(cluster, name).stream();
  }

  /** Acquires a record, and sends no heartbeats. All sends of the call carry the same attempt. */
  public AcquireOutcome acquire(Name name, Options options) {
    return acquiring(Target.one(name), options, cluster.commands::acquireOne);
  }

  /** Acquires a record, or tells that it is in progress or complete. No heartbeats are sent. */
  public AcquireOutcome acquire(Name name) {
    return acquire(name, Options.defaults());
  }

  /** Completes a record with the result of its action. {@code payload} may be null. */
  public Completed complete(Name name, long token, Payload payload, Options options) {
    return write(
        options,
        limits -> cluster.commands.complete(Target.one(name), token, payload, options, limits));
  }

  /**
   * Completes the record that {@code token} holds with its action's result. {@code payload} may be
   * null.
   */
  public Completed complete(Name name, long token, Payload payload) {
    return complete(name, token, payload, Options.defaults());
  }

  /** Extends a lease to at least {@code lease} from now. This is the heartbeat. */
  public Extended extend(Name name, long token, Duration lease, Options options) {
    return write(
        options,
        limits ->
            cluster
                .commands
                .extend(Target.one(name), token, lease, options, limits)
                .thenApply(Commands.Timed::answer));
  }

  /** Extends the lease that {@code token} holds to at least {@code lease} from now. */
  public Extended extend(Name name, long token, Duration lease) {
    return extend(name, token, lease, Options.defaults());
  }

  /** Deletes a record in progress. The next caller runs the action as the first. */
  public void release(Name name, long token, Options options) {
    write(
        options,
        limits -> cluster.commands.end(Ending.RELEASE, Target.one(name), token, options, limits));
  }

  /**
   * Deletes the record that {@code token} holds, so that the next caller runs the action as the
   * first.
   */
  public void release(Name name, long token) {
    release(name, token, Options.defaults());
  }

  /**
   * Ends a lease at once, and leaves the record: the next holder sees {@link Lease#mayHaveRun()}.
   */
  public void abandon(Name name, long token, Options options) {
    write(
        options,
        limits -> cluster.commands.end(Ending.ABANDON, Target.one(name), token, options, limits));
  }

  /**
   * Ends the lease that {@code token} holds, and leaves the record, so that the next holder sees
   * {@code mayHaveRun}.
   */
  public void abandon(Name name, long token) {
    abandon(name, token, Options.defaults());
  }

  /** Reads a record. */
  public Optional<StoredRecord> get(Name name, Options options) {
    return read(options, limits -> cluster.commands.get(name, options, limits));
  }

  /** Reads a record. The result is empty if the record does not exist. */
  public Optional<StoredRecord> get(Name name) {
    return get(name, Options.defaults());
  }

  /** Acquires up to 16 records with one token, or none. It never waits, and sends no heartbeats. */
  public AcquireAllOutcome acquireAll(List<Name> names, Options options) {
    return acquiring(Target.all(names), options, cluster.commands::acquireAll);
  }

  /**
   * Acquires up to 16 records with one token, or none. The call never waits, and sends no
   * heartbeats.
   */
  public AcquireAllOutcome acquireAll(List<Name> names) {
    return acquireAll(names, Options.defaults());
  }

  /** Completes several records with one result. */
  public Completed completeAll(List<Name> names, long token, Payload payload, Options options) {
    return write(
        options,
        limits -> cluster.commands.complete(Target.all(names), token, payload, options, limits));
  }

  /** Completes all records that {@code token} holds with one result. */
  public Completed completeAll(List<Name> names, long token, Payload payload) {
    return completeAll(names, token, payload, Options.defaults());
  }

  /** Extends the leases of several records. */
  public Extended extendAll(List<Name> names, long token, Duration lease, Options options) {
    return write(
        options,
        limits ->
            cluster
                .commands
                .extend(Target.all(names), token, lease, options, limits)
                .thenApply(Commands.Timed::answer));
  }

  /**
   * Extends the leases of all records that {@code token} holds to at least {@code lease} from now.
   */
  public Extended extendAll(List<Name> names, long token, Duration lease) {
    return extendAll(names, token, lease, Options.defaults());
  }

  /** Releases several records. */
  public void releaseAll(List<Name> names, long token, Options options) {
    write(
        options,
        limits -> cluster.commands.end(Ending.RELEASE, Target.all(names), token, options, limits));
  }

  /**
   * Deletes all records that {@code token} holds, so that the next caller runs their action as the
   * first.
   */
  public void releaseAll(List<Name> names, long token) {
    releaseAll(names, token, Options.defaults());
  }

  /** Abandons several records. */
  public void abandonAll(List<Name> names, long token, Options options) {
    write(
        options,
        limits -> cluster.commands.end(Ending.ABANDON, Target.all(names), token, options, limits));
  }

  /**
   * Ends the leases of all records that {@code token} holds, and leaves the records, so that the
   * next holder sees {@code mayHaveRun}.
   */
  public void abandonAll(List<Name> names, long token) {
    abandonAll(names, token, Options.defaults());
  }

  /** Waits until a record is complete or absent, or its lease has expired. */
  public Waited await(Name name, Duration atMost) {
    return call(
        false,
        Options.defaults().waitUpTo(atMost),
        true,
        limits -> cluster.commands.await(name, limits));
  }

  /** Asks all endpoints whether they are ready. An outage is an answer, and no exception. */
  public Health health() {
    return Futures.await(cluster.wire.health(), false, () -> {});
  }

  /**
   * Waits until each result that is still being recorded is, or is given up. Calls that wait for a
   * lock are cancelled. The blocks of held locks get up to the client's timeout to end, and can
   * still use the client on their own threads. Withdrawals get the {@linkplain
   * TenureBuilder#closeTimeout close timeout}. After this, the client acquires nothing. A lease
   * that is still held can end as usual.
   */
  @Override
  public void close() {
    close(Duration.ofSeconds(Long.MAX_VALUE));
  }

  /**
   * Closes the client, and waits up to {@code atMost} for the results that are still being
   * recorded. The rest are given up, so their actions may run again. See {@link #close()}.
   */
  public void close(Duration atMost) {
    cluster.close(Time.nanos(Time.checked("atMost", atMost)));
  }

  private <T> T acquiring(
      Target target, Options options, BiFunction<Attempt, Limits, CompletableFuture<T>> command) {
    cluster.checkOpen();
    Futures.checkInterrupt();
    Attempt attempt = new Attempt(cluster, target, options);
    CompletableFuture<T> response = attempt.start(cluster.trace(), command);
    return Futures.await(response, true, () -> attempt.leave(response));
  }

  private <T> T write(Options options, Function<Limits, CompletableFuture<T>> command) {
    return call(true, options, false, command);
  }

  private <T> T read(Options options, Function<Limits, CompletableFuture<T>> command) {
    return call(false, options, false, command);
  }

  private <T> T call(
      boolean writes,
      Options options,
      boolean waits,
      Function<Limits, CompletableFuture<T>> command) {
    Futures.checkInterrupt();
    Cancellation cancellation = new Cancellation();
    String trace = cluster.trace();
    Limits limits =
        waits
            ? cluster.waiting(options, trace, cancellation)
            : cluster.limits(options, trace, cancellation);
    return Futures.await(command.apply(limits), writes, cancellation::cancel);
  }
}
