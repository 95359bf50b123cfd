package tenure;

import java.sql.SQLException;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.Consumer;

/**
 * Connects a database library other than plain JDBC to {@linkplain Receipts receipts}, the rows
 * that commit with your writes to make them happen exactly once. Implement {@link #dialect}, {@link
 * #transaction} and {@link #query}, and test the adapter with {@link ReceiptContract}.
 *
 * <p>With jOOQ, the bodies of {@link #transaction} and {@link #query} are:
 *
 * <pre>{@code
 * db.transaction(tx -> work.accept(tx.dsl()));
 * return List.of(transaction.fetch(sql, (Object[]) values).intoArrays());
 * }</pre>
 *
 * @param <Tx> the library's transaction object, which your transaction body receives
 */
public interface ReceiptAdapter<Tx> {
  /**
   * Returns the SQL dialect of the database behind {@code transaction}: {@code postgresql}, {@code
   * mysql} or {@code mariadb}.
   */
  String dialect(Tx transaction) throws SQLException;

  /**
   * Begins a database transaction, and calls {@code work} once with it. Commits if {@code work}
   * returns; otherwise rolls back and rethrows. If this method can nest inside a caller's open
   * transaction, also implement {@link #join}.
   */
  void transaction(Consumer<Tx> work) throws SQLException;

  /**
   * Runs one SQL statement in {@code transaction}, binding {@code values} to its {@code ?}
   * placeholders in order. Returns the rows, or an empty list if the statement has none. Each value
   * and each returned column is a string or null.
   */
  List<Object[]> query(Tx transaction, String sql, String... values) throws SQLException;

  /**
   * Runs one SQL statement that returns no rows. An override must work in every dialect that the
   * adapter supports. Returns the number of changed rows, or -1 if that is unknown, as the default
   * implementation does. Overriding this method to return the number saves two round trips per
   * receipt on MySQL and MariaDB.
   */
  default int execute(Tx transaction, String sql, String... values) throws SQLException {
    query(transaction, sql, values);
    return -1;
  }

  /**
   * Runs the application's transaction body, before its result is stored. The default just calls
   * {@code body}. An adapter for an ORM overrides this method to flush afterwards, so that the
   * stored result includes generated IDs.
   */
  default void runBody(Tx transaction, Runnable body) {
    body.run();
  }

  /**
   * Extracts the database's {@code SQLException} from an exception of the library. The default
   * returns the first one in the chain of causes. If a commit fails and this method returns empty,
   * the commit's outcome counts as unknown.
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
   * Returns the caller's enclosing transaction if {@code transaction} is only a savepoint inside
   * it. The client then stores the key's result only after that transaction commits. The default
   * returns empty, for a transaction that commits by itself.
   */
  default Optional<Outer<Tx>> join(Tx transaction) {
    return Optional.empty();
  }

  /**
   * The application's enclosing SQL transaction, inside which a receipt (the row that records a
   * committed transaction) was written under a savepoint. An adapter implements this interface to
   * tell the client whether that transaction commits.
   */
  @FunctionalInterface
  interface Outer<Tx> {
    /**
     * Registers a callback for the end of the enclosing SQL transaction. Call {@code report}
     * exactly once: with true if the transaction committed and {@code check}, run in a new
     * transaction afterwards, returns true; otherwise with false.
     */
    void whenEnded(Check<Tx> check, Consumer<Boolean> report);

    /**
     * Marks the enclosing SQL transaction so that it cannot commit. The client calls this method
     * when the database has already rolled that transaction back, as MySQL does after a deadlock,
     * so that later writes do not commit alone. The default does nothing; override it unless your
     * library already refuses that commit.
     */
    default void setRollbackOnly() {}
  }

  /**
   * A query that verifies, after a commit, that the receipt row really exists. The check is needed
   * because PostgreSQL silently rolls back a commit after a caught SQL error.
   */
  @FunctionalInterface
  interface Check<Tx> {
    boolean passes(Tx transaction) throws SQLException;
  }

  /**
   * Your database writes that commit in one transaction with a receipt, and so happen exactly once.
   * The body receives the library's transaction object, and returns the result to store. It must
   * not commit or roll back.
   */
  @FunctionalInterface
  interface Body<Tx, T, X extends Throwable> {
    T run(Tx transaction) throws SQLException, X;
  }
}
