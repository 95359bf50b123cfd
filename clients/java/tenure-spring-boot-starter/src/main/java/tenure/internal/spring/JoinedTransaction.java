package tenure.internal.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.util.Optional;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import tenure.ReceiptAdapter;
import tenure.internal.sql.Drivers;
import tenure.internal.sql.ReceiptTable;
import tenure.internal.sql.Transaction;

/** A savepoint in the caller's transaction. It is set in JDBC, because JPA's manager has none. */
final class JoinedTransaction implements Transaction, ReceiptAdapter.Outer<Connection> {
  private final DataSource database;
  private final ConnectionHolder holder;
  private final Connection connection;
  private final Savepoint savepoint;

  /** Whether the driver had seen the caller's transaction begin. */
  private final boolean wasOpen;

  /** Whether a rollback undoes any work of the application. */
  private boolean hasBodyRun;

  private boolean isReleased;

  JoinedTransaction(DataSource database, ConnectionHolder holder) throws SQLException {
    this.database = database;
    this.holder = holder;
    TransactionGuard.beforeSavepoint(this);
    // The caller's changes belong before the savepoint.
    PersistenceContexts.flush();
    connection = holder.getConnection();
    savepoint = holder.createSavepoint();
    wasOpen = Drivers.isInTransaction(connection).orElse(false);
  }

  @Override
  public Connection connection() {
    return connection;
  }

  @Override
  public void runBody(Runnable body) {
    hasBodyRun = true;
    TransactionSynchronizationManager.getSynchronizations().forEach(it -> it.savepoint(savepoint));
    TransactionGuard.runJoined(
        holder,
        () -> {
          body.run();
          PersistenceContexts.flush();
        });
  }

  @Override
  public void commit() throws SQLException {
    connection.releaseSavepoint(savepoint);
    isReleased = true;
  }

  @Override
  public void close() throws SQLException {
    TransactionGuard.afterSavepoint(this);
    if (isReleased) {
      return;
    }
    try {
      // MariaDB's driver would skip the rollback, and report success.
      if ((wasOpen || hasBodyRun) && !Drivers.isInTransaction(connection).orElse(true)) {
        throw new SQLException("the transaction has ended", ReceiptTable.NO_SAVEPOINT);
      }
      connection.rollback(savepoint);
      connection.releaseSavepoint(savepoint);
    } catch (SQLException error) {
      // After a deadlock MySQL has rolled back everything, and the rest must not commit alone.
      setRollbackOnly();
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
    return Optional.of(this);
  }

  @Override
  public void whenEnded(ReceiptAdapter.Check<Connection> check, Consumer<Boolean> report) {
    TransactionSynchronizationManager.registerSynchronization(
        new PendingReceipt(database, connection, check, report));
  }

  @Override
  public void setRollbackOnly() {
    holder.setRollbackOnly();
    PersistenceContexts.setRollbackOnly();
  }
}
