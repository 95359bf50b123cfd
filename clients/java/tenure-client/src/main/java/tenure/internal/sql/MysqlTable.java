package tenure.internal.sql;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.sql.SQLException;
import java.util.Optional;
import tenure.internal.sql.ReceiptTable.Failure;
import tenure.internal.sql.ReceiptTable.Result;
import tenure.internal.sql.ReceiptTable.Row;

/** Receipts in MySQL and MariaDB. Text travels as hex, so the character set plays no part. */
final class MysqlTable extends ReceiptTable {
  private static final String SCHEMA =
      """
      CREATE TABLE IF NOT EXISTS tenure_receipts (
        scope VARBINARY(512) NOT NULL,
        `key` VARBINARY(1020) NOT NULL,
        step VARBINARY(256) NOT NULL,
        fingerprint VARBINARY(128),
        attempt VARBINARY(32) NOT NULL,
        result MEDIUMBLOB,
        result_type VARBINARY(255),
        result_attributes MEDIUMBLOB,
        written_at DATETIME(6) NOT NULL,
        PRIMARY KEY (scope, `key`, step),
        INDEX tenure_receipts_written_at (written_at)
      ) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;
      """;

  private static final String CLAIM =
      """
      /*M! SET STATEMENT innodb_lock_wait_timeout = %1$s, lock_wait_timeout = %1$s FOR */
      INSERT IGNORE INTO tenure_receipts (scope, `key`, step, fingerprint, attempt, written_at)
      VALUES (UNHEX(?), UNHEX(?), UNHEX(?), UNHEX(?), UNHEX(?), UTC_TIMESTAMP(6))
      """;

  private static final String STORE =
      """
      UPDATE tenure_receipts SET result = UNHEX(?), result_type = UNHEX(?),
        result_attributes = UNHEX(?)
      WHERE scope = UNHEX(?) AND `key` = UNHEX(?) AND step = UNHEX(?) AND attempt = UNHEX(?)
        AND result IS NULL
      """;

  private static final String READ =
      """
      SELECT HEX(fingerprint) AS fingerprint, HEX(attempt) AS attempt, HEX(result) AS result,
        HEX(result_type) AS result_type,
        HEX(result_attributes) AS result_attributes
      FROM tenure_receipts WHERE scope = UNHEX(?) AND `key` = UNHEX(?)
        AND step = UNHEX(?)
      """;

  private static final String SWEEP =
      """
      DELETE FROM tenure_receipts
        WHERE written_at < UTC_TIMESTAMP(6) - INTERVAL %s MICROSECOND ORDER BY written_at LIMIT %s
      """;

  private static final String COUNT =
      """
      SELECT CAST(ROW_COUNT() AS CHAR) AS deleted
      """;

  MysqlTable(String schema) {
    super(schema, "`");
  }

  @Override
  public String schema() {
    return named(SCHEMA);
  }

  @Override
  public boolean claim(Session<?> db, Key key, String fingerprint, String attempt, long waitMs)
      throws SQLException {
    int changed =
        db.execute(
            named(CLAIM.formatted((waitMs + 999) / 1000)),
            hex(key.scope()),
            hex(key.key()),
            hex(key.step()),
            hex(fingerprint),
            hex(attempt));
    return changed < 0
        ? read(db, key).filter(row -> row.attempt().equals(attempt)).isPresent()
        : changed == 1;
  }

  @Override
  public boolean store(Session<?> db, Key key, String attempt, Result result) throws SQLException {
    int changed =
        db.execute(
            named(STORE),
            HEX.formatHex(result.body()),
            hex(result.type()),
            hex(result.attributes()),
            hex(key.scope()),
            hex(key.key()),
            hex(key.step()),
            hex(attempt));
    return changed < 0
        ? read(db, key).filter(row -> row.isFinishedBy(attempt)).isPresent()
        : changed == 1;
  }

  @Override
  public void delete(Session<?> db, Key key) throws SQLException {
    String delete =
        "DELETE FROM tenure_receipts WHERE scope = UNHEX(?) AND `key` = UNHEX(?) AND step ="
            + " UNHEX(?)";
    db.execute(named(delete), hex(key.scope()), hex(key.key()), hex(key.step()));
  }

  @Override
  public Optional<Row> read(Session<?> db, Key key) throws SQLException {
    return select(READ + "LOCK IN SHARE MODE", db, key);
  }

  @Override
  public Optional<Row> peek(Session<?> db, Key key) throws SQLException {
    return select(READ, db, key);
  }

  private Optional<Row> select(String sql, Session<?> db, Key key) throws SQLException {
    return db.query(named(sql), hex(key.scope()), hex(key.key()), hex(key.step())).stream()
        .findFirst()
        .map(row ->
            new Row(
                text(row[0]), text(row[1]), new Result(bytes(row[2]), text(row[3]), text(row[4]))));
  }

  @Override
  public int sweep(Session<?> db, long olderThanMs, int batch) throws SQLException {
    int deleted = db.execute(named(SWEEP.formatted(olderThanMs * 1000, batch)));
    return deleted < 0 ? Integer.parseInt(db.row(COUNT)[0]) : deleted;
  }

  @Override
  public Failure classify(SQLException error) {
    return switch (error.getErrorCode()) {
      case 1020, 1213 -> Failure.CONFLICT;
      case 1205 -> Failure.LOCK_TIMEOUT;
      case 1049, 1146 -> Failure.NO_TABLE;
      default ->
          String.valueOf(error.getSQLState()).startsWith("23") ? Failure.CONSTRAINT : Failure.OTHER;
    };
  }

  @Override
  public boolean showsEndedTransaction(SQLException error) {
    return classify(error) == Failure.CONFLICT
        || error.getErrorCode() == 1305
        || super.showsEndedTransaction(error);
  }

  private static String hex(String text) {
    return text == null ? null : HEX.formatHex(text.getBytes(UTF_8));
  }

  private static String text(String hex) {
    return hex == null ? null : new String(bytes(hex), UTF_8);
  }
}
