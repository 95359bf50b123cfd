package tenure.internal.sql;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import javax.sql.DataSource;

/** Creates the receipt table while other instances may be starting, or serving requests. */
public final class TableCreation {
  private TableCreation() {}

  /** {@code schema} is null for the connection's own. */
  public static void createIfAbsent(DataSource database, String schema) throws SQLException {
    try (Connection connection = database.getConnection()) {
      ReceiptTable table =
          ReceiptTable.of("database", connection.getMetaData().getDatabaseProductName(), schema);
      boolean autoCommit = connection.getAutoCommit();
      connection.setAutoCommit(false);
      try {
        // PostgreSQL's IF NOT EXISTS still needs privileges, and waits for open transactions.
        if (!exists(connection, table)) {
          create(connection, table);
        }
      } finally {
        connection.setAutoCommit(autoCommit);
      }
    }
  }

  private static boolean exists(Connection connection, ReceiptTable table) throws SQLException {
    try (Statement statement = connection.createStatement()) {
      statement.execute(table.named("SELECT 1 FROM tenure_receipts WHERE 1 = 0"));
      return true;
    } catch (SQLException error) {
      if (table.classify(error) != ReceiptTable.Failure.NO_TABLE) {
        throw error;
      }
      return false;
    } finally {
      connection.rollback();
    }
  }

  private static void create(Connection connection, ReceiptTable table) throws SQLException {
    try (Statement statement = connection.createStatement()) {
      for (String sql : table.schema().split(";\n")) {
        statement.execute(sql);
      }
      connection.commit();
    } catch (SQLException error) {
      connection.rollback();
      // On PostgreSQL, the slower of two instances fails with a unique violation.
      if (!exists(connection, table)) {
        throw error;
      }
    }
  }
}
