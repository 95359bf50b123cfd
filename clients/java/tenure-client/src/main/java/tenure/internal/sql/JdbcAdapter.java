package tenure.internal.sql;

import static java.util.Objects.requireNonNull;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;
import javax.sql.DataSource;
import tenure.ReceiptAdapter;
import tenure.internal.Time;

/** Receipts on a JDBC connection, whose transaction is plain JDBC's or Spring's. */
public final class JdbcAdapter implements ReceiptAdapter<JdbcAdapter.Handle> {
  private static final int MAX_QUERY_SECONDS = 86_400;

  private final Transaction.Source database;

  /** In seconds. With 0, the driver's own setting applies. */
  private int queryTimeout;

  /** {@code transaction} is null for a read outside a transaction. */
  public record Handle(Connection connection, Transaction transaction) {}

  public JdbcAdapter(Transaction.Source database) {
    this.database = database;
  }

  public static JdbcAdapter of(DataSource database, int isolation) {
    requireNonNull(database, "database");
    return new JdbcAdapter(() -> TransactionProvider.INSTALLED.begin(database, isolation));
  }

  /**
   * Reads a committed receipt on a connection of its own, without waiting for a writer. A locked
   * table ends the read after {@code timeout}, rounded up to whole seconds.
   */
  public static Optional<ReceiptTable.Row> peek(
      DataSource database, String schema, ReceiptTable.Key key, Duration timeout)
      throws SQLException {
    JdbcAdapter adapter = of(database, Transaction.DEFAULT_ISOLATION);
    adapter.queryTimeout = (int) Math.min(MAX_QUERY_SECONDS, (Time.millis(timeout) + 999) / 1000);
    try (Connection connection = database.getConnection()) {
      if (Drivers.isInTransaction(connection).orElse(false)) {
        // The data source shares the caller's connection, which sees uncommitted receipts.
        return Optional.empty();
      }
      boolean wasAutoCommit = connection.getAutoCommit();
      connection.setAutoCommit(true);
      try {
        Handle handle = new Handle(connection, null);
        return ReceiptTable.of("database", adapter.dialect(handle), schema)
            .peek(new Session<>(adapter, handle), key);
      } finally {
        connection.setAutoCommit(wasAutoCommit);
      }
    }
  }

  @Override
  public String dialect(Handle handle) throws SQLException {
    return handle.connection.getMetaData().getDatabaseProductName();
  }

  @Override
  public void transaction(Consumer<Handle> work) throws SQLException {
    try (Transaction transaction = database.begin()) {
      work.accept(new Handle(transaction.connection(), transaction));
      transaction.commit();
    }
  }

  @Override
  public List<Object[]> query(Handle handle, String sql, String... values) throws SQLException {
    try (PreparedStatement statement = handle.connection.prepareStatement(sql)) {
      if (queryTimeout > 0) {
        statement.setQueryTimeout(queryTimeout);
      }
      List<Object[]> rows = new ArrayList<>();
      ResultSet result = bind(statement, values).execute() ? statement.getResultSet() : null;
      while (result != null && result.next()) {
        Object[] row = new Object[result.getMetaData().getColumnCount()];
        for (int column = 0; column < row.length; column++) {
          row[column] = result.getString(column + 1);
        }
        rows.add(row);
      }
      return rows;
    }
  }

  @Override
  public int execute(Handle handle, String sql, String... values) throws SQLException {
    try (PreparedStatement statement = handle.connection.prepareStatement(sql)) {
      return bind(statement, values).executeUpdate();
    }
  }

  private static PreparedStatement bind(PreparedStatement statement, String[] values)
      throws SQLException {
    for (int i = 0; i < values.length; i++) {
      statement.setString(i + 1, values[i]);
    }
    return statement;
  }

  @Override
  public void runBody(Handle handle, Runnable body) {
    handle.transaction.runBody(body);
  }

  /** A wrapped error may be that of a hook that ran after the commit. */
  @Override
  public Optional<SQLException> sqlError(Throwable error) {
    return error instanceof SQLException ofDriver ? Optional.of(ofDriver) : Optional.empty();
  }

  @Override
  public Optional<Outer<Handle>> join(Handle handle) {
    return handle.transaction.outer().map(Joined::new);
  }

  private record Joined(Outer<Connection> outer) implements Outer<Handle> {
    @Override
    public void whenEnded(Check<Handle> check, Consumer<Boolean> report) {
      outer.whenEnded(reader -> check.passes(new Handle(reader, null)), report);
    }

    @Override
    public void setRollbackOnly() {
      outer.setRollbackOnly();
    }
  }
}
