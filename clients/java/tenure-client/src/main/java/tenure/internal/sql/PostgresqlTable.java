package tenure.internal.sql;

import java.math.BigDecimal;
import java.sql.SQLException;
import java.util.Optional;
import tenure.internal.sql.ReceiptTable.Failure;
import tenure.internal.sql.ReceiptTable.Result;
import tenure.internal.sql.ReceiptTable.Row;

/** Receipts in PostgreSQL. */
final class PostgresqlTable extends ReceiptTable {
  private static final String SCHEMA =
      """
      CREATE TABLE IF NOT EXISTS tenure_receipts (
        scope text COLLATE "C" NOT NULL,
        key text COLLATE "C" NOT NULL,
        step text COLLATE "C" NOT NULL,
        fingerprint text,
        attempt text NOT NULL,
        result bytea,
        result_type text,
        result_attributes text,
        written_at timestamptz NOT NULL,
        PRIMARY KEY (scope, key, step)
      );
      CREATE INDEX IF NOT EXISTS tenure_receipts_written_at ON tenure_receipts (written_at);
      """;

  /** A statement waits for its table while it is parsed, so the claim cannot set its own limit. */
  private static final String LIMIT_WAIT =
      """
      WITH previous AS MATERIALIZED (SELECT current_setting('lock_timeout') AS timeout)
      SELECT timeout, set_config('lock_timeout', CAST(? AS text), true) AS limited FROM previous
      """;

  private static final String CLAIM =
      """
      WITH claim AS (
        INSERT INTO tenure_receipts (scope, key, step, fingerprint, attempt, written_at)
        VALUES (CAST(? AS text), CAST(? AS text), CAST(? AS text), CAST(? AS text),
          CAST(? AS text), statement_timestamp())
        ON CONFLICT (scope, key, step) DO NOTHING
        RETURNING set_config('tenure.claims', left(concat(attempt,
          current_setting('tenure.claims', true)), 3200), true)
      )
      SELECT CAST(inserted AS text) AS claimed,
        (pg_identify_object(CAST('pg_class' AS regclass), CAST(CAST(? AS text) AS regclass),
          0)).identity AS receipts,
        set_config('lock_timeout', CAST(? AS text), true) AS restored
      FROM (SELECT count(*) AS inserted FROM claim) AS counted
      """;

  private static final String STORE =
      """
      WITH own AS (SELECT CAST(? AS text) AS scope, CAST(? AS text) AS key,
        CAST(? AS text) AS step, CAST(? AS text) AS attempt)
      INSERT INTO tenure_receipts AS r (scope, key, step, attempt, result, result_type,
        result_attributes, written_at)
      SELECT scope, key, step, '', decode(CAST(? AS text), 'hex'), CAST(? AS text),
        CAST(? AS text), statement_timestamp() FROM own
      WHERE CASE WHEN strpos(current_setting('tenure.claims', true), attempt) > 0 THEN true
        ELSE (SELECT attempt FROM tenure_receipts WHERE (scope, key, step) = (own.scope, own.key,
          own.step)) = attempt END
      ON CONFLICT (scope, key, step) DO UPDATE
      SET result = excluded.result, result_type = excluded.result_type,
        result_attributes = excluded.result_attributes
      WHERE r.attempt = (SELECT attempt FROM own) AND r.result IS NULL
      RETURNING attempt,
        CASE current_setting('synchronous_commit') WHEN 'off'
          THEN set_config('synchronous_commit', 'on', true) END AS raised
      """;

  private static final String READ =
      """
      SELECT fingerprint, attempt, encode(result, 'hex') AS result, result_type,
        result_attributes FROM tenure_receipts
      WHERE scope = CAST(? AS text) AND key = CAST(? AS text) AND step = CAST(? AS text)
      """;

  private static final String SWEEP =
      """
      WITH due AS MATERIALIZED (
        SELECT scope, key, step FROM tenure_receipts
          WHERE written_at < now() - make_interval(secs => CAST(CAST(? AS text) AS float8))
        LIMIT CAST(CAST(? AS text) AS int8) FOR UPDATE SKIP LOCKED
      ),
      gone AS (DELETE FROM tenure_receipts AS r USING due WHERE (r.scope, r.key,
        r.step) = (due.scope, due.key, due.step) RETURNING 1)
      SELECT CAST(count(*) AS text) AS deleted FROM gone
      """;

  PostgresqlTable(String schema) {
    super(schema, "\"");
  }

  @Override
  public String schema() {
    return named(SCHEMA);
  }

  @Override
  public boolean claim(Session<?> db, Key key, String fingerprint, String attempt, long waitMs)
      throws SQLException {
    String previous = db.row(LIMIT_WAIT, Long.toString(waitMs))[0];
    String[] row =
        db.row(
            named(CLAIM), key.scope(), key.key(), key.step(), fingerprint, attempt, name, previous);
    // The qualified name stays right if the body changes the search path.
    name = row[1];
    return row[0].equals("1");
  }

  @Override
  public boolean store(Session<?> db, Key key, String attempt, Result result) throws SQLException {
    return db
        .query(
            named(STORE),
            key.scope(),
            key.key(),
            key.step(),
            attempt,
            HEX.formatHex(result.body()),
            result.type(),
            result.attributes())
        .stream()
        .anyMatch(row -> attempt.equals(row[0]));
  }

  @Override
  public void delete(Session<?> db, Key key) throws SQLException {
    String delete = "DELETE FROM tenure_receipts WHERE scope = ? AND key = ? AND step = ?";
    db.execute(named(delete), key.scope(), key.key(), key.step());
  }

  @Override
  public Optional<Row> read(Session<?> db, Key key) throws SQLException {
    return db.query(named(READ), key.scope(), key.key(), key.step()).stream()
        .findFirst()
        .map(row -> new Row(row[0], row[1], new Result(bytes(row[2]), row[3], row[4])));
  }

  @Override
  public int sweep(Session<?> db, long olderThanMs, int batch) throws SQLException {
    String seconds = BigDecimal.valueOf(olderThanMs, 3).toPlainString();
    return Integer.parseInt(db.row(named(SWEEP), seconds, Integer.toString(batch))[0]);
  }

  @Override
  public Failure classify(SQLException error) {
    String state = String.valueOf(error.getSQLState());
    return switch (state) {
      case "40001", "40P01" -> Failure.CONFLICT;
      case "55P03" -> Failure.LOCK_TIMEOUT;
      case "42P01", "3F000" -> Failure.NO_TABLE;
      default -> state.startsWith("23") ? Failure.CONSTRAINT : Failure.OTHER;
    };
  }
}
