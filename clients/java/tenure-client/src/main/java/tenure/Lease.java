package tenure;

import static java.util.concurrent.CompletableFuture.failedFuture;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import javax.sql.DataSource;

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
  private final Holding holding;
  private final Cluster cluster;
  private final int slot;
  private final ResultEncoder encoder;
  private final LeaseEnd end;
  private final LeaseResult result;

  private Lease(Holding holding, int slot, EarlyResults.Origin origin, Runnable afterRelease) {
    this.holding = holding;
    cluster = holding.cluster;
    this.slot = slot;
    encoder = new ResultEncoder(cluster::warn, holding.name.scope(), holding.options.strictResults);
    end = new LeaseEnd(holding, afterRelease);
    result = new LeaseResult(this, holding, end, new EarlyReturn(holding, end, origin), encoder);
  }

  /** Starts the heartbeats of a grant whose acquire was sent at {@code sentAt}. */
  static Lease granted(
      Cluster cluster,
      Name name,
      Commands.Claimed claimed,
      long sentAt,
      Attempt attempt,
      String trace) {
    Acquired grant = (Acquired) claimed.outcome();
    var holding = new Holding(cluster, name, claimed.record(), grant, attempt.options, trace);
    holding.startHeartbeats(sentAt);
    return new Lease(holding, claimed.slot(), attempt.origin, attempt::released);
  }

  static Lease fallback(Cluster cluster, Name name, Options options) {
    return new Lease(new Holding(cluster, name, name, null, options, null), 0, null, () -> {});
  }

  /**
   * Whether the cluster was unavailable, so that the call runs {@linkplain ReceiptFallback on its
   * receipt alone}. Then {@link #token}, {@link #acquired}, {@code complete} and {@code release}
   * throw {@link UnavailableException}.
   */
  public boolean isFallback() {
    return holding.isFallback();
  }

  static UnavailableException noGrant() {
    return new UnavailableException(
        "the cluster is unavailable, so this call runs on its receipt alone and has no token");
  }

  public Name name() {
    return holding.name;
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
    return holding.grant;
  }

  /** The previous holder, if it neither completed nor released the record. */
  public Optional<TookOver> tookOver() {
    return isFallback() ? Optional.empty() : holding.grant.tookOver();
  }

  /**
   * Whether the action may have had its effect before. Then look first.
   *
   * <p>This is so after a takeover. It is also so if this attempt held the record already: the
   * caller has come back after a crash, or an answer was lost that may have named another holder.
   */
  public boolean mayHaveRun() {
    return isFallback() || holding.grant.mayHaveRun();
  }

  /** Whether the lease counts as lost. It does so before another caller can hold the record. */
  public boolean isLost() {
    return holding.isLost();
  }

  /** Throws a {@link LeaseLostException} if the lease is lost, completed, released or abandoned. */
  public void check() {
    holding.now().check(holding.token());
  }

  /**
   * Returns a stage that completes when the lease counts as lost, for example to interrupt the
   * action's thread.
   */
  public CompletionStage<LeaseLostException> lost() {
    return holding.loss();
  }

  /**
   * Marks the action as one that may have had its effect. If the lease ends without a result, it is
   * left to expire, and the next holder sees {@link #mayHaveRun}.
   */
  public void keep() {
    holding.apply(LeaseState.Step.KEEP);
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

  /**
   * Runs {@code body} in a SQL transaction that also stores its result as a {@linkplain Receipts
   * receipt}, or returns the result of an existing receipt. The result is stored as JSON, with the
   * default options.
   */
  public <T, X extends Throwable> T transaction(
      DataSource database, Class<T> type, TransactionBody<T, X> body) throws SQLException, X {
    return transaction(database, Codec.json(type), ReceiptOptions.defaults(), body);
  }

  /**
   * Runs {@code body} in a SQL transaction that also stores its result as a {@linkplain Receipts
   * receipt}, or returns the result of an existing receipt. The connection must be in auto-commit
   * mode, and stays open.
   */
  public <T, X extends Throwable> T transaction(
      Connection connection, Codec<T> codec, ReceiptOptions receipt, TransactionBody<T, X> body)
      throws SQLException, X {
    return receipts().transaction(connection, codec, receipt, body);
  }

  /**
   * Runs {@code body} in a SQL transaction that also stores its result as a {@linkplain Receipts
   * receipt}, or returns the result of an existing receipt. The connection must be in auto-commit
   * mode, and stays open. The result is stored as JSON, with the default options.
   */
  public <T, X extends Throwable> T transaction(
      Connection connection, Class<T> type, TransactionBody<T, X> body) throws SQLException, X {
    return transaction(connection, Codec.json(type), ReceiptOptions.defaults(), body);
  }

  /**
   * Runs {@code body} in a SQL transaction that also stores its result as a {@linkplain Receipts
   * receipt}, or returns the result of an existing receipt. The adapter's database library owns the
   * transaction, and the body receives its transaction object.
   */
  public <Tx, T, X extends Throwable> T transaction(
      ReceiptAdapter<Tx> database,
      Codec<T> codec,
      ReceiptOptions receipt,
      ReceiptAdapter.Body<Tx, T, X> body)
      throws SQLException, X {
    return receipts().transaction(database, codec, receipt, body);
  }

  /**
   * Runs {@code body} in a SQL transaction that also stores its result as a {@linkplain Receipts
   * receipt}, or returns the result of an existing receipt. The adapter's database library owns the
   * transaction, and the body receives its transaction object. The result is stored as JSON, with
   * the default options.
   */
  public <Tx, T, X extends Throwable> T transaction(
      ReceiptAdapter<Tx> database, Class<T> type, ReceiptAdapter.Body<Tx, T, X> body)
      throws SQLException, X {
    return transaction(database, Codec.json(type), ReceiptOptions.defaults(), body);
  }

  private ReceiptOwner receipts() {
    return new ReceiptOwner(holding.name, holding.options.fingerprint, holding.steps, encoder);
  }

  /**
   * The error of a {@code transaction} that forbids completing the record, even if it was caught.
   */
  public Optional<RuntimeException> receiptFailure() {
    return holding.steps.failure();
  }

  /**
   * Completes the record. {@code payload} may be null.
   *
   * <p>If the cluster does not confirm the result in time, this method throws, and the client keeps
   * retrying in the background. If it throws because the payload is too large or invalid, call it
   * again with another payload. If you end the lease instead, the record is completed without a
   * result, and duplicates get {@link NoResultException}.
   */
  public Completed complete(Payload payload) {
    return await(result.completeWith(payload, Options.defaults()));
  }

  /**
   * Completes the record with a result, which may be null, and keeps the record for {@code ttl}
   * from now.
   */
  public Completed complete(Payload payload, Duration ttl) {
    return await(result.completeWith(payload, Options.defaults().ttl(ttl)));
  }

  /**
   * Completes the record with a result, which may be null. Cancelling the future does not stop the
   * recording.
   */
  public CompletableFuture<Completed> completeAsync(Payload payload) {
    return cluster.handOut(result.completeWith(payload, Options.defaults()));
  }

  /**
   * Completes the record with a result, which may be null, and keeps the record for {@code ttl}
   * from now. Cancelling the future does not stop the recording.
   */
  public CompletableFuture<Completed> completeAsync(Payload payload, Duration ttl) {
    return cluster.handOut(result.completeWith(payload, Options.defaults().ttl(ttl)));
  }

  /**
   * Completes the record for a middleware, and {@linkplain Options#returnEarly returns early} if
   * the lease's options allow it. If the cluster then refuses the payload's size, {@code
   * ifTooLarge} is stored.
   *
   * @return whether it has returned early, which ends the lease
   */
  public boolean completeEarly(Payload payload, Payload ifTooLarge) {
    return await(result.completeEarly(payload, ifTooLarge));
  }

  /**
   * Encodes a result, completes the record with it or with a mark that says why it was not kept,
   * and ends the lease. Under a {@link ReceiptFallback}, the receipt has the result, so a failure
   * to complete the record is no error.
   *
   * @throws NotRecordedException if duplicates will not get this value, or not yet
   * @throws InvalidArgumentException if a future, a stream or a publisher is to be stored as JSON
   */
  public <T> void record(Codec<T> codec, T value) {
    awaitRecorded(result.saveOrKeepReceipt(codec, value), value);
  }

  /**
   * Encodes a result, completes the record with it, and ends the lease. Cancelling the future does
   * not stop the recording.
   */
  public <T> CompletableFuture<Void> recordAsync(Codec<T> codec, T value) {
    return cluster.handOut(result.saveOrKeepReceipt(codec, value).thenApply(payload -> null));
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

  /** Deletes the record, whatever has happened. The next caller runs the action as the first. */
  public CompletableFuture<Void> releaseAsync() {
    return cluster.handOut(delete());
  }

  /**
   * Ends a lease that was neither completed nor released, with the {@link Ending} that is right for
   * this cause. Only the first end counts. In an outage it is retried in the background. An
   * interrupt does not cut it short.
   */
  public void end(Cause cause) {
    holding.bounded(finish(cause)).exceptionally(timeout -> null).join();
  }

  /**
   * Ends a lease that was neither completed nor released, with the {@link Ending} that is right for
   * this error of the action. Call this method on the action's thread, whose interrupt status
   * counts.
   */
  public void end(Throwable error) {
    end(Cause.of(error, Thread.currentThread().isInterrupted()));
  }

  /**
   * Ends a lease that was neither completed nor released, with the {@link Ending} that is right for
   * this cause. Only the first end counts.
   */
  public CompletableFuture<Void> endAsync(Cause cause) {
    return cluster.handOut(finish(cause));
  }

  /**
   * Ends a lease that was neither completed nor released, as after an error of the action, or as
   * after an interrupt if the thread is interrupted.
   */
  @Override
  public void close() {
    end(Thread.currentThread().isInterrupted() ? Cause.CUT_OFF : Cause.FAILED);
  }

  /**
   * Returns a future that completes when the lease has ended, and no result is being recorded in
   * the background.
   */
  public CompletableFuture<Void> settled() {
    // Not on the program's executor: the filter admits requests by this.
    return holding.settled.thenRunAsync(() -> {}, cluster.pool);
  }

  @Override
  public String toString() {
    return "Lease[scope="
        + name().scope()
        + (isFallback() ? ", fallback" : ", token=" + token())
        + "]";
  }

  CompletableFuture<Void> whenSettled() {
    return holding.settled;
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
    return end.lossAtEnd();
  }

  /** {@code thread} runs the action, or is null for one that returns a future. */
  Watchdog watch(Thread thread) {
    return new Watchdog(holding, thread);
  }

  /** Whether the record is known to be complete with this token. */
  boolean isCompleted() {
    return holding.state().isCompleted();
  }

  /** Whether the record is complete with a result that duplicates can read. */
  boolean hasStoredResult() {
    return isCompleted() && !end.isResultAMark();
  }

  private <T> T await(CompletableFuture<T> call) {
    return Futures.await(call, true, cluster.pending::outlastCalls);
  }

  void awaitRecorded(CompletableFuture<Payload> saved, Object value) {
    try {
      await(saved);
    } catch (CallInterruptedException interrupt) {
      throw new NotRecordedException(interrupt.getMessage(), value, holding.token(), interrupt);
    }
  }

  /**
   * Records an action's result, and ends the lease. Gives the stored payload.
   *
   * @param mayShrink whether the caller gets time to replace a result that is too large
   */
  <T> CompletableFuture<Payload> save(Codec<T> codec, T value, boolean mayShrink) {
    return result.save(codec, value, mayShrink);
  }

  /** Records the mark of a value that has no payload. The future always fails. */
  CompletableFuture<Payload> saveMark(Object value, Throwable why) {
    return result.saveMark(value, why);
  }

  /** Ends the lease. The future never fails. */
  CompletableFuture<Void> finish(Cause cause) {
    return end.finish(cause);
  }

  EarlyResults.Inner inner() {
    return holding.inner;
  }

  /**
   * An asynchronous action has no thread, so any call during it may have been its own. The wait is
   * shorter than the timeout, so that an unrelated result cannot fail this call.
   */
  void encloseCallsSince(long time) {
    holding.inner.add(cluster.early.awaitCallsSince(time, holding.timeout() / 2));
  }

  private CompletableFuture<Void> delete() {
    return isFallback() ? failedFuture(noGrant()) : end.release();
  }
}
