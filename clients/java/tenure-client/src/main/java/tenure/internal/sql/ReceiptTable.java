package tenure.internal.sql;

import static java.util.Objects.requireNonNull;

import java.sql.SQLException;
import java.util.HexFormat;
import java.util.Locale;
import java.util.Optional;
import java.util.regex.Matcher;
import tenure.InvalidArgumentException;

/**
 * The statements of crates/client/src/receipts/sql.rs, in one dialect. Each call has its own
 * instance.
 */
public abstract sealed class ReceiptTable permits PostgresqlTable, MysqlTable {
  /** The SQLSTATE of a rollback to a savepoint that no longer exists. */
  public static final String NO_SAVEPOINT = "3B001";

  static final String BARE_NAME = "tenure_receipts";
  static final HexFormat HEX = HexFormat.of();

  /** The table as statements name it. */
  String name;

  /** The primary key. */
  public record Key(String scope, String key, String step) {}

  /** The result columns. A null body means unfinished, and a null type no payload. */
  @SuppressWarnings("ArrayRecordComponent") // It is never compared.
  public record Result(byte[] body, String type, String attributes) {}

  public record Row(String fingerprint, String attempt, Result result) {
    public boolean isFinishedBy(String writer) {
      return attempt.equals(writer) && result.body != null;
    }
  }

  /** What an error of the database means. */
  public enum Failure {
    /** A deadlock, or a row that is newer than the snapshot. A new transaction may succeed. */
    CONFLICT,
    CONSTRAINT,
    LOCK_TIMEOUT,
    NO_TABLE,
    OTHER
  }

  ReceiptTable(String schema, String quote) {
    name =
        schema == null
            ? BARE_NAME
            : quote + schema.replace(quote, quote + quote) + quote + "." + BARE_NAME;
  }

  /** Takes the name of a dialect, or JDBC's name of a product. {@code schema} may be null. */
  public static ReceiptTable of(String field, String dialect, String schema) {
    return switch (requireNonNull(dialect, "dialect").toLowerCase(Locale.ROOT)) {
      case "postgresql" -> new PostgresqlTable(schema);
      case "mysql", "mariadb" -> new MysqlTable(schema);
      default ->
          throw new InvalidArgumentException(
              field, "receipts need PostgreSQL, MySQL or MariaDB, not " + dialect);
    };
  }

  /** The statements that create the table. */
  public abstract String schema();

  /** False if the key has a receipt. */
  public abstract boolean claim(
      Session<?> db, Key key, String fingerprint, String attempt, long waitMs) throws SQLException;

  /** False if the claim is gone. */
  public abstract boolean store(Session<?> db, Key key, String attempt, Result result)
      throws SQLException;

  public abstract void delete(Session<?> db, Key key) throws SQLException;

  public abstract Optional<Row> read(Session<?> db, Key key) throws SQLException;

  /** As {@link #read}, without a lock. It needs a fresh snapshot, as in auto-commit mode. */
  public Optional<Row> peek(Session<?> db, Key key) throws SQLException {
    return read(db, key);
  }

  /** Deletes one batch, and returns its size. */
  public abstract int sweep(Session<?> db, long olderThanMs, int batch) throws SQLException;

  public abstract Failure classify(SQLException error);

  /** Whether the error shows that the whole transaction is rolled back, with all savepoints. */
  public boolean showsEndedTransaction(SQLException error) {
    return NO_SAVEPOINT.equals(error.getSQLState());
  }

  /**
   * The statement with this table in place of {@code tenure_receipts}. The index keeps its name.
   */
  public final String named(String statement) {
    return statement.replaceAll("\\b" + BARE_NAME + "\\b", Matcher.quoteReplacement(name));
  }

  static byte[] bytes(String hex) {
    return hex == null ? null : HEX.parseHex(hex);
  }
}
