package tenure.internal.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.util.Optional;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import tenure.ReceiptAdapter;
import tenure.internal.sql.Transaction;

/** A savepoint in the caller's transaction. It is set in JDBC, because JPA's manager has none. */
final class JoinedTransaction implements Transaction {
  private final DataSource database;
  private final ConnectionHolder holder;
  private final Connection connection;
  private final Savepoint savepoint;

  /** Whether a rollback undoes any work of the application. */
  private boolean hasBodyRun;

  private boolean isReleased;

  JoinedTransaction(DataSource database, ConnectionHolder holder) throws SQLException {
    this.database = database;
    this.holder = holder;
    TransactionGuard.beforeSavepoint();
    // The caller's changes belong before the savepoint.
    PersistenceContexts.flush();
    connection = holder.getConnection();
    savepoint = holder.createSavepoint();
  }

  @Override
  public Connection connection() {
    return connection;
  }

  @Override
  public void runBody(Runnable body) {
    hasBodyRun = true;
    TransactionSynchronizationManager.getSynchronizations().forEach(it -> it.savepoint(savepoint));
    TransactionGuard.runJoined(body);
    PersistenceContexts.flush();
  }

  @Override
  public void commit() throws SQLException {
    connection.releaseSavepoint(savepoint);
    isReleased = true;
  }

  @Override
  public void close() throws SQLException {
    if (isReleased) {
      return;
    }
    try {
      connection.rollback(savepoint);
      connection.releaseSavepoint(savepoint);
    } catch (SQLException error) {
      // After a deadlock MySQL has rolled back everything, and the rest must not commit alone.
      holder.setRollbackOnly();
      PersistenceContexts.setRollbackOnly();
      throw error;
    }
    if (hasBodyRun) {
      // No savepoint undoes changed entities, which a commit would write without a receipt.
      PersistenceContexts.setRollbackOnly();
      TransactionSynchronizationManager.getSynchronizations()
          .forEach(it -> it.savepointRollback(savepoint));
    }
  }

  @Override
  public Optional<ReceiptAdapter.Outer<Connection>> outer() {
    return Optional.of(
        (check, report) ->
            TransactionSynchronizationManager.registerSynchronization(
                new PendingReceipt(database, connection, check, report)));
  }
}
