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
 * The table {@code tenure_receipts}. A receipt is a row that {@link Lease#transaction} commits
 * together with an effect. It holds the result, and suppresses its key until it is swept.
 */
public final class Receipts {
  /** No receipt is older, and each database can subtract this from today. */
  private static final Duration LONGEST = Duration.ofDays(200 * 365);

  private Receipts() {}

  /**
   * Runs {@code body} in a SQL transaction that also stores its result as a {@linkplain Receipts
   * receipt}, or returns the result of an existing receipt. No lease or cluster is involved, and
   * {@code fingerprint} may be null. {@link Lease#transaction} uses the same row, so each replays
   * the other's receipt.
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
   * Runs {@code body} in a SQL transaction that also stores its result as a {@linkplain Receipts
   * receipt}, or returns the result of an existing receipt. No lease or cluster is involved, and
   * {@code fingerprint} may be null. The result is stored as JSON, with the default options.
   */
  public static <T, X extends Throwable> T transaction(
      DataSource database, Name name, String fingerprint, Class<T> type, TransactionBody<T, X> body)
      throws SQLException, X {
    return transaction(
        database, name, fingerprint, Codec.json(type), ReceiptOptions.defaults(), body);
  }

  /**
   * Runs {@code body} in a SQL transaction that also stores its result as a {@linkplain Receipts
   * receipt}, or returns the result of an existing receipt. No lease or cluster is involved, and
   * {@code fingerprint} may be null. The connection must be in auto-commit mode, and stays open.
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
   * Runs {@code body} in a SQL transaction that also stores its result as a {@linkplain Receipts
   * receipt}, or returns the result of an existing receipt. No lease or cluster is involved, and
   * {@code fingerprint} may be null. The adapter's database library owns the transaction, and the
   * body receives its transaction object.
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
   * The statements that create the table in {@code postgresql}, {@code mysql} or {@code mariadb}.
   */
  public static String schema(String dialect) {
    return schema(dialect, ReceiptOptions.defaults());
  }

  /**
   * Returns the statements that create the receipt table for {@code postgresql}, {@code mysql} or
   * {@code mariadb}, in the {@linkplain ReceiptOptions#schema schema} that the options name.
   */
  public static String schema(String dialect, ReceiptOptions options) {
    return ReceiptTable.of("dialect", dialect, options.schema).schema();
  }

  /**
   * Deletes the receipts that are older than {@code olderThan}, and returns their number. Each
   * batch of 1000 has its own transaction.
   */
  public static long sweep(DataSource database, Duration olderThan) throws SQLException {
    return sweep(database, olderThan, 1000);
  }

  /** Deletes old receipts, in one transaction for each batch. Returns their number. */
  public static long sweep(DataSource database, Duration olderThan, int batch) throws SQLException {
    return sweep(database, olderThan, batch, ReceiptOptions.defaults());
  }

  /**
   * Deletes the receipts that are older than {@code olderThan}, and returns their number. Each
   * batch has its own transaction. The table is in the {@linkplain ReceiptOptions#schema schema}
   * that the options name.
   */
  public static long sweep(
      DataSource database, Duration olderThan, int batch, ReceiptOptions options)
      throws SQLException {
    return sweep(
        JdbcAdapter.of(database, Transaction.DEFAULT_ISOLATION), olderThan, batch, options);
  }

  /**
   * Deletes the receipts that are older than {@code olderThan}, and returns their number. Each
   * batch has its own transaction, which the adapter begins.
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
              .run(
                  db -> {
                    if (database.join(db.transaction()).isPresent()) {
                      throw new InvalidArgumentException(
                          "database",
                          "a sweep commits each batch, so call it outside a transaction");
                    }
                    ReceiptTable table =
                        ReceiptTable.of(
                            "database", database.dialect(db.transaction()), options.schema);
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
