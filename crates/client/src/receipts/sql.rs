//! The statements on `tenure_receipts`. The clients in other languages follow the same design.
//! `docs/internals/receipts.md` has the protocol.

/// The SQL statements that create the table `tenure_receipts` in PostgreSQL. Put them in a
/// migration: the client never runs them.
pub const SCHEMA: &str = r#"CREATE TABLE IF NOT EXISTS tenure_receipts (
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
"#;

pub(super) mod postgres {
    /// A statement waits for its table while it is parsed, so the claim cannot set its own limit.
    pub(crate) const LIMIT_WAIT: &str = "\
WITH previous AS MATERIALIZED (SELECT current_setting('lock_timeout') AS timeout)
SELECT timeout, set_config('lock_timeout', CAST($1 AS text), true) AS limited FROM previous";
    /// Restores the previous limit, so that the wait does not apply to the body. Also returns the
    /// table's qualified name for the later statements, in case the body changes `search_path`.
    pub(crate) const CLAIM: &str = "\
WITH claim AS (
  INSERT INTO tenure_receipts (scope, key, step, fingerprint, attempt, written_at)
  VALUES (CAST($1 AS text), CAST($2 AS text), CAST($3 AS text), CAST($4 AS text), CAST($5 AS text), statement_timestamp())
  ON CONFLICT (scope, key, step) DO NOTHING
  RETURNING set_config('tenure.claims', left(concat(attempt, current_setting('tenure.claims', true)), 3200), true)
)
SELECT CAST(inserted AS text) AS claimed,
  (pg_identify_object(CAST('pg_class' AS regclass), CAST(CAST($6 AS text) AS regclass), 0)).identity AS receipts,
  set_config('lock_timeout', CAST($7 AS text), true) AS restored
FROM (SELECT count(*) AS inserted FROM claim) AS counted";
    /// Has succeeded if it returns the call's own `attempt`. An `UPDATE` could take predicate locks on a
    /// whole page or table, so that unrelated keys abort each other under SERIALIZABLE.
    ///
    /// The upsert must not insert a row if the body has rolled the claim back. So the setting
    /// `tenure.claims`, which a rollback restores, lists the last 100 claims. The row is read only if
    /// its attempt is missing there.
    pub(crate) const STORE: &str = "\
WITH own AS (SELECT CAST($1 AS text) AS scope, CAST($2 AS text) AS key, CAST($3 AS text) AS step, CAST($4 AS text) AS attempt)
INSERT INTO tenure_receipts AS r (scope, key, step, attempt, result, result_type, result_attributes, written_at)
SELECT scope, key, step, '', decode(CAST($5 AS text), 'hex'), CAST($6 AS text), CAST($7 AS text), statement_timestamp() FROM own
WHERE CASE WHEN strpos(current_setting('tenure.claims', true), attempt) > 0 THEN true
  ELSE (SELECT attempt FROM tenure_receipts WHERE (scope, key, step) = (own.scope, own.key, own.step)) = attempt END
ON CONFLICT (scope, key, step) DO UPDATE
SET result = excluded.result, result_type = excluded.result_type, result_attributes = excluded.result_attributes
WHERE r.attempt = (SELECT attempt FROM own) AND r.result IS NULL
RETURNING attempt,
  CASE current_setting('synchronous_commit') WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END AS raised";
    pub(crate) const READ: &str = "\
SELECT fingerprint, attempt, encode(result, 'hex') AS result, result_type, result_attributes FROM tenure_receipts
WHERE scope = CAST($1 AS text) AND key = CAST($2 AS text) AND step = CAST($3 AS text)";
    /// Deletes by primary key, because `ctid` is not unique in a partitioned table.
    pub(crate) const SWEEP: &str = "\
WITH due AS MATERIALIZED (
  SELECT scope, key, step FROM tenure_receipts WHERE written_at < now() - make_interval(secs => CAST(CAST($1 AS text) AS float8))
  LIMIT CAST(CAST($2 AS text) AS int8) FOR UPDATE SKIP LOCKED
),
gone AS (DELETE FROM tenure_receipts AS r USING due WHERE (r.scope, r.key, r.step) = (due.scope, due.key, due.step) RETURNING 1)
SELECT CAST(count(*) AS text) AS deleted FROM gone";
}

/// All values travel as hex, so that the connection's character set plays no part.
///
/// A claim or a store has succeeded if it changes one row. If the adapter reports no row count, the
/// client reads the row and compares `attempt`.
pub(super) mod mysql {
    pub(crate) const SCHEMA: &str = "\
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
";
    /// Follows the row and table lock timeouts, which only MariaDB can set for one statement.
    pub(crate) const CLAIM: &str = "\
INSERT IGNORE INTO tenure_receipts (scope, `key`, step, fingerprint, attempt, written_at)
VALUES (UNHEX(?), UNHEX(?), UNHEX(?), UNHEX(?), UNHEX(?), UTC_TIMESTAMP(6))";
    pub(crate) const STORE: &str = "\
UPDATE tenure_receipts SET result = UNHEX(?), result_type = UNHEX(?), result_attributes = UNHEX(?)
WHERE scope = UNHEX(?) AND `key` = UNHEX(?) AND step = UNHEX(?) AND attempt = UNHEX(?) AND result IS NULL";
    /// Takes a shared lock, because a plain read could use a snapshot from before the other commit.
    pub(crate) const READ: &str = "\
SELECT HEX(fingerprint) AS fingerprint, HEX(attempt) AS attempt, HEX(result) AS result, HEX(result_type) AS result_type,
  HEX(result_attributes) AS result_attributes
FROM tenure_receipts WHERE scope = UNHEX(?) AND `key` = UNHEX(?) AND step = UNHEX(?) LOCK IN SHARE MODE";
    pub(crate) const COUNT: &str = "SELECT CAST(ROW_COUNT() AS CHAR) AS deleted";
}
