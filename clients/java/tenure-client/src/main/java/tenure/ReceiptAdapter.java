package tenure;

import java.sql.SQLException;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.Consumer;

/**
 * Lets a database library own the transaction of a {@linkplain Receipts receipt}. Implement the
 * first three methods, and check them with {@link ReceiptContract}.
 *
 * @param <Tx> the library's transaction object, which the body receives
 */
public interface ReceiptAdapter<Tx> {
  /** {@code postgresql}, {@code mysql} or {@code mariadb}. */
  String dialect(Tx transaction) throws SQLException;

  /**
   * Begins a transaction and calls {@code work} once. Commits if that returns, and otherwise rolls
   * back and throws. If it can nest in a caller's transaction, also implement {@link #join}.
   */
  void transaction(Consumer<Tx> work) throws SQLException;

  /**
   * Runs one statement, and returns its rows, or none if it has no result. The statement has a
   * {@code ?} for each value. Each value and each column is a string or null.
   */
  List<Object[]> query(Tx transaction, String sql, String... values) throws SQLException;

  /**
   * Runs a statement without a result, on MySQL. Returning the number of changed rows instead of -1
   * saves two round trips per receipt.
   */
  default int execute(Tx transaction, String sql, String... values) throws SQLException {
    query(transaction, sql, values);
    return -1;
  }

  /** Runs the body. An ORM flushes after it, so that the stored result has its generated values. */
  default void runBody(Tx transaction, Runnable body) {
    body.run();
  }

  /**
   * The database's error behind an exception: by default its first such cause. Without one, a
   * failed commit has an unknown outcome.
   */
  default Optional<SQLException> sqlError(Throwable error) {
    Set<Throwable> seen = Collections.newSetFromMap(new IdentityHashMap<>());
    for (Throwable cause = error; cause != null && seen.add(cause); cause = cause.getCause()) {
      if (cause instanceof SQLException found) {
        return Optional.of(found);
      }
    }
    return Optional.empty();
  }

  /**
   * The caller's transaction, if this one is only a savepoint in it. The record is then completed
   * after the caller has committed.
   */
  default Optional<Outer<Tx>> join(Tx transaction) {
    return Optional.empty();
  }

  /** A caller's transaction that outlives the receipt's savepoint. */
  @FunctionalInterface
  interface Outer<Tx> {
    /**
     * Calls {@code report} once, when the transaction has ended: with true if it has committed, and
     * {@code check} has passed in another transaction after that.
     */
    void whenEnded(Check<Tx> check, Consumer<Boolean> report);

    /**
     * Prevents the transaction from committing. The database has rolled it back, as MySQL does
     * after a deadlock, so the caller's later writes must not commit alone. Override this method
     * unless your library already refuses that commit.
     */
    default void setRollbackOnly() {}
  }

  /** Reads a receipt back, because PostgreSQL can turn a commit into a rollback. */
  @FunctionalInterface
  interface Check<Tx> {
    boolean passes(Tx transaction) throws SQLException;
  }

  /** The writes that commit with a receipt. It must not commit or roll back the transaction. */
  @FunctionalInterface
  interface Body<Tx, T, X extends Throwable> {
    T run(Tx transaction) throws SQLException, X;
  }
}
