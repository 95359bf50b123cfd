package tenure;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.LinkedHashSet;
import java.util.Set;
import java.util.concurrent.locks.ReadWriteLock;
import java.util.concurrent.locks.ReentrantReadWriteLock;
import java.util.stream.Stream;

/**
 * A body's view of its connection. It ends with the body, so that a thread which the body left
 * behind cannot write after the rollback, or in the next borrower's transaction.
 */
final class BodyConnection {
  /** These methods send no query. {@code cancel} must reach a query that {@link #end} waits for. */
  private static final Set<String> NO_QUERIES =
      Set.of(
          "abort",
          "cancel",
          "clearWarnings",
          "getAutoCommit",
          "getLargeUpdateCount",
          "getUpdateCount",
          "isReadOnly",
          "isWrapperFor");

  private final Connection real;
  private final Connection view;

  /** Each running call has the read lock. */
  private final ReadWriteLock calls = new ReentrantReadWriteLock();

  private volatile boolean hasEnded;
  private volatile Throwable lateFailure;

  private BodyConnection(Connection real) {
    this.real = real;
    view = (Connection) guard(real);
  }

  static <T> T run(Connection connection, TransactionBody<T, ?> body) throws Throwable {
    BodyConnection guarded = new BodyConnection(connection);
    T value;
    try {
      value = body.run(guarded.view);
    } finally {
      guarded.end();
    }
    if (guarded.lateFailure != null) {
      throw new ReceiptException(
          "a statement that the body did not wait for has failed", guarded.lateFailure);
    }
    return value;
  }

  /** Waits for the calls that are still running. */
  private void end() {
    hasEnded = true;
    calls.writeLock().lock();
    calls.writeLock().unlock();
  }

  /** The proxy also has the driver's own interfaces, such as {@code PGConnection}. */
  private Object guard(Object target) {
    Set<Class<?>> interfaces = new LinkedHashSet<>();
    addInterfaces(target.getClass(), interfaces);
    return Proxy.newProxyInstance(
        target.getClass().getClassLoader(),
        interfaces.toArray(Class<?>[]::new),
        (proxy, method, arguments) ->
            switch (method.getName()) {
              case "equals" -> proxy == arguments[0];
              case "hashCode", "toString" -> invoke(target, method, arguments);
              case "isClosed" -> hasEnded || (boolean) invoke(target, method, arguments);
              case "close" -> hasEnded && target == real ? null : invoke(target, method, arguments);
              case "isValid" -> !hasEnded && (boolean) call(target, method, arguments);
              default ->
                  NO_QUERIES.contains(method.getName())
                      ? invoke(target, method, arguments)
                      : call(target, method, arguments);
            });
  }

  private static void addInterfaces(Class<?> type, Set<Class<?>> to) {
    if (type.isInterface()
        && !type.isSealed()
        && Modifier.isPublic(type.getModifiers())
        && type.getModule().isExported(type.getPackageName())) {
      to.add(type);
    } else {
      Stream.concat(Stream.of(type.getInterfaces()), Stream.ofNullable(type.getSuperclass()))
          .forEach(parent -> addInterfaces(parent, to));
    }
  }

  private Object call(Object target, Method method, Object[] arguments) throws Throwable {
    calls.readLock().lock();
    try {
      if (hasEnded) {
        throw new ReceiptException("the receipt's transaction has ended", null);
      }
      Object result = invoke(target, method, arguments);
      Class<?> type = method.getReturnType();
      if (type == Connection.class) {
        return view;
      }
      return result instanceof Statement && type.isInterface() ? guard(result) : result;
    } catch (SQLException error) {
      if (hasEnded) {
        lateFailure = error;
      }
      throw error;
    } finally {
      calls.readLock().unlock();
    }
  }

  private static Object invoke(Object target, Method method, Object[] arguments) throws Throwable {
    try {
      return method.invoke(target, arguments);
    } catch (InvocationTargetException error) {
      throw error.getCause();
    }
  }
}
