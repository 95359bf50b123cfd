package tenure.internal.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.function.Supplier;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.TransactionSystemException;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionSynchronizationUtils;
import tenure.InvalidArgumentException;
import tenure.internal.sql.Transaction;

/** A Spring transaction that is opened for a receipt. */
final class NewTransaction implements Transaction {
  private final PlatformTransactionManager manager;
  private final TransactionStatus status;
  private final Supplier<ConnectionHolder> holder;
  private boolean isOfRequest;
  private final boolean hadEntityManager = PersistenceContexts.isAnyOpen();

  NewTransaction(
      PlatformTransactionManager manager, int isolation, Supplier<ConnectionHolder> holder) {
    this.manager = manager;
    this.holder = holder;

    // Not REQUIRED: after a commit, as in an event listener, that joins the finished transaction.
    var definition =
        new DefaultTransactionDefinition(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
    definition.setIsolationLevel(isolation);
    status = manager.getTransaction(definition);
  }

  @Override
  public Connection connection() {
    if (holder.get() == null) {
      throw new InvalidArgumentException(
          "transactionManager", "its JpaDialect does not expose the JDBC connection");
    }
    return holder.get().getConnection();
  }

  @Override
  public void runBody(Runnable body) {
    var guard = new TransactionGuard(holder, manager, status, hadEntityManager);
    guard.run(body);
    isOfRequest = guard.isWholeRequest();
    if (manager instanceof DataSourceTransactionManager) {
      PersistenceContexts.checkUnused();
    } else if (!hasSurvivedJpaError()) {
      PersistenceContexts.flush();
    }
  }

  @Override
  public void commit() throws SQLException {
    if (TransactionSynchronizationManager.isSynchronizationActive()
        && TransactionSynchronizationManager.getSynchronizations().stream()
            .anyMatch(hook -> !(hook instanceof TransactionGuard))) {
      TransactionSynchronizationManager.registerSynchronization(new AbortCheck());
    }
    if (hasSurvivedJpaError()) {
      commitInJdbc();
      return;
    }
    try {
      manager.commit(status);
    } catch (TransactionSystemException error) {
      if (error.getCause() instanceof SQLException ofDriver) {
        throw ofDriver;
      }
      throw error;
    }
  }

  /** A savepoint has undone the failed work, but JPA would roll back the rest of the request. */
  private boolean hasSurvivedJpaError() {
    return isOfRequest && PersistenceContexts.isRollbackOnly() && !holder.get().isRollbackOnly();
  }

  /** Spring's steps of a commit, without JPA. {@link #close} then rolls back nothing. */
  private void commitInJdbc() throws SQLException {
    TransactionSynchronizationUtils.triggerBeforeCommit(false);
    if (PersistenceContexts.mayHaveChanges()) {
      throw new UnexpectedRollbackException(
          "JPA cannot write a request's changed entities after a persistence error");
    }
    TransactionSynchronizationUtils.triggerBeforeCompletion();
    int outcome = TransactionSynchronization.STATUS_UNKNOWN;
    try {
      connection().commit();
      outcome = TransactionSynchronization.STATUS_COMMITTED;
      TransactionSynchronizationUtils.triggerAfterCommit();
    } finally {
      var hooks = TransactionSynchronizationManager.getSynchronizations();
      TransactionSynchronizationManager.clearSynchronization();
      TransactionSynchronizationUtils.invokeAfterCompletion(hooks, outcome);
      TransactionSynchronizationManager.initSynchronization();
    }
  }

  @Override
  public void close() {
    if (!status.isCompleted()) {
      manager.rollback(status);
    }
  }

  /** If an earlier hook has swallowed a SQL error, PostgreSQL would roll back without a word. */
  private final class AbortCheck implements TransactionSynchronization {
    @Override
    public void beforeCommit(boolean readOnly) {
      try (Statement statement = connection().createStatement()) {
        statement.execute("SELECT 1");
      } catch (SQLException error) {
        throw new UncategorizedSQLException("commit of a receipt", null, error);
      }
    }
  }
}
