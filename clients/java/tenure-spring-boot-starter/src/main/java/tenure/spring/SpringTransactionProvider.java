package tenure.spring;

import java.sql.SQLException;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import tenure.internal.spring.Libraries;
import tenure.internal.spring.ManagedDataSource;
import tenure.internal.spring.TransactionEnd;
import tenure.internal.spring.TransactionGuard;
import tenure.internal.sql.JdbcTransaction;
import tenure.internal.sql.Transaction;
import tenure.internal.sql.TransactionProvider;

/**
 * Runs receipts in Spring's transactions, so that {@code JdbcTemplate} and JPA share their
 * connection. It is public only for the service loader.
 */
public final class SpringTransactionProvider implements TransactionProvider {
  /** Begins or joins a Spring transaction with the database's own isolation level. */
  public Transaction begin(DataSource database) throws SQLException {
    return begin(database, Transaction.DEFAULT_ISOLATION);
  }

  @Override
  public Transaction begin(DataSource database, int isolation) throws SQLException {
    return Libraries.HAS_JDBC
        ? ManagedDataSource.of(database).begin(isolation)
        : JdbcTransaction.begin(database, isolation);
  }

  @Override
  public boolean isInRequest() {
    return Libraries.HAS_JDBC && TransactionGuard.isInRequest();
  }

  @Override
  public boolean whenEnded(Consumer<Boolean> report) {
    boolean isActive =
        TransactionSynchronizationManager.isActualTransactionActive()
            && TransactionSynchronizationManager.isSynchronizationActive();
    if (isActive) {
      TransactionSynchronizationManager.registerSynchronization(new TransactionEnd(report));
    }
    return isActive;
  }
}
