package tenure.internal.sql;

import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Optional;

/** What the known drivers can tell and JDBC cannot. They are no dependencies, hence reflection. */
public final class Drivers {
  private Drivers() {}

  /** Whether the server has a transaction open, without a round trip. Empty for another driver. */
  public static Optional<Boolean> isInTransaction(Connection db) {
    return postgresqlState(db)
        .map(state -> !state.equals("IDLE"))
        .or(() ->
            get(db, "org.mariadb.jdbc.Connection", "getContext", "getServerStatus")
                .map(flags -> (((Number) flags).intValue() & 1) != 0))
        .or(() ->
            get(
                    db,
                    "com.mysql.cj.jdbc.JdbcConnection",
                    "getSession",
                    "getServerSession",
                    "inTransactionOnServer")
                .map(Boolean.TRUE::equals));
  }

  /** Whether PostgreSQL will turn the commit into a rollback, without a round trip. */
  public static boolean hasFailed(Connection db) {
    return postgresqlState(db).filter("FAILED"::equals).isPresent();
  }

  /**
   * Makes a failed statement undo only itself, as in auto-commit mode, until the result is run.
   * PostgreSQL's driver sends the savepoints without further round trips. MySQL needs none.
   */
  public static Runnable isolateFailures(Connection db) {
    try {
      ClassLoader loader = db.getClass().getClassLoader();
      Class<?> type = Class.forName("org.postgresql.PGConnection", false, loader);
      Class<?> mode = Class.forName("org.postgresql.jdbc.AutoSave", true, loader);
      Object driver = db.unwrap(type);
      Object before = type.getMethod("getAutosave").invoke(driver);
      Method setter = type.getMethod("setAutosave", mode);
      setter.invoke(driver, mode.getField("ALWAYS").get(null));
      return () -> {
        try {
          setter.invoke(driver, before);
        } catch (ReflectiveOperationException error) {
          throw new IllegalStateException(error);
        }
      };
    } catch (ReflectiveOperationException | SQLException | ClassCastException anotherDriver) {
      return () -> {};
    }
  }

  private static Optional<String> postgresqlState(Connection db) {
    return get(db, "org.postgresql.core.BaseConnection", "getTransactionState")
        .map(Object::toString);
  }

  private static Optional<Object> get(Connection db, String type, String... getters) {
    try {
      Object value = db.unwrap(Class.forName(type, false, db.getClass().getClassLoader()));
      for (String getter : getters) {
        value = value == null ? null : value.getClass().getMethod(getter).invoke(value);
      }
      return Optional.ofNullable(value);
    } catch (ReflectiveOperationException | SQLException | ClassCastException anotherDriver) {
      // SQLite's unwrap is a plain cast.
      return Optional.empty();
    }
  }
}
