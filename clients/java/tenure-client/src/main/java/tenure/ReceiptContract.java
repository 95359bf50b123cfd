package tenure;

import java.sql.SQLException;
import java.time.Duration;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import tenure.internal.sql.ReceiptTable;
import tenure.internal.sql.Session;

/**
 * A conformance test for your own {@link ReceiptAdapter}, which runs against a real database from
 * any test framework. The test needs the receipt table and two connections, but no Tenure cluster.
 * It deletes the rows that it writes.
 */
public final class ReceiptContract<Tx> {
  private static final long TIMEOUT_SECONDS = 30;
  private static final String FINGERPRINT = "a".repeat(64);
  private static final Payload RESULT = everyByte();

  private final String scope = "contract-" + UUID.randomUUID();
  private final ReceiptAdapter<Tx> adapter;
  private final ReceiptOptions options;
  private final String dialect;
  private final boolean isPostgresql;

  private interface Case {
    void run() throws Exception;
  }

  private ReceiptContract(ReceiptAdapter<Tx> adapter, ReceiptOptions options) throws SQLException {
    this.adapter = adapter;
    this.options = options;
    dialect = inTransaction(db -> adapter.dialect(db.transaction()));
    isPostgresql = dialect.equalsIgnoreCase("postgresql");
  }

  /**
   * Runs the conformance test of a receipt adapter against its real database, which must have the
   * table {@code tenure_receipts}. Throws an {@link AssertionError} that names the first case that
   * fails.
   */
  public static void verify(ReceiptAdapter<?> adapter) throws SQLException {
    verify(adapter, ReceiptOptions.defaults());
  }

  /**
   * Runs the conformance test of a receipt adapter against its real database, with the receipt
   * table in the {@linkplain ReceiptOptions#schema schema} that {@code options} names. Throws an
   * {@link AssertionError} that names the first case that fails.
   */
  public static void verify(ReceiptAdapter<?> adapter, ReceiptOptions options) throws SQLException {
    new ReceiptContract<>(adapter, options).runAll();
  }

  private void runAll() {
    Map<String, Case> cases = new LinkedHashMap<>();
    cases.put("values", this::values);
    cases.put("failed statement", this::failedStatement);
    cases.put("commit and replay", this::commitAndReplay);
    cases.put("rollback", this::rollback);
    cases.put("race", this::race);
    cases.put("nesting", this::nesting);
    if (isPostgresql) {
      cases.put("refused commit", this::refusedCommit);
    } else {
      cases.put("ended transaction", this::endedTransaction);
    }
    cases.put("sweep", this::sweep);
    try {
      cases.forEach((name, check) -> {
        try {
          check.run();
        } catch (Exception | AssertionError error) {
          throw new AssertionError(
              "the case \"" + name + "\" failed: " + error.getMessage(), error);
        }
      });
    } finally {
      // An adapter that cannot even do this has failed a case, whose error says more.
      var unused =
          errorOf(() ->
              inTransaction(db ->
                  db.execute(table().named("DELETE FROM tenure_receipts WHERE scope = ?"), scope)));
    }
  }

  private void values() throws SQLException {
    String[] sent = {"é'\\ %s ? $1 😀", "", null};
    String column = isPostgresql ? "CAST(? AS text)" : "?";
    List<String[]> rows =
        inTransaction(
            db -> db.query("SELECT %1$s AS a, %1$s AS b, %1$s AS c".formatted(column), sent));
    expect(rows.size() == 1 && Arrays.equals(rows.get(0), sent), "values came back changed");
    expect(!exists("absent"), "a query without a match returned a row");
  }

  private void failedStatement() {
    AtomicBoolean hasReturned = new AtomicBoolean();
    Throwable error =
        errorOf(() ->
            inTransaction(db -> {
              db.query("SELECT no_such_column");
              return hasReturned.getAndSet(true);
            }));
    expect(error != null && !hasReturned.get(), "query did not throw for invalid SQL");
  }

  private void commitAndReplay() throws SQLException {
    expect(
        RESULT.equals(call("paid", options, transaction -> effect(transaction, "paid"))),
        "the first call did not return its result");
    expect(exists("paid") && exists("effect of paid"), "the transaction was not committed");
    expect(RESULT.equals(call("paid", options, ReceiptContract::never)), "the replay differs");
    expect(
        errorOf(() -> call("paid", "b".repeat(64), options, ReceiptContract::never))
            instanceof FingerprintMismatchException,
        "another fingerprint was accepted");
  }

  private void rollback() throws SQLException {
    Exception own = new Exception("the body's own error");
    Throwable error =
        errorOf(() ->
            call(
                "failed",
                options,
                transaction -> {
                  effect(transaction, "failed");
                  throw own;
                }));
    expect(error == own, "the caller did not get the body's error");
    expect(!exists("failed") && !exists("effect of failed"), "the body was not rolled back");
    call("failed", options, transaction -> effect(transaction, "failed"));
    expect(exists("effect of failed"), "the retry did not run");
  }

  private void race() throws Exception {
    FutureTask<Payload> second =
        new FutureTask<>(() ->
            call(
                "raced",
                options.waitUpTo(Duration.ofSeconds(TIMEOUT_SECONDS)),
                ReceiptContract::never));
    Thread racer = daemon(second);
    call(
        "raced",
        options,
        transaction -> {
          effect(transaction, "raced");
          // On MySQL, these reads would wait for this transaction.
          if (isPostgresql) {
            expect(
                !elsewhere(() -> exists("effect of raced")),
                "another transaction sees an uncommitted write: query must use the given"
                    + " transaction");
            Throwable timedOut =
                elsewhere(() ->
                    errorOf(() ->
                        call(
                            "raced",
                            options.waitUpTo(Duration.ofMillis(50)),
                            ReceiptContract::never)));
            expect(
                timedOut != null && !(timedOut instanceof AssertionError),
                "a second call did not fail when its wait was over");
          }
          racer.start();
          // Nothing tells when it has begun to wait. It must not finish in any case.
          racer.join(200);
          expect(!second.isDone(), "a second call did not wait for the first");
          return RESULT;
        });
    expect(RESULT.equals(second.get(TIMEOUT_SECONDS, TimeUnit.SECONDS)), "the replay differs");
  }

  /** An inner transaction must be refused, or commit on its own, or report the one it joins. */
  private void nesting() throws SQLException {
    AtomicBoolean claimsCommit = new AtomicBoolean();
    AdapterCall.Work<Tx, Boolean> inner =
        db -> {
          effect(db.transaction(), "nested");
          return adapter.join(db.transaction()).isEmpty();
        };
    var unused =
        errorOf(() ->
            inTransaction(outer -> {
              // A library may begin its transaction only with the first statement.
              effect(outer.transaction(), "outer");
              claimsCommit.set(inTransaction(inner));
              throw new Exception("the caller rolls back");
            }));
    expect(
        !claimsCommit.get() || exists("effect of nested"),
        "a transaction reported its commit, and was rolled back with its caller's: refuse to nest,"
            + " or implement join");
  }

  /** MySQL rolls back the whole transaction of a deadlock's victim, beyond any savepoint. */
  private void endedTransaction() throws Exception {
    if (!joins()) {
      return;
    }
    CyclicBarrier bothHoldARow = new CyclicBarrier(2);
    long timeoutMs = TimeUnit.SECONDS.toMillis(TIMEOUT_SECONDS);
    AdapterCall.Work<Tx, Void> rivalWork =
        db -> {
          // InnoDB chooses the smaller transaction as the victim.
          for (int row = 0; row < 20; row++) {
            effect(db.transaction(), "weight " + row);
          }
          table().claim(db, keyOf("deadlocked"), null, "rival", timeoutMs);
          bothHoldARow.await(TIMEOUT_SECONDS, TimeUnit.SECONDS);
          table().claim(db, keyOf("effect of before"), null, "rival", timeoutMs);
          throw new Exception("the rival rolls back");
        };
    FutureTask<Throwable> rival = new FutureTask<>(() -> errorOf(() -> inTransaction(rivalWork)));
    daemon(rival).start();
    AtomicReference<Throwable> seen = new AtomicReference<>();
    ReceiptOptions longWait = options.waitUpTo(Duration.ofMillis(timeoutMs));
    AdapterCall.Work<Tx, Payload> batch =
        db -> {
          effect(db.transaction(), "before");
          bothHoldARow.await(TIMEOUT_SECONDS, TimeUnit.SECONDS);
          seen.set(errorOf(() -> call("deadlocked", longWait, transaction -> RESULT)));
          return effect(db.transaction(), "after");
        };
    var unused = errorOf(() -> inTransaction(batch));
    rival.get(2 * TIMEOUT_SECONDS, TimeUnit.SECONDS);
    if (!exists("effect of before")) {
      expect(
          seen.get() != null && !(seen.get() instanceof InProgressException),
          "the caller was not told that the database had rolled back its transaction");
      expect(
          !exists("effect of after"),
          "the rest of a transaction committed after the database had rolled it back: implement"
              + " Outer.setRollbackOnly");
    }
  }

  /** Whether a transaction inside another becomes its savepoint. */
  private boolean joins() {
    AtomicBoolean joins = new AtomicBoolean();
    AdapterCall.Work<Tx, Boolean> outer =
        db -> {
          db.query("SELECT 1");
          return inTransaction(
              inner -> joins.getAndSet(adapter.join(inner.transaction()).isPresent()));
        };
    return errorOf(() -> inTransaction(outer)) == null && joins.get();
  }

  private void refusedCommit() throws SQLException {
    AtomicBoolean hasReturned = new AtomicBoolean();
    Throwable error =
        errorOf(() ->
            call(
                "refused",
                options,
                transaction -> {
                  adapter.execute(
                      transaction,
                      "CREATE TEMP TABLE tenure_contract (n int UNIQUE DEFERRABLE INITIALLY"
                          + " DEFERRED) ON COMMIT DROP");
                  adapter.execute(transaction, "INSERT INTO tenure_contract VALUES (1), (1)");
                  hasReturned.set(true);
                  return RESULT;
                }));
    expect(hasReturned.get(), "a statement without a result failed: " + error);
    expect(error != null && !exists("refused"), "the error of the commit was not thrown");
  }

  private void sweep() throws SQLException {
    String century = isPostgresql ? "INTERVAL '100 years'" : "INTERVAL 100 YEAR";
    for (String key : List.of("paid", "failed", "raced")) {
      String backdate =
          "UPDATE tenure_receipts AS r SET written_at = written_at - %s WHERE scope = ? AND r.key = ?"
              .formatted(century);
      inTransaction(db -> db.execute(table().named(backdate), scope, key));
    }
    long swept = Receipts.sweep(adapter, Duration.ofDays(99 * 365), 2, options);
    expect(swept == 3 && !exists("paid"), "it reported " + swept + " of 3 old receipts");
    expect(exists("effect of paid"), "it deleted a fresh receipt");
  }

  private Payload call(
      String key, ReceiptOptions receipt, ReceiptAdapter.Body<Tx, Payload, Exception> body)
      throws SQLException {
    return call(key, FINGERPRINT, receipt, body);
  }

  private Payload call(
      String key,
      String fingerprint,
      ReceiptOptions receipt,
      ReceiptAdapter.Body<Tx, Payload, Exception> body)
      throws SQLException {
    var owner = ReceiptOwner.withoutLease(Name.of(scope, key), fingerprint);
    return new ReceiptCall<>(owner, adapter, Codec.raw(), receipt.step(""), body).run();
  }

  /** A further row in the receipt table stands for the program's write. */
  private Payload effect(Tx transaction, String key) throws SQLException {
    expect(
        table()
            .claim(
                new Session<>(adapter, transaction),
                keyOf("effect of " + key),
                null,
                UUID.randomUUID().toString().replace("-", ""),
                1000),
        "a body ran twice");
    return RESULT;
  }

  private static Payload never(Object transaction) {
    throw new AssertionError("a body ran twice");
  }

  private boolean exists(String key) throws SQLException {
    return inTransaction(db -> table().read(db, keyOf(key)).isPresent());
  }

  private ReceiptTable.Key keyOf(String key) {
    return new ReceiptTable.Key(scope, key, "");
  }

  private ReceiptTable table() {
    return ReceiptTable.of("dialect", dialect, options.schema);
  }

  private <R> R inTransaction(AdapterCall.Work<Tx, R> work) throws SQLException {
    return new AdapterCall<Tx, R>(adapter).run(work);
  }

  /** A library may keep its transaction in a thread local. */
  private static <R> R elsewhere(Callable<R> task) throws Exception {
    FutureTask<R> result = new FutureTask<>(task);
    daemon(result).start();
    return result.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
  }

  private static Thread daemon(Runnable task) {
    Thread thread = new Thread(task, "tenure-contract");
    thread.setDaemon(true);
    return thread;
  }

  private static Throwable errorOf(Case check) {
    try {
      check.run();
      return null;
    } catch (Exception | AssertionError error) {
      return error;
    }
  }

  private static void expect(boolean condition, String otherwise) {
    if (!condition) {
      throw new AssertionError(otherwise);
    }
  }

  private static Payload everyByte() {
    byte[] body = new byte[256];
    for (int i = 0; i < body.length; i++) {
      body[i] = (byte) i;
    }
    return Payload.of(body, "application/octet-stream", Map.of("note", "é"));
  }
}
