package tenure.internal.spring;

import java.util.Map;
import org.springframework.orm.jpa.EntityManagerFactoryInfo;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaDialect;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** The JPA entity managers of the thread's transaction. Without JPA, these methods do nothing. */
final class PersistenceContexts {
  private PersistenceContexts() {}

  static boolean isAnyOpen() {
    for (Object resource : resources().values()) {
      if (resource instanceof EntityManagerHolder) {
        return true;
      }
    }
    return false;
  }

  static void flush() {
    for (var resource : resources().entrySet()) {
      if (resource.getValue() instanceof EntityManagerHolder holder
          && holder.getEntityManager().isJoinedToTransaction()) {
        try {
          holder.getEntityManager().flush();
        } catch (RuntimeException error) {
          JpaDialect dialect =
              resource.getKey() instanceof EntityManagerFactoryInfo info
                  ? info.getJpaDialect()
                  : null;
          RuntimeException translated =
              dialect == null ? null : dialect.translateExceptionIfPossible(error);
          throw translated == null ? error : translated;
        }
      }
    }
  }

  static void setRollbackOnly() {
    for (Object resource : resources().values()) {
      if (resource instanceof EntityManagerHolder holder
          && holder.getEntityManager().isJoinedToTransaction()) {
        holder.getEntityManager().getTransaction().setRollbackOnly();
      }
    }
  }

  /**
   * In a plain JDBC transaction, Spring lets an entity manager take changes that it never writes.
   */
  static void checkUnused() {
    for (Object resource : resources().values()) {
      if (resource instanceof EntityManagerHolder holder
          && holder.isSynchronizedWithTransaction()
          && !holder.getEntityManager().isJoinedToTransaction()) {
        throw new IllegalStateException(
            "a receipt's body has used JPA outside a JPA transaction: make its caller"
                + " @Transactional with a JpaTransactionManager");
      }
    }
  }

  private static Map<Object, Object> resources() {
    return Libraries.HAS_JPA ? TransactionSynchronizationManager.getResourceMap() : Map.of();
  }
}
