package tenure;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import javax.sql.DataSource;
import tenure.internal.Time;
import tenure.internal.sql.JdbcAdapter;
import tenure.internal.sql.ReceiptTable;
import tenure.internal.sql.Transaction;

/**
 * Exactly-once writes to a SQL database. A receipt is a row in the table {@code tenure_receipts}
 * that commits in the same transaction as your writes, and holds their result. A later transaction
 * with the same key returns that result instead of running, until {@link #sweep} deletes the row.
 */
public final class Receipts {
  /** No receipt is older, and each database can subtract this from today. */
  private static final Duration LONGEST = Duration.ofDays(200 * 365);

  private Receipts() {}

  /**
   * Makes database writes happen exactly once for the key {@code name}, without a Tenure cluster:
   * runs {@code body} in a SQL transaction that also stores its result in a {@linkplain Receipts
   * receipt} row. If that row already exists, returns the stored result without running {@code
   * body}, until a sweep deletes the row. {@code fingerprint} is a request hash of 16 to 128 hex
   * digits, or null. If the call and the row both have a hash, and they differ, the call throws
   * {@link FingerprintMismatchException}. {@link Lease#transaction} uses the same row, so either
   * method replays the other's result.
   */
  public static <T, X extends Throwable> T transaction(
      DataSource database,
      Name name,
      String fingerprint,
      Codec<T> codec,
      ReceiptOptions receipt,
      TransactionBody<T, X> body)
      throws SQLException, X {
    return ReceiptOwner.withoutLease(name, fingerprint).transaction(database, codec, receipt, body);
  }

  /**
   * Makes database writes happen exactly once for the key {@code name}, without a Tenure cluster:
   * runs {@code body} in a SQL transaction that also stores its result in a {@linkplain Receipts
   * receipt} row. If that row already exists, returns the stored result without running {@code
   * body}, until a sweep deletes the row. {@code fingerprint} is a request hash of 16 to 128 hex
   * digits, or null. If the call and the row both have a hash, and they differ, the call throws
   * {@link FingerprintMismatchException}. The result is stored as JSON.
   */
  public static <T, X extends Throwable> T transaction(
      DataSource database, Name name, String fingerprint, Class<T> type, TransactionBody<T, X> body)
      throws SQLException, X {
    return transaction(
        database, name, fingerprint, Codec.json(type), ReceiptOptions.defaults(), body);
  }

  /**
   * Makes database writes happen exactly once for the key {@code name}, without a Tenure cluster:
   * runs {@code body} in a SQL transaction that also stores its result in a {@linkplain Receipts
   * receipt} row. If that row already exists, returns the stored result without running {@code
   * body}, until a sweep deletes the row. {@code fingerprint} is a request hash of 16 to 128 hex
   * digits, or null. If the call and the row both have a hash, and they differ, the call throws
   * {@link FingerprintMismatchException}. The connection must be in auto-commit mode, and stays
   * open.
   */
  public static <T, X extends Throwable> T transaction(
      Connection database,
      Name name,
      String fingerprint,
      Codec<T> codec,
      ReceiptOptions receipt,
      TransactionBody<T, X> body)
      throws SQLException, X {
    return ReceiptOwner.withoutLease(name, fingerprint).transaction(database, codec, receipt, body);
  }

  /**
   * Makes database writes happen exactly once for the key {@code name}, without a Tenure cluster:
   * runs {@code body} in a SQL transaction that also stores its result in a {@linkplain Receipts
   * receipt} row. If that row already exists, returns the stored result without running {@code
   * body}, until a sweep deletes the row. {@code fingerprint} is a request hash of 16 to 128 hex
   * digits, or null. If the call and the row both have a hash, and they differ, the call throws
   * {@link FingerprintMismatchException}. The adapter's database library runs the transaction, and
   * {@code body} receives its transaction object.
   */
  public static <Tx, T, X extends Throwable> T transaction(
      ReceiptAdapter<Tx> database,
      Name name,
      String fingerprint,
      Codec<T> codec,
      ReceiptOptions receipt,
      ReceiptAdapter.Body<Tx, T, X> body)
      throws SQLException, X {
    return ReceiptOwner.withoutLease(name, fingerprint).transaction(database, codec, receipt, body);
  }

  /**
   * Returns the SQL statements that create the table {@code tenure_receipts}, for your migration.
   * {@code dialect} is {@code postgresql}, {@code mysql} or {@code mariadb}. Nothing is executed.
   */
  public static String schema(String dialect) {
    return schema(dialect, ReceiptOptions.defaults());
  }

  /**
   * Returns the SQL statements that create the table {@code tenure_receipts} in the {@linkplain
   * ReceiptOptions#schema schema} that {@code options} names. {@code dialect} is {@code
   * postgresql}, {@code mysql} or {@code mariadb}. Nothing is executed.
   */
  public static String schema(String dialect, ReceiptOptions options) {
    return ReceiptTable.of("dialect", dialect, options.schema).schema();
  }

  /**
   * Deletes the rows of {@code tenure_receipts} that were written more than {@code olderThan} ago,
   * and returns their number. Their keys are then no longer protected by a receipt. The rows are
   * deleted in transactions of 1000.
   */
  public static long sweep(DataSource database, Duration olderThan) throws SQLException {
    return sweep(database, olderThan, 1000);
  }

  /**
   * Deletes the rows of {@code tenure_receipts} that were written more than {@code olderThan} ago,
   * and returns their number. Their keys are then no longer protected by a receipt. Each
   * transaction deletes up to {@code batch} rows.
   */
  public static long sweep(DataSource database, Duration olderThan, int batch) throws SQLException {
    return sweep(database, olderThan, batch, ReceiptOptions.defaults());
  }

  /**
   * Deletes the rows of {@code tenure_receipts} that were written more than {@code olderThan} ago,
   * and returns their number. Their keys are then no longer protected by a receipt. Each
   * transaction deletes up to {@code batch} rows. {@code options} names the table's schema.
   */
  public static long sweep(
      DataSource database, Duration olderThan, int batch, ReceiptOptions options)
      throws SQLException {
    return sweep(
        JdbcAdapter.of(database, Transaction.DEFAULT_ISOLATION), olderThan, batch, options);
  }

  /**
   * Deletes the rows of {@code tenure_receipts} that were written more than {@code olderThan} ago,
   * and returns their number. Their keys are then no longer protected by a receipt. The adapter
   * begins one transaction per {@code batch} rows, so call this method outside a transaction.
   */
  public static <Tx> long sweep(
      ReceiptAdapter<Tx> database, Duration olderThan, int batch, ReceiptOptions options)
      throws SQLException {
    long olderThanMs =
        Time.checked("olderThan", olderThan).compareTo(LONGEST) > 0
            ? LONGEST.toMillis()
            : olderThan.plusNanos(Time.MS - 1).toMillis();
    if (batch < 1) {
      throw new InvalidArgumentException("batch", "must be at least 1");
    }
    long total = 0;
    for (int deleted = batch; deleted == batch; total += deleted) {
      deleted =
          new AdapterCall<Tx, Integer>(database)
              .run(db -> {
                if (database.join(db.transaction()).isPresent()) {
                  throw new InvalidArgumentException(
                      "database", "a sweep commits each batch, so call it outside a transaction");
                }
                ReceiptTable table =
                    ReceiptTable.of("database", database.dialect(db.transaction()), options.schema);
                try {
                  return table.sweep(db, olderThanMs, batch);
                } catch (SQLException | RuntimeException error) {
                  checkTableExists(database, table, error);
                  throw error;
                }
              });
    }
    return total;
  }

  /** {@code table} is null if no transaction has begun. */
  static ReceiptTable.Failure classify(
      ReceiptAdapter<?> adapter, ReceiptTable table, Throwable error) {
    return table == null
        ? ReceiptTable.Failure.OTHER
        : adapter.sqlError(error).map(table::classify).orElse(ReceiptTable.Failure.OTHER);
  }

  static void checkTableExists(ReceiptAdapter<?> adapter, ReceiptTable table, Throwable error) {
    if (classify(adapter, table, error) == ReceiptTable.Failure.NO_TABLE) {
      throw new ReceiptException(
          table.named("the table tenure_receipts does not exist. Create it with:\n")
              + table.schema(),
          error);
    }
  }
}
