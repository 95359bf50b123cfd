package tenure.internal.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Optional;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.transaction.UnexpectedRollbackException;
import tenure.ReceiptAdapter;
import tenure.internal.sql.Drivers;

/** Reads a receipt back after the caller's commit, which may have been a rollback. */
final class PendingReceipt extends TransactionEnd {
  private static final Log LOG = LogFactory.getLog(PendingReceipt.class);

  private final DataSource database;
  private final Connection connection;
  private final ReceiptAdapter.Check<Connection> check;

  PendingReceipt(
      DataSource database,
      Connection connection,
      ReceiptAdapter.Check<Connection> check,
      Consumer<Boolean> listener) {
    super(listener);
    this.database = database;
    this.connection = connection;
    this.check = check;
  }

  /** Before any hook that completes the record, or uses the connection. */
  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public void afterCommit() {
    try {
      Optional<Boolean> isOpen =
          connection.isClosed() ? Optional.empty() : Drivers.isInTransaction(connection);
      if (isOpen.orElse(false)) {
        // This was an inner transaction of another resource. The outer one will call no hook here.
        report(false);
        return;
      }
      if (!isReported && !readBack(isOpen.isPresent())) {
        throw new UnexpectedRollbackException(
            "a receipt is missing after the commit, so its writes were rolled back; PostgreSQL does"
                + " that after any failed statement");
      }
      report(true);
    } catch (SQLException error) {
      LOG.warn("a receipt cannot be read back, so its lease is abandoned", error);
      report(false);
    }
  }

  @Override
  public void afterCompletion(int status) {
    report(false);
  }

  private boolean readBack(boolean isConnectionIdle) throws SQLException {
    // While this thread holds a connection, asking for a second one could deadlock the pool.
    try (Connection borrowed = isConnectionIdle ? null : database.getConnection()) {
      Connection reader = borrowed == null ? connection : borrowed;
      try {
        return check.passes(reader);
      } finally {
        if (!reader.getAutoCommit()) {
          reader.rollback();
        }
      }
    }
  }
}
