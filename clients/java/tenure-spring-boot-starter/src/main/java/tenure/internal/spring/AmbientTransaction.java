package tenure.internal.spring;

import org.springframework.transaction.NoTransactionException;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.ResourceHolderSupport;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import tenure.internal.sql.TransactionProvider.Ambient;

/** Finds out which transaction Spring has open on this thread. */
public final class AmbientTransaction {
  private static final String TEST = "org.springframework.test.context.transaction.TestTransaction";

  private AmbientTransaction() {}

  public static Ambient current() {
    if (!TransactionSynchronizationManager.isActualTransactionActive()) {
      return isUnsynchronized() ? Ambient.OPEN : Ambient.NONE;
    }
    // A template's own transaction has no name, and a test's has that of the test.
    boolean isOfTest =
        TransactionSynchronizationManager.getCurrentTransactionName() != null
            && !isInTransactionalMethod()
            && isTestActive();
    return isOfTest ? Ambient.OF_A_TEST : Ambient.OPEN;
  }

  /** Whether a manager without synchronization, such as Kafka's, has a transaction open. */
  public static boolean isUnsynchronized() {
    return !TransactionSynchronizationManager.isActualTransactionActive()
        && !TransactionSynchronizationManager.isSynchronizationActive()
        && TransactionSynchronizationManager.getResourceMap().values().stream()
            .anyMatch(
                bound ->
                    bound instanceof ResourceHolderSupport holder
                        && holder.isSynchronizedWithTransaction());
  }

  /** Such a method joins a test's transaction, but has its own in production. */
  private static boolean isInTransactionalMethod() {
    try {
      return TransactionAspectSupport.currentTransactionStatus().hasTransaction();
    } catch (NoTransactionException none) {
      return false;
    }
  }

  private static boolean isTestActive() {
    try {
      return (Boolean) ClassUtils.forName(TEST, null).getMethod("isActive").invoke(null);
    } catch (ReflectiveOperationException | LinkageError withoutSpringTest) {
      return false;
    }
  }
}
