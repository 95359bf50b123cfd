package tenure.internal.spring;

import java.util.Optional;
import org.springframework.transaction.NoTransactionException;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.ResourceHolderSupport;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import tenure.internal.sql.OpenTransaction;
import tenure.internal.sql.TransactionProvider.Ambient;

/** Finds out which transaction Spring has open on this thread. */
public final class AmbientTransaction {
  private static final String TEST = "org.springframework.test.context.transaction.TestTransaction";

  private static final boolean HAS_TESTS = ClassUtils.isPresent(TEST, null);

  private AmbientTransaction() {}

  public static Ambient current() {
    if (!TransactionSynchronizationManager.isActualTransactionActive()) {
      return isUnsynchronized() ? Ambient.UNREPORTED : Ambient.NONE;
    }
    return isOfTest() && method().isEmpty() ? Ambient.OF_A_TEST : Ambient.OPEN;
  }

  /** Empty also in a listener that runs after the transaction's end. */
  public static Optional<OpenTransaction> open() {
    if (!TransactionSynchronizationManager.isActualTransactionActive()
        || !TransactionSynchronizationManager.isSynchronizationActive()) {
      return Optional.empty();
    }
    boolean isReadOnly =
        TransactionSynchronizationManager.isCurrentTransactionReadOnly()
            || (Libraries.HAS_JDBC && TransactionGuard.isReadOnlyInRequest());
    return Optional.of(new SpringTransaction(!isReadOnly, isOfTest()));
  }

  /** In a test's transaction, a method counts as it would in production. */
  public static boolean mayWrite() {
    return open()
        .map(open ->
            open.isOfTest()
                ? method().filter(status -> !status.isReadOnly()).isPresent()
                : open.mayWrite())
        .orElseGet(AmbientTransaction::isUnsynchronized);
  }

  /** The watch lasts as long as the lock, because Hibernate may write only at the commit. */
  public static Runnable watchLoadedEntities() {
    if (!Libraries.HAS_HIBERNATE || !PersistenceContexts.isAnyOpen()) {
      return () -> {};
    }
    Runnable end = PersistenceContexts.watchStaleWrites();
    Optional<OpenTransaction> holder = open().filter(it -> it.mayWrite() && !it.isOfTest());
    if (holder.isEmpty()) {
      return end;
    }
    var unused = holder.get().enlist(() -> {}, end);
    return () -> {};
  }

  /** A template's own transaction has no name, and a test's has that of the test. */
  private static boolean isOfTest() {
    return HAS_TESTS
        && TransactionSynchronizationManager.getCurrentTransactionName() != null
        && method().filter(TransactionStatus::isNewTransaction).isEmpty()
        && isTestActive();
  }

  /** Whether a manager without synchronization, such as Kafka's, has a transaction open. */
  public static boolean isUnsynchronized() {
    return !TransactionSynchronizationManager.isActualTransactionActive()
        && !TransactionSynchronizationManager.isSynchronizationActive()
        && TransactionSynchronizationManager.getResourceMap().values().stream()
            .anyMatch(bound ->
                bound instanceof ResourceHolderSupport holder
                    && holder.isSynchronizedWithTransaction());
  }

  /** A {@code @Transactional} method joins a test's transaction, but has its own in production. */
  private static Optional<TransactionStatus> method() {
    try {
      return Optional.of(TransactionAspectSupport.currentTransactionStatus())
          .filter(TransactionStatus::hasTransaction);
    } catch (NoTransactionException none) {
      return Optional.empty();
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
