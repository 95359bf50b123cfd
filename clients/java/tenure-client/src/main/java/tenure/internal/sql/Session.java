package tenure.internal.sql;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import tenure.ReceiptAdapter;

/** An adapter with one of its transactions. */
public record Session<Tx>(ReceiptAdapter<Tx> adapter, Tx transaction) {
  /** A library may give a column as bytes. */
  public List<String[]> query(String sql, String... values) throws SQLException {
    return adapter.query(transaction, sql, values).stream()
        .map(row ->
            Arrays.stream(row)
                .map(column ->
                    column instanceof byte[] bytes
                        ? new String(bytes, UTF_8)
                        : Objects.toString(column, null))
                .toArray(String[]::new))
        .toList();
  }

  /** The number of changed rows, or -1. */
  public int execute(String sql, String... values) throws SQLException {
    return adapter.execute(transaction, sql, values);
  }

  /** The only row of a statement that always has one. */
  String[] row(String sql, String... values) throws SQLException {
    List<String[]> rows = query(sql, values);
    if (rows.size() != 1) {
      throw new IllegalStateException(
          "the receipt adapter returned " + rows.size() + " rows for a statement that has one");
    }
    return rows.get(0);
  }
}
