package tenure.spring.web;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.lang.reflect.Method;
import java.sql.SQLException;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.WeakHashMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import javax.sql.DataSource;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import tenure.internal.spring.ManagedDataSource;

/**
 * Limits the request transactions on one connection pool. If they took all connections, handlers
 * that need a second one would wait for each other.
 */
final class PoolQueue {
  /** JDBC has no pool size, so these are the getters of the pools that Spring Boot supports. */
  private static final Map<String, String> SIZE_GETTERS =
      Map.of(
          "com.zaxxer.hikari.HikariDataSource", "getMaximumPoolSize",
          "org.apache.commons.dbcp2.BasicDataSource", "getMaxTotal",
          "org.apache.tomcat.jdbc.pool.DataSource", "getMaxActive",
          "oracle.ucp.jdbc.PoolDataSource", "getMaxPoolSize");

  private static final Map<Class<?>, Method> POOLS = installedPools();

  /** By pool and limit, so that filters share them. */
  private static final Map<Object, Map<Integer, Semaphore>> QUEUES =
      Collections.synchronizedMap(new WeakHashMap<>());

  private PoolQueue() {}

  private static Map<Class<?>, Method> installedPools() {
    Map<Class<?>, Method> pools = new HashMap<>();
    ClassLoader loader = PoolQueue.class.getClassLoader();
    SIZE_GETTERS.forEach((name, getter) -> {
      if (ClassUtils.isPresent(name, loader)) {
        Class<?> type = ClassUtils.resolveClassName(name, loader);
        pools.put(type, ClassUtils.getMethod(type, getter));
      }
    });
    return pools;
  }

  /** Waits for a turn, and returns the task that ends it. */
  static Runnable enter(Settings settings) throws Refusal {
    DataSource database = ManagedDataSource.of(settings.database().get()).getTargetDataSource();
    if (TransactionSynchronizationManager.hasResource(database)) {
      // An outer filter's transaction has its connection already.
      return () -> {};
    }
    Semaphore turns = queueOf(database, settings.transactionLimit());
    try {
      if (turns.tryAcquire(settings.queueTimeout().toNanos(), NANOSECONDS)) {
        return turns::release;
      }
    } catch (InterruptedException shutdown) {
      Thread.currentThread().interrupt();
    }
    throw new Refusal(Code.TOO_MANY_RUNNING);
  }

  /** For each request, because a routing data source has a pool per tenant. */
  private static Semaphore queueOf(DataSource database, Integer configured) {
    Object pool = database;
    int size = 0;
    for (var known : POOLS.entrySet()) {
      Object found = unwrap(database, known.getKey());
      if (found != null) {
        pool = found;
        size = (int) ReflectionUtils.invokeMethod(known.getValue(), found);
      }
    }
    int limit =
        configured != null ? configured : size > 0 ? Math.max(1, size - 1) : Integer.MAX_VALUE;
    return QUEUES
        .computeIfAbsent(pool, absent -> new ConcurrentHashMap<>())
        .computeIfAbsent(limit, absent -> new Semaphore(limit, true));
  }

  private static Object unwrap(DataSource database, Class<?> type) {
    try {
      return type.isInstance(database)
          ? database
          : database.isWrapperFor(type) ? database.unwrap(type) : null;
    } catch (SQLException | RuntimeException unsupported) {
      return null;
    }
  }
}
