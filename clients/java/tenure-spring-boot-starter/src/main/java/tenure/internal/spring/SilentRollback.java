package tenure.internal.spring;

import java.sql.Connection;
import java.util.List;
import java.util.Objects;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.hibernate.engine.spi.SessionImplementor;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.SimpleConnectionHandle;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import tenure.internal.sql.Drivers;

/**
 * After a failed statement, PostgreSQL turns a commit into a rollback, and Spring reports success.
 * This class notices that without sending SQL or opening a connection.
 */
public final class SilentRollback {
  private static final Log LOG = LogFactory.getLog(SilentRollback.class);

  private final String scope;
  private List<Connection> failed = List.of();
  private boolean hasHappened;

  public SilentRollback(String scope) {
    this.scope = scope;
  }

  /** Call it in {@code beforeCompletion}, because a {@code beforeCommit} hook may still run SQL. */
  public void prepare() {
    failed =
        TransactionSynchronizationManager.getResourceMap().values().stream()
            .map(SilentRollback::openConnection)
            .filter(Objects::nonNull)
            .filter(Drivers::hasFailed)
            .toList();
  }

  /** Call it after Spring has reported a commit. It logs a rollback once. */
  public boolean hasHappened() {
    // A connection that is still in that state belongs to an outer transaction.
    if (!failed.stream().allMatch(Drivers::hasFailed)) {
      hasHappened = true;
      LOG.warn(
          scope
              + ": PostgreSQL has rolled the transaction back at its commit, because a statement"
              + " had failed. The result is not stored, so a retry runs again. To continue after"
              + " such an error, use a savepoint or ON CONFLICT");
    }
    failed = List.of();
    return hasHappened;
  }

  /** Null unless the resource has a connection to its database. */
  static Connection openConnection(Object resource) {
    Connection connection = null;
    // Any other handle, such as JPA's, may connect on demand.
    if (Libraries.HAS_JDBC
        && resource instanceof ConnectionHolder holder
        && holder.getConnectionHandle() instanceof SimpleConnectionHandle handle) {
      connection = handle.getConnection();
    } else if (Libraries.HAS_HIBERNATE
        && resource instanceof EntityManagerHolder holder
        && holder.getEntityManager().isOpen()
        && holder.getEntityManager().getDelegate() instanceof SessionImplementor session) {
      var logical = session.getJdbcCoordinator().getLogicalConnection();
      connection = logical.isPhysicallyConnected() ? logical.getPhysicalConnection() : null;
    }
    // Only toString tells whether a LazyConnectionDataSourceProxy has connected.
    return String.valueOf(connection).contains("Lazy Connection proxy") ? null : connection;
  }
}
