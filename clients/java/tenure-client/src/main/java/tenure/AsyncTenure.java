package tenure;

import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.completedFuture;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.BiFunction;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import tenure.internal.Cancellation;
import tenure.internal.Limits;

/**
 * The methods of {@link Tenure}, with futures. None of them blocks. Actions begin, and futures are
 * completed, on {@link TenureBuilder#executor the client's executor}.
 *
 * <p>Cancelling the future of a call, or ending it with {@code orTimeout}, keeps its action from
 * beginning. It does not stop an action that has begun: that holds its record until its stage ends,
 * and its result is recorded.
 */
public final class AsyncTenure {
  private final Cluster cluster;

  AsyncTenure(Cluster cluster) {
    this.cluster = cluster;
  }

  /**
   * Runs an action once for a name, and stores the value of its stage. Duplicates get that value,
   * or an {@link InProgressException} while the action runs. See {@link Tenure#once(Name, Codec,
   * Options, Action)}.
   */
  public <T> CompletableFuture<Outcome<T>> once(
      Name name,
      Codec<T> codec,
      Options options,
      Action<? extends CompletionStage<T>, Exception> action) {
    requireNonNull(codec, "codec");
    requireNonNull(action, "action");
    CallTracker tracker = cluster.track("once", requireNonNull(name, "name").scope());
    return tracker.callAsync(
        runOnce(
            name, codec, options, lease -> tracker.actionAsync(lease, () -> action.run(lease))));
  }

  private <T> CompletableFuture<Outcome<T>> runOnce(
      Name name,
      Codec<T> codec,
      Options options,
      Action<? extends CompletionStage<T>, Exception> action) {
    return claim(
        name,
        options,
        (leased, call) -> {
          if (leased instanceof Replay replay) {
            return completedFuture(new Outcome<>(replay.value(codec), true));
          }
          Lease lease = Claim.leaseOf(leased);
          return cluster.handOut(
              Perform.<T>async(lease, action, call)
                  .thenCompose(
                      value ->
                          lease
                              .save(codec, value, true)
                              .thenApply(payload -> new Outcome<>(value, false))));
        });
  }

  /**
   * Runs an action once for a name with the default options, and stores the value of its stage as
   * JSON. Duplicates get that value.
   */
  public <T> CompletableFuture<Outcome<T>> once(
      Name name, Class<T> type, Action<? extends CompletionStage<T>, Exception> action) {
    return once(name, Codec.json(type), Options.defaults(), action);
  }

  /**
   * Runs an action once for each new item, and gives an outcome for each item. Each action begins
   * when the stage of the previous action has ended. See {@link Tenure#onceMany}.
   */
  public <I, T> CompletableFuture<Outcomes<T>> onceMany(
      Items<I> items,
      Codec<T> codec,
      Options options,
      Action.ForItem<I, ? extends CompletionStage<T>> action) {
    requireNonNull(action, "action");
    return Futures.attempt(() -> new Many<>(cluster, items, codec, options).eachAsync(action));
  }

  /**
   * Runs one action, such as a bulk insert, for all items that are new, and returns an outcome for
   * each item. If the action throws, all its records are abandoned.
   */
  public <I, T> CompletableFuture<Outcomes<T>> onceTogether(
      Items<I> items,
      Codec<T> codec,
      Options options,
      Action.ForAll<I, ? extends CompletionStage<List<T>>> action) {
    requireNonNull(action, "action");
    return Futures.attempt(() -> new Many<>(cluster, items, codec, options).togetherAsync(action));
  }

  /**
   * Acquires a record and holds it with heartbeats, or gives the {@link Replay} or {@link
   * InProgress} that prevents that.
   */
  public CompletableFuture<Leased> tryLease(Name name, Options options) {
    return claim(name, options, (leased, call) -> offer(leased, call));
  }

  /**
   * Acquires a record, and holds it with heartbeats until the lease ends. The future fails with
   * {@link InProgressException} or {@link AlreadyCompleteException} if the record is taken.
   */
  public CompletableFuture<Lease> lease(Name name, Options options) {
    return claim(name, options, (leased, call) -> offer(Claim.leaseOf(leased), call));
  }

  /**
   * Holds a record until the action's stage ends. If the stage succeeds without a complete, the
   * record is released.
   */
  public <T> CompletableFuture<T> withLease(
      Name name, Options options, Action<? extends CompletionStage<T>, Exception> action) {
    requireNonNull(action, "action");
    return claim(
        name,
        options,
        (leased, call) -> {
          Lease lease = Claim.leaseOf(leased);
          return cluster.handOut(
              Perform.<T>async(lease, action, call)
                  .thenCompose(value -> lease.finish(Cause.LEFT).thenApply(ended -> value)));
        });
  }

  /**
   * Waits for a lock in FIFO order, and holds it until the block's stage ends. A lost lock does not
   * stop that stage, so react to {@link HeldLock#lost}.
   */
  public <T> CompletableFuture<T> lock(
      Name name,
      LockOptions options,
      HeldLock.Call<? extends CompletionStage<T>, Exception> block) {
    requireNonNull(block, "block");
    CallTracker tracker = cluster.track("lock", requireNonNull(name, "name").scope());
    HeldLock.Call<CompletionStage<T>, Exception> tracked =
        lock -> tracker.actionAsync(lock.lease(), () -> block.run(lock));
    return tracker.callAsync(new LockCall(cluster, name, options).runAsync(tracked));
  }

  /**
   * Tells the listener the current holder of a lock, or none, and then each change, one value at a
   * time. The future never succeeds: it fails if the cluster is unreachable. Cancel it to stop.
   */
  public CompletableFuture<Void> holders(Name name, Consumer<Optional<LockHolder>> listener) {
    return new HolderWatch(cluster, name).forEach(requireNonNull(listener, "listener"));
  }

  /** Acquires a record, or tells that it is in progress or complete. No heartbeats are sent. */
  public CompletableFuture<AcquireOutcome> acquire(Name name, Options options) {
    return acquiring(() -> Target.one(name), options, cluster.commands::acquireOne);
  }

  /**
   * Completes the record that {@code token} holds with its action's result. {@code payload} may be
   * null.
   */
  public CompletableFuture<Completed> complete(
      Name name, long token, Payload payload, Options options) {
    return send(
        options,
        limits -> cluster.commands.complete(Target.one(name), token, payload, options, limits));
  }

  /** Extends the lease that {@code token} holds to at least {@code lease} from now. */
  public CompletableFuture<Extended> extend(
      Name name, long token, Duration lease, Options options) {
    return send(
        options,
        limits ->
            cluster
                .commands
                .extend(Target.one(name), token, lease, options, limits)
                .thenApply(Commands.Timed::answer));
  }

  /**
   * Deletes the record that {@code token} holds, so that the next caller runs the action as the
   * first.
   */
  public CompletableFuture<Void> release(Name name, long token, Options options) {
    return send(
        options,
        limits -> cluster.commands.end(Ending.RELEASE, Target.one(name), token, options, limits));
  }

  /**
   * Ends the lease that {@code token} holds, and leaves the record, so that the next holder sees
   * {@code mayHaveRun}.
   */
  public CompletableFuture<Void> abandon(Name name, long token, Options options) {
    return send(
        options,
        limits -> cluster.commands.end(Ending.ABANDON, Target.one(name), token, options, limits));
  }

  /** Reads a record. The result is empty if the record does not exist. */
  public CompletableFuture<Optional<StoredRecord>> get(Name name, Options options) {
    return send(options, limits -> cluster.commands.get(name, options, limits));
  }

  /**
   * Acquires up to 16 records with one token, or none. The call never waits, and sends no
   * heartbeats.
   */
  public CompletableFuture<AcquireAllOutcome> acquireAll(List<Name> names, Options options) {
    return acquiring(() -> Target.all(names), options, cluster.commands::acquireAll);
  }

  /** Completes all records that {@code token} holds with one result. */
  public CompletableFuture<Completed> completeAll(
      List<Name> names, long token, Payload payload, Options options) {
    return send(
        options,
        limits -> cluster.commands.complete(Target.all(names), token, payload, options, limits));
  }

  /**
   * Extends the leases of all records that {@code token} holds to at least {@code lease} from now.
   */
  public CompletableFuture<Extended> extendAll(
      List<Name> names, long token, Duration lease, Options options) {
    return send(
        options,
        limits ->
            cluster
                .commands
                .extend(Target.all(names), token, lease, options, limits)
                .thenApply(Commands.Timed::answer));
  }

  /**
   * Deletes all records that {@code token} holds, so that the next caller runs their action as the
   * first.
   */
  public CompletableFuture<Void> releaseAll(List<Name> names, long token, Options options) {
    return send(
        options,
        limits -> cluster.commands.end(Ending.RELEASE, Target.all(names), token, options, limits));
  }

  /**
   * Ends the leases of all records that {@code token} holds, and leaves the records, so that the
   * next holder sees {@code mayHaveRun}.
   */
  public CompletableFuture<Void> abandonAll(List<Name> names, long token, Options options) {
    return send(
        options,
        limits -> cluster.commands.end(Ending.ABANDON, Target.all(names), token, options, limits));
  }

  /**
   * Waits until a record is complete or absent, or its lease has expired, but no longer than {@code
   * atMost}.
   */
  public CompletableFuture<Waited> await(Name name, Duration atMost) {
    return send(
        cluster.waiting(Options.defaults().waitUpTo(atMost), cluster.trace(), new Cancellation()),
        limits -> cluster.commands.await(name, limits));
  }

  /** Asks all endpoints whether they are ready. An outage does not fail the future. */
  public CompletableFuture<Health> health() {
    return cluster.handOut(cluster.wire.health());
  }

  /**
   * Acquires a record. Then {@code use} gets the answer and the caller's future, on the executor.
   */
  private <T> CompletableFuture<T> claim(
      Name name,
      Options options,
      BiFunction<Leased, CompletableFuture<T>, CompletableFuture<T>> use) {
    Claim claim = new Claim(cluster, name, options, cluster.trace());
    return cluster.deliver(claim.answer, claim::leave, use);
  }

  /** Gives the caller its answer. If it has just left, nobody else would end the lease. */
  private static <T extends Leased> CompletableFuture<T> offer(
      T leased, CompletableFuture<T> call) {
    if (!call.complete(leased) && leased instanceof Lease lease) {
      lease.finish(Cause.NOT_BEGUN);
    }
    return call;
  }

  private <T> CompletableFuture<T> acquiring(
      Supplier<Target> target,
      Options options,
      BiFunction<Attempt, Limits, CompletableFuture<T>> command) {
    return Futures.attempt(
        () -> {
          cluster.checkOpen();
          Attempt attempt = new Attempt(cluster, target.get(), options);
          CompletableFuture<T> response = attempt.start(cluster.trace(), command);
          return cluster.<T, T>deliver(
              response,
              () -> attempt.leave(response),
              (outcome, call) -> {
                if (!call.complete(outcome)) {
                  attempt.leave(response);
                }
                return call;
              });
        });
  }

  private <T> CompletableFuture<T> send(
      Options options, Function<Limits, CompletableFuture<T>> command) {
    return send(cluster.limits(options, cluster.trace(), new Cancellation()), command);
  }

  private <T> CompletableFuture<T> send(
      Limits limits, Function<Limits, CompletableFuture<T>> command) {
    CompletableFuture<T> call = cluster.handOut(command.apply(limits));
    call.whenComplete((value, error) -> limits.cancellation().cancel());
    return call;
  }
}
