package tenure;

import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.function.Consumer;
import java.util.function.Supplier;
import javax.sql.DataSource;
import tenure.internal.Cancellation;
import tenure.internal.Limits;
import tenure.internal.Threads;
import tenure.internal.Time;
import tenure.internal.sql.TransactionProvider;

/**
 * A record that this process holds. Heartbeats keep it until it ends. Any thread may use or end it.
 *
 * <pre>{@code
 * try (Lease lease = tenure.lease(Name.of("import", "customers"))) {
 *   importCustomers(lease.token());
 *   lease.release();
 * }
 * }</pre>
 *
 * <p>{@link #close()} does not learn whether the block threw. So without a complete or a release,
 * it ends the lease as after an error.
 */
public final class Lease implements Leased, AutoCloseable {
  final EarlyResults.Inner inner = new EarlyResults.Inner();

  private final Cluster cluster;
  private final Name name;
  private final Name record;
  private final int slot;

  /** Null for a fallback. */
  private final Acquired acquired;

  /** Null unless the call may return early. */
  private final EarlyResults.Origin origin;

  private final Options options;
  private final Runnable afterRelease;
  private final String trace;
  private final Heartbeats beats;
  private final ResultEncoder encoder;
  private final ReceiptSteps steps = new ReceiptSteps();
  private final CompletableFuture<Void> settled = new CompletableFuture<>();

  /** Not {@code this}, which a program may hold for as long as it likes. */
  private final Object lock = new Object();

  /** Why the lease was lost, as far as its end could tell. */
  private volatile LeaseLostException lossAtEnd;

  private boolean isKept;
  private Recording recording;

  /** Replaces the usual mark after an early return. It may be null. */
  private volatile Payload markIfTooLarge;

  /** Done when the first end has sent what it must. Null before it. */
  private CompletableFuture<Void> ended;

  Lease(
      Cluster cluster,
      Name name,
      Commands.Claimed claimed,
      long sentAt,
      Attempt attempt,
      String trace) {
    this.cluster = cluster;
    this.name = name;
    acquired = (Acquired) claimed.outcome();
    record = claimed.record();
    slot = claimed.slot();
    options = attempt.options;
    origin = attempt.origin;
    afterRelease = attempt::released;
    this.trace = trace;
    encoder = new ResultEncoder(cluster::warn, name.scope(), options.strictResults);
    beats = new Heartbeats(cluster, record, acquired.token(), options.lease, sentAt);
  }

  /** A fallback. */
  Lease(Cluster cluster, Name name, Options options) {
    this.cluster = cluster;
    this.name = name;
    acquired = null;
    origin = null;
    record = name;
    slot = 0;
    this.options = options;
    afterRelease = () -> {};
    trace = null;
    encoder = new ResultEncoder(cluster::warn, name.scope(), options.strictResults);
    beats = new Heartbeats(cluster, name);
  }

  /**
   * Whether the cluster was unavailable, so that the call runs {@linkplain ReceiptFallback on its
   * receipt alone}. Then {@link #token}, {@link #acquired}, {@code complete} and {@code release}
   * throw {@link UnavailableException}.
   */
  public boolean isFallback() {
    return acquired == null;
  }

  private static UnavailableException noGrant() {
    return new UnavailableException(
        "the cluster is unavailable, so this call runs on its receipt alone and has no token");
  }

  public Name name() {
    return name;
  }

  /** The fencing token. Pass it to a sink that refuses a token smaller than one it has seen. */
  public long token() {
    return acquired().token();
  }

  /** The answer that granted the lease. */
  public Acquired acquired() {
    if (isFallback()) {
      throw noGrant();
    }
    return acquired;
  }

  /** The previous holder, if it neither completed nor released the record. */
  public Optional<TookOver> tookOver() {
    return isFallback() ? Optional.empty() : acquired.tookOver();
  }

  /**
   * Whether the action may have had its effect before. Then look first.
   *
   * <p>This is so after a takeover. It is also so if this attempt held the record already: the
   * caller has come back after a crash, or an answer was lost that may have named another holder.
   */
  public boolean mayHaveRun() {
    return isFallback() || acquired.mayHaveRun();
  }

  /** Whether the lease counts as lost. It does so before another caller can hold the record. */
  public boolean isLost() {
    return beats.isLost();
  }

  /** Throws a {@link LeaseLostException} if the lease is lost, completed, released or abandoned. */
  public void check() {
    beats.check();
  }

  /** Is completed when the lease counts as lost, for example to interrupt the action's thread. */
  public CompletionStage<LeaseLostException> lost() {
    return beats.loss();
  }

  /** Says "perhaps": if the lease ends without a result, nothing is sent, and it runs out. */
  public void keep() {
    synchronized (lock) {
      isKept = true;
    }
  }

  /**
   * Runs {@code body} in a SQL transaction that also stores its result, as a {@linkplain Receipts
   * receipt}. If the key has a receipt, this returns its result and does not run the body. Any
   * exception of the body rolls back. The record is completed as usual, when the action returns.
   *
   * <p>With the Spring Boot starter, this joins the thread's transaction on {@code database}. The
   * record is then completed only after that has committed.
   *
   * @throws FingerprintMismatchException if the receipt belongs to another request
   * @throws InProgressException if another holder's transaction is still open after the wait
   * @throws ReceiptException if the table is missing, or the result cannot be stored
   */
  public <T, X extends Throwable> T transaction(
      DataSource database, Codec<T> codec, ReceiptOptions receipt, TransactionBody<T, X> body)
      throws SQLException, X {
    return receipts().transaction(database, codec, receipt, body);
  }

  /** The same, with a JSON result and the default options. */
  public <T, X extends Throwable> T transaction(
      DataSource database, Class<T> type, TransactionBody<T, X> body) throws SQLException, X {
    return transaction(database, Codec.json(type), ReceiptOptions.defaults(), body);
  }

  /** The same on a connection, which must be in auto-commit mode and stays open. */
  public <T, X extends Throwable> T transaction(
      Connection connection, Codec<T> codec, ReceiptOptions receipt, TransactionBody<T, X> body)
      throws SQLException, X {
    return receipts().transaction(connection, codec, receipt, body);
  }

  /** The same, with a JSON result and the default options. */
  public <T, X extends Throwable> T transaction(
      Connection connection, Class<T> type, TransactionBody<T, X> body) throws SQLException, X {
    return transaction(connection, Codec.json(type), ReceiptOptions.defaults(), body);
  }

  /** The same in a transaction of your own database library, whose object the body receives. */
  public <Tx, T, X extends Throwable> T transaction(
      ReceiptAdapter<Tx> database,
      Codec<T> codec,
      ReceiptOptions receipt,
      ReceiptAdapter.Body<Tx, T, X> body)
      throws SQLException, X {
    return receipts().transaction(database, codec, receipt, body);
  }

  /** The same, with a JSON result and the default options. */
  public <Tx, T, X extends Throwable> T transaction(
      ReceiptAdapter<Tx> database, Class<T> type, ReceiptAdapter.Body<Tx, T, X> body)
      throws SQLException, X {
    return transaction(database, Codec.json(type), ReceiptOptions.defaults(), body);
  }

  private ReceiptOwner receipts() {
    return new ReceiptOwner(name, options.fingerprint, steps, encoder);
  }

  /**
   * The error of a {@code transaction} that forbids completing the record, even if it was caught.
   */
  public Optional<RuntimeException> receiptFailure() {
    return steps.failure();
  }

  /**
   * Completes the record. {@code payload} may be null.
   *
   * <p>If the cluster does not take it in time, this throws, and the client goes on trying. If the
   * payload is too large or not valid, complete with another one. Else the end of the lease writes
   * the mark of a result that was not kept.
   */
  public Completed complete(Payload payload) {
    return await(completeWith(payload, Options.defaults()));
  }

  /** As {@link #complete(Payload)}, and keeps the record for {@code ttl} from now. */
  public Completed complete(Payload payload, Duration ttl) {
    return await(completeWith(payload, Options.defaults().ttl(ttl)));
  }

  /** As {@link #complete(Payload)}. Cancelling the future does not stop the recording. */
  public CompletableFuture<Completed> completeAsync(Payload payload) {
    return cluster.handOut(completeWith(payload, Options.defaults()));
  }

  /** As {@link #complete(Payload, Duration)}. */
  public CompletableFuture<Completed> completeAsync(Payload payload, Duration ttl) {
    return cluster.handOut(completeWith(payload, Options.defaults().ttl(ttl)));
  }

  /**
   * For middleware: as {@link #complete(Payload)}, but {@linkplain Options#returnEarly returns
   * early} if the lease's options allow it. If the cluster then refuses the payload's size, {@code
   * ifTooLarge} is stored.
   *
   * @return whether it has returned early, which ends the lease
   */
  public boolean completeEarly(Payload payload, Payload ifTooLarge) {
    return await(
        completeWith(
            payload,
            Options.defaults(),
            () -> {
              Recording next = prepare(payload, Options.defaults());
              return sendEarly(next, payload, ifTooLarge)
                  .thenCompose(
                      isEarly ->
                          isEarly ? completedFuture(true) : next.first.thenApply(done -> false));
            }));
  }

  /**
   * Does what {@code once} does with a result: encodes it, completes the record with it or with a
   * mark, and ends the lease. Under a {@link ReceiptFallback}, the receipt has the result, so a
   * failure to complete the record is no error.
   *
   * @throws NotRecordedException if duplicates will not get this value, or not yet
   * @throws InvalidArgumentException if a future, a stream or a publisher is to be stored as JSON
   */
  public <T> void record(Codec<T> codec, T value) {
    awaitRecorded(saveOrKeepReceipt(codec, value), value);
  }

  /** As {@link #record}. Cancelling the future does not stop the recording. */
  public <T> CompletableFuture<Void> recordAsync(Codec<T> codec, T value) {
    return cluster.handOut(saveOrKeepReceipt(codec, value).thenApply(payload -> null));
  }

  private <T> CompletableFuture<Payload> saveOrKeepReceipt(Codec<T> codec, T value) {
    if (!options.hasFallback) {
      return save(codec, value, false);
    }
    steps.close();
    return unlessBlocked(
        () ->
            isFallback()
                ? finish(Cause.LEFT).thenApply(ended -> null)
                : cluster.fallback.bounded(save(codec, value, false)).exceptionally(error -> null));
  }

  /**
   * The payload that {@link #record} would store, for a wrapper that completes the record later. It
   * is a mark if the result would replay with different data. This throws what the codec throws.
   */
  public <T> Payload encode(Codec<T> codec, T value) {
    return encoder.forRecord(codec, value);
  }

  /** Deletes the record, whatever has happened. The next caller runs the action as the first. */
  public void release() {
    await(delete());
  }

  /** As {@link #release()}. */
  public CompletableFuture<Void> releaseAsync() {
    return cluster.handOut(delete());
  }

  /**
   * Ends a lease that was neither completed nor released, with the {@link Ending} that is right for
   * this cause. Only the first end counts. In an outage it is retried in the background. An
   * interrupt does not cut it short.
   */
  public void end(Cause cause) {
    bounded(finish(cause)).exceptionally(timeout -> null).join();
  }

  /** As {@link #end(Cause)}, after this error of the action, on the action's thread. */
  public void end(Throwable error) {
    end(Cause.of(error, Thread.currentThread().isInterrupted()));
  }

  /** As {@link #end(Cause)}. */
  public CompletableFuture<Void> endAsync(Cause cause) {
    return cluster.handOut(finish(cause));
  }

  /** As {@link #end(Cause)} after an error, or after an interrupt if the thread has one. */
  @Override
  public void close() {
    end(Thread.currentThread().isInterrupted() ? Cause.CUT_OFF : Cause.FAILED);
  }

  /** Is completed when the lease has ended, and no recording goes on behind a call. */
  public CompletableFuture<Void> settled() {
    // Not on the program's executor: the filter admits requests by this.
    return settled.thenRunAsync(() -> {}, cluster.pool);
  }

  @Override
  public String toString() {
    return "Lease[scope="
        + name.scope()
        + (isFallback() ? ", fallback" : ", token=" + token())
        + "]";
  }

  CompletableFuture<Void> whenSettled() {
    return settled;
  }

  /** The outage that this fallback runs in, if it also concerns the other client's cluster. */
  Optional<Outage> outageOf(Cluster other) {
    return isFallback() && cluster.wire.hasEndpointsOf(other.wire)
        ? Optional.of(cluster.fallback.outage)
        : Optional.empty();
  }

  int slot() {
    return slot;
  }

  /** Null unless the lease has ended without a result, and was lost by then. */
  LeaseLostException lossAtEnd() {
    return lossAtEnd;
  }

  /** {@code thread} runs the action, or is null for one that returns a future. */
  Watchdog watch(Thread thread) {
    return new Watchdog(cluster, beats, options, thread);
  }

  /** Whether the record is known to be complete with this token. */
  boolean isCompleted() {
    return beats.isCompleted();
  }

  private <T> T await(CompletableFuture<T> call) {
    return Futures.await(call, true, cluster.pending::outlastCalls);
  }

  void awaitRecorded(CompletableFuture<Payload> saved, Object value) {
    try {
      await(saved);
    } catch (CallInterruptedException interrupt) {
      throw new NotRecordedException(
          interrupt.getMessage(), value, isFallback() ? 0 : token(), interrupt);
    }
  }

  private CompletableFuture<Completed> completeWith(Payload payload, Options ofComplete) {
    return completeWith(payload, ofComplete, () -> store(payload, ofComplete).first);
  }

  private <T> CompletableFuture<T> completeWith(
      Payload payload, Options ofComplete, Supplier<CompletableFuture<T>> store) {
    if (isFallback()) {
      return failedFuture(noGrant());
    }
    if (deferUntilCommit(payload, ofComplete)) {
      String why =
          "the caller's transaction is still open; Lease.record returns normally in this case";
      return failedFuture(new NotRecordedException(why, payload, token(), null));
    }
    return unlessBlocked(() -> bounded(store.get()));
  }

  private <T> CompletableFuture<T> bounded(CompletableFuture<T> call) {
    return options.hasFallback ? cluster.fallback.bounded(call) : call;
  }

  /** False if no receipt is pending in a caller's transaction. */
  private boolean deferUntilCommit(Payload payload, Options ofComplete) {
    boolean isDeferred =
        steps.defer(
            () -> {
              try {
                completeWith(payload, ofComplete).join();
              } catch (CompletionException error) {
                Level level = steps.failure().isPresent() ? Level.DEBUG : Level.WARNING;
                Cluster.LOG.log(
                    level, name.scope() + " is not recorded: " + error.getCause().getMessage());
              }
              end(Cause.LEFT);
            });
    if (isDeferred) {
      cluster.pending.add(settled, () -> {}, beats::stop);
    }
    return isDeferred;
  }

  private <T> CompletableFuture<T> unlessBlocked(Supplier<CompletableFuture<T>> complete) {
    RuntimeException failure = steps.failure().orElse(null);
    return failure == null
        ? complete.get()
        : finish(Cause.CUT_OFF).thenCompose(ended -> failedFuture(failure));
  }

  private Recording store(Payload payload, Options ofComplete) {
    Recording next = prepare(payload, ofComplete);
    afterInner(() -> next.ready.complete(null), next.first::completeExceptionally);
    return next;
  }

  /**
   * Runs {@code task} once the action's pending results are recorded or given up. If that takes
   * longer than the timeout, {@code ifLate} lets the caller go first.
   */
  private void afterInner(Runnable task, Consumer<TenureException> ifLate) {
    CompletableFuture<Void> recorded = inner.done();
    if (recorded.isDone()) {
      task.run();
      return;
    }
    Runnable late =
        () ->
            ifLate.accept(
                new UnavailableException("the result of an inner call is not recorded yet"));
    // A caller that chose the attempt may resume this lease, so nothing may end it after the call.
    Threads.Timer timer =
        options.attempt == null
            ? cluster.wire.threads().after(cluster.timeout(options), late)
            : Threads.Timer.NONE;
    cluster.pending.add(recorded.thenRun(timer::cancel).thenRun(task));
  }

  private Recording prepare(Payload payload, Options ofComplete) {
    Recording next = new Recording(cluster, name, token(), beats, payload, ofComplete);
    Recording before;
    synchronized (lock) {
      isKept = true;
      before = recording;
      recording = next;
    }
    if (before != null) {
      before.stop();
    }
    if (options.hasFallback) {
      bounded(next.first)
          .whenComplete(
              (completed, error) -> {
                if (!next.sends.wasDenied()) {
                  cluster.fallback.notRecorded(name, Futures.unwrap(error));
                }
              });
    }
    next.start(cluster.timeout(options), trace, options.hasFallback);
    return next;
  }

  /**
   * Records an action's result, and ends the lease. Gives the stored payload.
   *
   * @param mayShrink whether the caller gets time to replace a result that is too large
   */
  <T> CompletableFuture<Payload> save(Codec<T> codec, T value, boolean mayShrink) {
    return save(codec, value, mayShrink, origin != null);
  }

  private <T> CompletableFuture<Payload> save(
      Codec<T> codec, T value, boolean mayShrink, boolean mayReturnEarly) {
    // A program's own codec may wait for such a value, or collect it.
    Cause unfinished = codec instanceof JsonCodec ? Results.unfinished(value) : null;
    if (unfinished != null) {
      return finish(unfinished).thenCompose(ended -> failedFuture(Results.notAResult()));
    }
    Payload payload;
    try {
      payload = encode(codec, value);
    } catch (Throwable error) {
      // Also after a stack overflow: the action has run.
      return saveMark(value, error);
    }
    joinIfAsked();
    if (deferUntilCommit(payload, Options.defaults())) {
      return completedFuture(payload);
    }
    return unlessBlocked(
        () -> {
          if (!mayReturnEarly) {
            return awaitSaved(store(payload, Options.defaults()), payload, value, mayShrink);
          }
          Recording next = prepare(payload, Options.defaults());
          return sendEarly(next, payload, null)
              .thenCompose(
                  isEarly ->
                      isEarly
                          ? completedFuture(payload)
                          : awaitSaved(next, payload, value, mayShrink));
        });
  }

  /**
   * Gives true if the call may return now. The lease has then ended, and the recording continues.
   */
  private CompletableFuture<Boolean> sendEarly(
      Recording next, Payload payload, Payload ifTooLarge) {
    CompletableFuture<Boolean> decision = new CompletableFuture<>();
    afterInner(
        () -> {
          boolean isEarly = !next.first.isDone() && admitEarly(payload);
          if (isEarly) {
            markIfTooLarge = ifTooLarge;
            cluster.pending.add(settled.thenRun(() -> concludeEarly(next.failure)));
            finish(Cause.LEFT);
          }
          next.ready.complete(null);
          decision.complete(isEarly);
        },
        late -> {
          next.first.completeExceptionally(late);
          decision.complete(false);
        });
    return decision;
  }

  private boolean admitEarly(Payload payload) {
    return origin != null
        && !acquired.manual()
        && !isLost()
        && !beats.isConcluded()
        && beats.left() >= Math.max(Time.nanos(options.lease) / 2, Time.SECOND)
        && Commands.canSend(payload)
        && cluster.willFlush()
        && cluster.early.admit(name, payload, origin);
  }

  private void concludeEarly(Throwable failure) {
    if (failure != null) {
      if (isLost()) {
        reportLoss(beats.reason(), true);
      }
      cluster.warnNotRecorded(
          name.scope(), failure + (isCompleted() ? "" : "; its action may run again"));
    }
    cluster.early.remove(name);
  }

  /**
   * An asynchronous action has no thread, so any call during it may have been its own. The wait is
   * shorter than the timeout, so that an unrelated result cannot fail this call.
   */
  void encloseCallsSince(long time) {
    inner.add(cluster.early.awaitCallsSince(time, cluster.timeout(options) / 2));
  }

  private void joinIfAsked() {
    if (Boolean.TRUE.equals(options.join)) {
      steps.joinTransaction();
    } else if (options.join == null
        && !steps.isUsed()
        && TransactionProvider.INSTALLED.isInRequest()) {
      cluster.warnings.log(
          "once completes its record before the request's transaction commits: set"
              + " Options.join(true) if its action writes through that transaction, and join(false)"
              + " otherwise");
    }
  }

  private CompletableFuture<Payload> awaitSaved(
      Recording sent, Payload payload, Object value, boolean mayShrink) {
    CompletableFuture<Payload> saved = new CompletableFuture<>();
    cluster.pending.add(saved);
    sent.first.whenComplete(
        (completed, error) -> {
          NotRecordedException failure = error == null ? null : notRecorded(value, error);
          if (mayShrink && failure instanceof ResultTooLargeException) {
            finishLater();
            saved.completeExceptionally(failure);
          } else {
            finish(Cause.LEFT).thenRun(() -> Futures.pass(saved, payload, failure));
          }
        });
    return saved;
  }

  /** As {@link #save}, for a value that has no payload. The future always fails. */
  CompletableFuture<Payload> saveMark(Object value, Throwable why) {
    return save(Codec.raw(), Payload.mark(why), false, false)
        .handle(
            (mark, error) -> {
              throw error == null
                  ? new ResultNotEncodableException(value, token(), why)
                  : steps
                      .failure()
                      .orElseGet(() -> notRecorded(value, Futures.unwrap(error).getCause()));
            });
  }

  private NotRecordedException notRecorded(Object value, Throwable error) {
    if (Futures.seen(error) instanceof PayloadTooLargeException large) {
      return new ResultTooLargeException(value, this, large);
    }
    return Recording.isUnfit(error)
        ? new ResultNotEncodableException(value, token(), error)
        : new NotRecordedException(error.getMessage(), value, token(), error);
  }

  private void finishLater() {
    Runnable now = () -> finish(Cause.LEFT);
    Threads.Timer timer = cluster.wire.threads().after(Time.nanos(options.lease), now);
    settled.thenRun(timer::cancel);
    cluster.pending.add(settled, now, now);
    cluster.pending.outlastCalls();
  }

  private CompletableFuture<Void> delete() {
    if (isFallback()) {
      return failedFuture(noGrant());
    }
    steps.close();
    Recording before;
    synchronized (lock) {
      before = recording;
      recording = null;
    }
    if (before != null) {
      before.stop();
    }
    CompletableFuture<Void> sent = new CompletableFuture<>();
    afterInner(
        () -> {
          beats.conclude("released");
          cluster.pending.add(
              send(Ending.RELEASE, cluster.timeout(options))
                  .whenComplete((done, error) -> Futures.pass(sent, done, error)));
        },
        sent::completeExceptionally);
    return sent;
  }

  /** Every wrapper ends its lease here. The future never fails. */
  CompletableFuture<Void> finish(Cause cause) {
    requireNonNull(cause, "cause");
    steps.close();
    if (steps.isDeferred()) {
      // The end of the caller's transaction will end the lease.
      return completedFuture(null);
    }
    CompletableFuture<Void> done = new CompletableFuture<>();
    if (isFallback()) {
      beats.conclude("released");
      settle(done);
      return done;
    }
    Recording open;
    Ending ending;
    boolean isOverrun = beats.isOnlyOverrun();
    synchronized (lock) {
      if (ended != null) {
        return ended;
      }
      ended = done;
      open = recording;
      ending =
          Ending.after(
              cause,
              acquired,
              isKept || (isLost() && !isOverrun),
              isOverrun,
              options,
              steps.isUsed());
    }
    if (isLost()) {
      reportLoss(beats.reason(), open != null);
    }
    if (open != null && !beats.isConcluded()) {
      cluster.pending.add(settled);
    }
    if (open != null) {
      finishRecording(open, done);
    } else {
      afterInner(() -> finishWithoutResult(ending, done), late -> done.complete(null));
    }
    return done;
  }

  private void finishWithoutResult(Ending ending, CompletableFuture<Void> done) {
    if (ending == Ending.KEEP || beats.isConcluded()) {
      settle(done);
      return;
    }
    String how = ending == Ending.RELEASE ? "released" : "abandoned";
    long timeout = Math.max(Time.MS, Math.min(beats.left(), cluster.timeout(options)));
    cluster.pending.addCleanup(settled, () -> {});
    beats.conclude(how);
    send(ending, timeout)
        .whenComplete(
            (sent, error) -> {
              if (Futures.unwrap(error) instanceof LeaseLostException refusal) {
                // A program may have completed the record itself, with the plain command.
                if (options.lock != null
                    || !refusal.currentToken().equals(OptionalLong.of(token()))) {
                  reportLoss(refusal, false);
                }
              } else if (error != null && !isExpected(Futures.seen(error))) {
                Cluster.LOG.log(
                    Level.WARNING,
                    name.scope()
                        + " is not "
                        + how
                        + " yet: "
                        + Futures.unwrap(error).getMessage());
              }
              if (ending == Ending.RELEASE) {
                afterRelease.run();
              }
              settle(done);
            });
  }

  private void reportLoss(LeaseLostException loss, boolean hasResult) {
    if (lossAtEnd != null) {
      return;
    }
    lossAtEnd = loss;
    cluster.tell(Event.Kind.LOST, name.scope(), 0);
    // A lock and a recording report the loss to their callers.
    if (options.lock == null && !hasResult) {
      Cluster.LOG.log(
          Level.WARNING,
          name.scope()
              + ": the lease with token "
              + token()
              + " was lost before its block ended, so another holder may have run at the same"
              + " time");
    }
  }

  /** The end does not wait for a recording that goes on, but for the first call of a mark. */
  private void finishRecording(Recording open, CompletableFuture<Void> done) {
    boolean goesOn = !open.over.isDone();
    open.over.thenAccept(
        mark -> {
          Recording latest;
          synchronized (lock) {
            latest = recording;
          }
          if (latest != open && latest != null) {
            finishRecording(latest, done);
          } else if (mark == null || latest == null) {
            settle(done);
          } else {
            boolean isReplaced =
                markIfTooLarge != null
                    && Futures.seen(open.failure) instanceof PayloadTooLargeException;
            Recording marking = store(isReplaced ? markIfTooLarge : mark, Options.defaults());
            marking.first.whenComplete((completed, error) -> done.complete(null));
            marking.over.thenRun(() -> settle(done));
          }
        });
    if (goesOn) {
      done.complete(null);
    }
  }

  private void settle(CompletableFuture<Void> done) {
    beats.stop();
    settled.complete(null);
    done.complete(null);
  }

  /** Gives the outcome of the first call. If that has no answer, the retries go on behind it. */
  private CompletableFuture<Void> send(Ending ending, long timeout) {
    return send(ending, timeout, new Cancellation())
        .whenComplete(
            (sent, error) -> {
              Throwable seen = Futures.seen(error);
              boolean isUnanswered =
                  seen instanceof UnavailableException || seen instanceof OutcomeUnknownException;
              // A caller that chose the attempt may resume this lease, and a late retry would end
              // it.
              if (isUnanswered && options.attempt == null) {
                retryInBackground(ending);
              }
            });
  }

  private void retryInBackground(Ending ending) {
    Cancellation retries = new Cancellation();
    cluster.pending.addCleanup(
        send(ending, Math.max(beats.left(), cluster.timeout), retries), retries::cancel);
    cluster.pending.outlastCalls();
  }

  private CompletableFuture<Void> send(Ending ending, long timeout, Cancellation cancellation) {
    Limits limits = new Limits(timeout, cluster.sendTimeout, 0, trace, cancellation);
    return cluster.commands.end(ending, Target.one(record), token(), Options.defaults(), limits);
  }

  /** The record is another's; or the cluster is too old for an abandon, so the lease is kept. */
  private static boolean isExpected(Throwable error) {
    return error instanceof TenureException refusal
        && Set.of("lease_lost", "not_found", "version_not_finalized").contains(refusal.code());
  }
}
