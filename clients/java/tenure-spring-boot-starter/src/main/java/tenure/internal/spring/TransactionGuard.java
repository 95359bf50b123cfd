package tenure.internal.spring;

import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.Advisor;
import org.springframework.aop.PointcutAdvisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.support.AopUtils;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.data.repository.Repository;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/**
 * Watches the {@code @Transactional} methods that run in the body of a receipt's own transaction.
 * Without the receipt, they would have begun their own, with their own isolation level and
 * persistence context.
 */
public final class TransactionGuard implements TransactionSynchronization {
  private static final Log LOG = LogFactory.getLog("tenure.spring.Idempotent");
  private static final ThreadLocal<TransactionGuard> CURRENT = new ThreadLocal<>();
  private static final Set<Method> WARNED = ConcurrentHashMap.newKeySet();

  private final Supplier<Connection> connection;
  private final TransactionStatus status;
  private final boolean hasStatedLevel;

  /** Null without Hibernate. */
  private final ReadOnlyChanges readOnly;

  /** Whether the methods would share a persistence context also without the receipt. */
  private BooleanSupplier isOpenInView;

  /** Each stands for what would have been a whole transaction. */
  private final List<Object> outermostSavepoints = new ArrayList<>();

  private boolean isSuspended;
  private boolean isWholeRequest;
  private boolean hasRolledBack;

  /** How many transactional methods are running. */
  private int depth;

  /** How many bodies of joined receipts are running. */
  private int openReceipts;

  /** Null until a method asks for a level, because reading it takes a round trip. */
  private Integer isolation;

  TransactionGuard(
      Supplier<Connection> connection,
      TransactionStatus status,
      boolean hasStatedLevel,
      ReadOnlyChanges readOnly,
      boolean hadEntityManager) {
    this.connection = connection;
    this.status = status;
    this.hasStatedLevel = hasStatedLevel;
    this.readOnly = readOnly;
    isOpenInView = () -> hadEntityManager;
  }

  void run(Runnable body) {
    if (TransactionSynchronizationManager.isSynchronizationActive()) {
      TransactionSynchronizationManager.registerSynchronization(this);
    }
    TransactionGuard outer = CURRENT.get();
    CURRENT.set(this);
    try {
      body.run();
      if (readOnly != null) {
        readOnly.discard();
      }
    } finally {
      if (outer == null) {
        CURRENT.remove();
      } else {
        CURRENT.set(outer);
      }
      if (readOnly != null) {
        readOnly.keep();
      }
    }
  }

  /** The body is a request's handler. The result tells later whether its work was rolled back. */
  public static BooleanSupplier watchRequest(BooleanSupplier isOpenInView) {
    TransactionGuard guard = CURRENT.get();
    if (guard == null) {
      // The receipt has joined a transaction of an outer filter, which reports its own rollback.
      return () -> false;
    }
    guard.isWholeRequest = true;
    if (!guard.isOpenInView.getAsBoolean()) {
      guard.isOpenInView = isOpenInView;
    }
    return () -> guard.hasRolledBack || guard.status.isRollbackOnly();
  }

  public static boolean isInRequest() {
    TransactionGuard guard = CURRENT.get();
    return guard != null && guard.isWholeRequest && !guard.isSuspended;
  }

  /** A handler's own receipt counts as a transaction that writes. */
  static void beforeSavepoint() {
    if (isInRequest()) {
      CURRENT.get().beforeTransaction(false);
    }
  }

  static void runJoined(Runnable body) {
    TransactionGuard guard = CURRENT.get();
    if (guard == null) {
      body.run();
      return;
    }
    guard.openReceipts++;
    try {
      body.run();
    } finally {
      guard.openReceipts--;
    }
  }

  /** Adds the guard to a transactional bean or repository, just inside Spring's own advice. */
  public static void install(Object bean) {
    if (bean instanceof Advised proxy && !proxy.isFrozen()) {
      Advisor[] advisors = proxy.getAdvisors();
      for (int i = advisors.length - 1; i >= 0; i--) {
        if (advisors[i].getAdvice() instanceof TransactionInterceptor spring
            && spring.getTransactionAttributeSource() != null) {
          MethodInterceptor guard = call -> intercept(call, spring);
          proxy.addAdvisor(
              i + 1,
              advisors[i] instanceof PointcutAdvisor advisor
                  ? new DefaultPointcutAdvisor(advisor.getPointcut(), guard)
                  : new DefaultPointcutAdvisor(guard));
        }
      }
    }
  }

  private static Object intercept(MethodInvocation call, TransactionInterceptor spring)
      throws Throwable {
    TransactionGuard guard = CURRENT.get();
    if (guard == null) {
      return call.proceed();
    }
    Class<?> type = call.getThis() == null ? null : AopUtils.getTargetClass(call.getThis());
    TransactionAttribute wanted =
        spring.getTransactionAttributeSource().getTransactionAttribute(call.getMethod(), type);
    return wanted == null ? call.proceed() : guard.proceed(call, wanted);
  }

  private Object proceed(MethodInvocation call, TransactionAttribute wanted) throws Throwable {
    if (isSuspended) {
      if (!wanted.isReadOnly()
          && TransactionAspectSupport.currentTransactionStatus().isNewTransaction()) {
        warnOnce(
            call.getMethod(),
            "has a transaction of its own, so the receipt does not cover its writes");
      }
      return call.proceed();
    }
    checkIsolation(call.getMethod(), wanted.getIsolationLevel());
    beforeTransaction(wanted.isReadOnly());
    boolean isWatched =
        readOnly != null
            && depth == 0
            && wanted.isReadOnly()
            && !isRepository(call.getThis())
            && !status.isRollbackOnly();
    depth++;
    try {
      Object result =
          isWatched ? readOnly.run(call, isWholeRequest && openReceipts == 0) : call.proceed();
      if (isWholeRequest && depth == 1 && !wanted.isReadOnly() && !status.isRollbackOnly()) {
        // Its commit would have flushed, and the handler expects the ids and errors of that.
        PersistenceContexts.flush();
      }
      return result;
    } finally {
      depth--;
    }
  }

  /** With open-in-view, Spring itself writes earlier changes with the next writing transaction. */
  private void beforeTransaction(boolean isReadOnly) {
    if (readOnly == null || depth > 0) {
      return;
    }
    if (!isOpenInView.getAsBoolean()) {
      readOnly.discard();
    } else if (!isReadOnly) {
      readOnly.keep();
    }
  }

  /**
   * Its read-only methods change nothing, and are called too often to scan the session for each.
   */
  private static boolean isRepository(Object bean) {
    return Libraries.HAS_REPOSITORIES && bean instanceof Repository;
  }

  static void warnOnce(Method method, String problem) {
    if (WARNED.add(method)) {
      LOG.warn(ClassUtils.getQualifiedMethodName(method) + " " + problem);
    }
  }

  private void checkIsolation(Method method, int wanted) {
    if (wanted == TransactionDefinition.ISOLATION_DEFAULT) {
      return;
    }
    try {
      if (isolation == null) {
        isolation = connection.get().getTransactionIsolation();
      }
    } catch (SQLException error) {
      throw new UncategorizedSQLException("isolation level of a receipt", null, error);
    }
    if (isolation >= wanted) {
      return;
    }
    String problem =
        "%s needs the isolation level %s, but joins a receipt's transaction with %s: set isolation on @Idempotent, @IdempotentEndpoint or ReceiptOptions"
            .formatted(
                ClassUtils.getQualifiedMethodName(method), nameOf(wanted), nameOf(isolation));
    if (hasStatedLevel || isWholeRequest) {
      throw new IllegalTransactionStateException(problem);
    }
    // Programs for 0.1 could not state a level, and their calls must keep working.
    LOG.error(problem);
  }

  static String nameOf(int level) {
    return Stream.of(Isolation.values())
        .filter(it -> it.value() == level)
        .map(Isolation::name)
        .findFirst()
        .orElse("NONE");
  }

  @Override
  public void suspend() {
    isSuspended = true;
  }

  @Override
  public void resume() {
    isSuspended = false;
  }

  @Override
  public void savepoint(Object savepoint) {
    if (depth == 0) {
      outermostSavepoints.add(savepoint);
    }
  }

  @Override
  public void savepointRollback(Object savepoint) {
    hasRolledBack |= outermostSavepoints.contains(savepoint);
  }
}
