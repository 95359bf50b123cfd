package tenure;

import static java.util.concurrent.CompletableFuture.failedFuture;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import javax.sql.DataSource;
import tenure.internal.Text;

/**
 * This process's exclusive, time-limited right to run the action of one key. The client renews the
 * lease in the background until you complete, release or close it. Any thread may use it.
 *
 * <pre>{@code
 * try (Lease lease = tenure.lease(Name.of("import", "customers"))) {
 *   importCustomers(lease.token());
 *   lease.release();
 * }
 * }</pre>
 *
 * <p>{@link #close()} cannot tell whether the block threw. So closing a lease that is neither
 * completed nor released counts as a failure of the action.
 *
 * <p>{@code once} and the servlet filter store the result and end their leases for you.
 */
public final class Lease implements Leased, AutoCloseable {
  private final Holding holding;
  private final Cluster cluster;
  private final int slot;
  private final ResultEncoder encoder;
  private final LeaseEnd end;
  private final LeaseResult result;

  /** A fallback has no attempt. */
  private Lease(Holding holding, int slot, Attempt attempt) {
    this.holding = holding;
    cluster = holding.cluster;
    this.slot = slot;
    encoder = new ResultEncoder(cluster::warn, holding.name.scope(), holding.options.strictResults);
    end = new LeaseEnd(holding, attempt);
    EarlyResults.Origin origin = attempt == null ? null : attempt.origin;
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
    if (attempt.options.hasRunBefore) {
      grant = grant.asResumed();
    }
    var holding = new Holding(cluster, name, claimed.record(), grant, attempt.options, trace);
    holding.startHeartbeats(sentAt);
    return new Lease(holding, claimed.slot(), attempt);
  }

  static Lease fallback(Cluster cluster, Name name, Options options) {
    return new Lease(new Holding(cluster, name, name, null, options, null), 0, null);
  }

  /**
   * Returns whether the cluster was unavailable, so that no real lease was granted, and only the
   * {@linkplain Receipts receipt} in your SQL database prevents duplicates. If true, {@link
   * #token}, {@link #acquired}, {@code complete} and {@code release} throw {@link
   * UnavailableException}.
   */
  public boolean isFallback() {
    return holding.isFallback();
  }

  static UnavailableException noGrant() {
    return new UnavailableException(
        "the cluster is unavailable, so this call runs on its receipt alone and has no token");
  }

  /** Returns the scope and key that this lease is for. */
  public Name name() {
    return holding.name;
  }

  /**
   * Returns an idempotency key for another service, such as a payment provider: a UUID that is
   * derived from the scope and the key. Every holder of the key gets the same UUID, in every
   * language.
   */
  public String idempotencyKey() {
    return idempotencyKey("");
  }

  /**
   * Returns a separate {@linkplain #idempotencyKey() idempotency key} for each {@code step}, for an
   * action that makes several calls.
   */
  public String idempotencyKey(String step) {
    return IdempotencyKeys.derive(name(), Text.wellFormed("step", step));
  }

  /**
   * Returns the fencing token, a number that is larger for each later holder of this key. Send it
   * with your writes, so that the receiver can reject those of an earlier holder. A {@linkplain
   * #isFallback fallback lease} has no token, and throws {@link UnavailableException}.
   */
  public long token() {
    return grant().token();
  }

  /**
   * Returns the cluster's response that granted this lease, with its fencing token, attempt ID and
   * original expiry time. A {@linkplain #isFallback fallback lease} throws {@link
   * UnavailableException}. The response tells of earlier runs, so this counts as a call of {@link
   * #mayHaveRun}.
   */
  public Acquired acquired() {
    holding.wasAsked = true;
    return grant();
  }

  private Acquired grant() {
    if (isFallback()) {
      throw noGrant();
    }
    return holding.grant;
  }

  /**
   * Returns the key's previous holder if this lease was taken over from a holder that did not
   * finish, for example because it crashed. The value is empty for a resumed lease, as after a
   * retried request, so use {@link #mayHaveRun} to check for an earlier run. This counts as a call
   * of that method.
   */
  public Optional<TookOver> tookOver() {
    holding.wasAsked = true;
    return isTakeover() ? holding.grant.tookOver() : Optional.empty();
  }

  boolean isTakeover() {
    return !isFallback() && holding.grant.tookOver().isPresent();
  }

  /**
   * Returns whether the action may already have had its side effect in an earlier attempt. If true,
   * check for the side effect, such as a charge, before you repeat it.
   *
   * <p>The value is true after a takeover from a holder that did not finish, if this attempt ID
   * held the lease before, and in a fallback without the cluster. It is false if the earlier
   * attempt left no record: it was released, has outlived its TTL, or ran as a fallback.
   *
   * <p>After you call this method, an exception abandons the lease instead of releasing it, so that
   * the retry sees true. {@link Options#onError} overrides that.
   */
  public boolean mayHaveRun() {
    holding.wasAsked = true;
    return isFallback() || holding.grant.mayHaveRun();
  }

  /**
   * Returns whether this process must assume that it no longer holds the lease, for example because
   * renewals have failed. The value becomes true before another caller can take over the expired
   * lease. Completing or releasing the lease does not make it true. No request is sent.
   */
  public boolean isLost() {
    return holding.isLost();
  }

  /**
   * Throws {@link LeaseLostException} if this process no longer holds the lease, because it is
   * lost, completed, released or abandoned. No request is sent. Call this method before a side
   * effect.
   */
  public void check() {
    holding.now().check(holding.token());
  }

  /**
   * Returns a stage that completes when this process must assume that it no longer holds the lease,
   * for example because renewals have failed. Use the stage to stop the action. If the lease ends
   * normally, the stage never completes.
   */
  public CompletionStage<LeaseLostException> lost() {
    return holding.loss();
  }

  /**
   * Declares that the action may have had its side effect. If the action then ends without a
   * result, the key is not freed: other callers are blocked until the lease expires or, under the
   * manual takeover policy, until an operator resolves it. The next holder sees {@link #mayHaveRun}
   * as true, unless the record has outlived its TTL. You can still store a result, or free the key
   * with {@link #release}. This method has no effect on a {@linkplain #isFallback fallback lease}.
   */
  public void keep() {
    holding.apply(LeaseState.Step.KEEP);
  }

  /**
   * Makes database writes happen exactly once for this lease's key: runs {@code body} in a SQL
   * transaction that also stores its result in a {@linkplain Receipts receipt} row. Later leases
   * get the stored result without running {@code body}, until a sweep deletes the row. Each receipt
   * of one lease needs its own {@link ReceiptOptions#step}. An exception from {@code body} rolls
   * back. The result is serialized with {@code codec}. This method does not complete the lease:
   * {@code once} does that when its action returns, or you call {@link #record}.
   *
   * <p>With the Spring Boot starter, the body joins the thread's open transaction on {@code
   * database}, and the lease is completed only after that commits.
   *
   * @throws FingerprintMismatchException if the receipt was written for a different request
   * @throws InProgressException if another holder's transaction for this key and step is still open
   *     after {@link ReceiptOptions#waitUpTo}
   * @throws ReceiptException if the receipt table is missing, or the result cannot be stored
   */
  public <T, X extends Throwable> T transaction(
      DataSource database, Codec<T> codec, ReceiptOptions receipt, TransactionBody<T, X> body)
      throws SQLException, X {
    return receipts().transaction(database, codec, receipt, body);
  }

  /**
   * Makes database writes happen exactly once for this lease's key: runs {@code body} in a SQL
   * transaction that also stores its result in a {@linkplain Receipts receipt} row. Later leases
   * get the stored result without running {@code body}, until a sweep deletes the row. For a second
   * receipt on one lease, use an overload that takes options, and set {@link ReceiptOptions#step}.
   * An exception from {@code body} rolls back. The result is stored as JSON.
   */
  public <T, X extends Throwable> T transaction(
      DataSource database, Class<T> type, TransactionBody<T, X> body) throws SQLException, X {
    return transaction(database, Codec.json(type), ReceiptOptions.defaults(), body);
  }

  /**
   * Makes database writes happen exactly once for this lease's key: runs {@code body} in a SQL
   * transaction that also stores its result in a {@linkplain Receipts receipt} row. Later leases
   * get the stored result without running {@code body}, until a sweep deletes the row. Each receipt
   * of one lease needs its own {@link ReceiptOptions#step}. An exception from {@code body} rolls
   * back. The connection must be in auto-commit mode, and stays open.
   */
  public <T, X extends Throwable> T transaction(
      Connection connection, Codec<T> codec, ReceiptOptions receipt, TransactionBody<T, X> body)
      throws SQLException, X {
    return receipts().transaction(connection, codec, receipt, body);
  }

  /**
   * Makes database writes happen exactly once for this lease's key: runs {@code body} in a SQL
   * transaction that also stores its result in a {@linkplain Receipts receipt} row. Later leases
   * get the stored result without running {@code body}, until a sweep deletes the row. For a second
   * receipt on one lease, use an overload that takes options, and set {@link ReceiptOptions#step}.
   * An exception from {@code body} rolls back. The result is stored as JSON. The connection must be
   * in auto-commit mode, and stays open.
   */
  public <T, X extends Throwable> T transaction(
      Connection connection, Class<T> type, TransactionBody<T, X> body) throws SQLException, X {
    return transaction(connection, Codec.json(type), ReceiptOptions.defaults(), body);
  }

  /**
   * Makes database writes happen exactly once for this lease's key: runs {@code body} in a SQL
   * transaction that also stores its result in a {@linkplain Receipts receipt} row. Later leases
   * get the stored result without running {@code body}, until a sweep deletes the row. Each receipt
   * of one lease needs its own {@link ReceiptOptions#step}. An exception from {@code body} rolls
   * back. The adapter's database library runs the transaction, and {@code body} receives its
   * transaction object.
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
   * Makes database writes happen exactly once for this lease's key: runs {@code body} in a SQL
   * transaction that also stores its result in a {@linkplain Receipts receipt} row. Later leases
   * get the stored result without running {@code body}, until a sweep deletes the row. For a second
   * receipt on one lease, use an overload that takes options, and set {@link ReceiptOptions#step}.
   * An exception from {@code body} rolls back. The result is stored as JSON. The adapter's database
   * library runs the transaction, and {@code body} receives its transaction object.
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
   * Returns the exception of an earlier {@code transaction} call on this lease that prevents
   * storing a result, such as a fingerprint mismatch, even if the action caught it. Returns empty
   * if there is none. Middleware checks this before it sends a response.
   */
  public Optional<RuntimeException> receiptFailure() {
    return holding.steps.failure();
  }

  /**
   * Stores {@code payload} as the key's result, so that duplicates get it instead of running the
   * action. Pass null to mark the key as done without a result. If the lease's receipt has joined
   * an open transaction, use {@link #record} instead.
   *
   * <p>If the cluster does not confirm in time, this method throws, and the client keeps retrying
   * in the background. If the payload is refused as too large or invalid, this method throws, and
   * you can call it again with another payload. If you close the lease after such a refusal, the
   * key is marked as done, and duplicates get {@link NoResultException}.
   */
  public Completed complete(Payload payload) {
    return await(result.completeWith(payload, Options.defaults()));
  }

  /**
   * Stores {@code payload}, which may be null, as the key's result. Duplicates get it instead of
   * running the action, for {@code ttl} from now. If the cluster does not confirm in time, this
   * method throws, and the client keeps retrying in the background.
   *
   * @throws InvalidArgumentException if {@code ttl} is invalid, such as zero. Unless you complete
   *     or release the lease afterwards, closing it stores {@code payload} with the acquire's TTL.
   */
  public Completed complete(Payload payload, Duration ttl) {
    return await(result.completeWith(payload, ttl));
  }

  /**
   * Stores {@code payload}, which may be null, as the key's result without blocking, so that
   * duplicates get it instead of running the action. Cancelling the future does not stop the write.
   */
  public CompletableFuture<Completed> completeAsync(Payload payload) {
    return cluster.handOut(result.completeWith(payload, Options.defaults()));
  }

  /**
   * Stores {@code payload}, which may be null, as the key's result without blocking. Duplicates get
   * it instead of running the action, for {@code ttl} from now. Cancelling the future does not stop
   * the write.
   */
  public CompletableFuture<Completed> completeAsync(Payload payload, Duration ttl) {
    return cluster.handOut(result.completeWith(payload, ttl));
  }

  /**
   * Stores {@code payload} as the key's result, for middleware. If {@link Options#returnEarly} is
   * set and can apply, this method returns before the cluster confirms the write. If the cluster
   * refuses that background write as too large, {@code ifTooLarge} is stored instead, or a standard
   * placeholder if that is null. Without an early return, such a refusal throws {@link
   * PayloadTooLargeException}.
   *
   * @return true if the write continues in the background, which also ends the lease; false if the
   *     cluster has confirmed it
   */
  public boolean completeEarly(Payload payload, Payload ifTooLarge) {
    return await(result.completeEarly(payload, ifTooLarge));
  }

  /**
   * Serializes {@code value} with {@code codec}, stores it as the key's result, and ends the lease.
   * If the lease's receipt has joined an open transaction, this method returns at once, and the
   * result is stored after the commit. If the value cannot be serialized or is too large, the key
   * is still marked as done, and duplicates get {@link NoResultException}. For a lease from {@link
   * ReceiptFallback}, the SQL database already has the result, so a failed write to the cluster is
   * ignored.
   *
   * @throws NotRecordedException if the value cannot be serialized, or the write is refused or not
   *     confirmed yet. A value that exceeds only its scope's size limit, or by default one that
   *     reads back differently, gives a {@link ResultWarning} instead.
   * @throws InvalidArgumentException if a future, a stream or a publisher is to be stored as JSON
   */
  public <T> void record(Codec<T> codec, T value) {
    awaitRecorded(result.saveOrKeepReceipt(codec, value), value);
  }

  /**
   * Serializes {@code value} with {@code codec}, stores it as the key's result, and ends the lease,
   * without blocking. The future fails where {@link #record} throws, so in a joined transaction or
   * a fallback it can succeed without a stored result. Cancelling the future does not stop the
   * write.
   */
  public <T> CompletableFuture<Void> recordAsync(Codec<T> codec, T value) {
    return cluster.handOut(result.saveOrKeepReceipt(codec, value).thenApply(payload -> null));
  }

  /**
   * Serializes {@code value} without storing it, for a wrapper that calls {@code complete} later.
   * If the value read back would serialize to different data, the returned payload is only a
   * placeholder that says that the result was not stored ({@link Payload#isMark}). With {@link
   * Options#strictResults}, this method throws instead. Returns null if the codec stores no
   * payload. Exceptions from encoding are thrown unchanged.
   */
  public <T> Payload encode(Codec<T> codec, T value) {
    return encoder.forRecord(codec, value);
  }

  /**
   * Gives up the lease and deletes the key's record, even if the action may have had its side
   * effect. The next caller runs the action with {@code mayHaveRun()} false. Throws {@link
   * LeaseLostException} if the record is completed, taken over or already gone.
   */
  public void release() {
    await(delete());
  }

  /**
   * Gives up the lease and deletes the key's record without blocking, even if the action may have
   * had its side effect. The next caller runs the action with {@code mayHaveRun()} false. The
   * future fails with {@link LeaseLostException} if the record is completed, taken over or already
   * gone.
   */
  public CompletableFuture<Void> releaseAsync() {
    return cluster.handOut(delete());
  }

  /**
   * Gives up the lease without storing a result. Depending on {@code cause}, the client deletes the
   * record, expires the lease now, or lets the lease run out. A result that is stored, or still
   * being stored, is not undone. An interrupt does not abort this method. In an outage, the client
   * retries in the background, unless you set {@link Options#attempt}.
   */
  public void end(Cause cause) {
    holding.bounded(finish(cause)).exceptionally(timeout -> null).join();
  }

  /**
   * Gives up the lease after the action has thrown {@code error}. After an ordinary exception, the
   * record is deleted by default, so that a retry runs the action again. {@link Options#onError}
   * lists the cases, such as a timeout, in which the record stays. Does nothing if the lease has
   * already ended. Call this method on the action's thread, because it checks that thread's
   * interrupt status.
   */
  public void end(Throwable error) {
    end(Cause.of(error, Thread.currentThread().isInterrupted()));
  }

  /**
   * Gives up the lease without storing a result, and without blocking. Depending on {@code cause},
   * the client deletes the record, expires the lease now, or lets the lease run out. A result that
   * is stored, or still being stored, is not undone.
   */
  public CompletableFuture<Void> endAsync(Cause cause) {
    return cluster.handOut(finish(cause));
  }

  /**
   * Ends the lease. A result that is still being stored continues in the background. If the lease
   * is neither completed nor released, the action counts as failed: by default the record is
   * deleted, so that the next caller runs the action again. {@link Options#onError} lists the
   * cases, such as an interrupt or {@link #keep}, in which the record stays.
   */
  @Override
  public void close() {
    end(Thread.currentThread().isInterrupted() ? Cause.CUT_OFF : Cause.FAILED);
  }

  /**
   * Returns a future that completes when the client has no work left for this lease: the lease was
   * closed or ended, and any background write of its result has succeeded or been given up. Calling
   * only {@code complete} or {@code release} is not enough.
   */
  public CompletableFuture<Void> settled() {
    // Not on the program's executor: the filter admits requests by this.
    return holding.settled.thenRunAsync(() -> {}, cluster.pool);
  }

  @Override
  public String toString() {
    return "Lease[scope="
        + name().scope()
        + (isFallback()
            ? ", fallback"
            : ", token=" + token() + ", mayHaveRun=" + holding.grant.mayHaveRun())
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

  boolean holds(Cluster other, Name record) {
    return holding.name.equals(record) && cluster.wire.hasEndpointsOf(other.wire);
  }

  ReceiptSteps steps() {
    return holding.steps;
  }

  boolean isKept() {
    return holding.state().phase() == LeaseState.Phase.KEPT;
  }

  int slot() {
    return slot;
  }

  /** Null unless the lease has ended without a result, and was lost by then. */
  LeaseLostException lossAtEnd() {
    return end.lossAtEnd();
  }

  /** Returns a block's value after the lease has ended, unless the lease was lost by then. */
  <T> T unlessLost(T value) {
    if (lossAtEnd() != null) {
      throw lossAtEnd().copy();
    }
    return value;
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
