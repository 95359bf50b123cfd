/** The statements for PostgreSQL. `crates/client/src/receipts/sql.rs` explains them. */

import type { Columns, Failure, Query, Row, Statements } from "../dialects.js";

const FAILURES: Record<string, Failure | undefined> = {
  "40001": "conflict",
  "40P01": "conflict",
  "55P03": "locked",
  "42P01": "no table",
};

export const postgresql: Statements = {
  quote: '"',
  placeholder: (place) => `$${String(place)}`,
  codeField: "code",
  classify: (code) => FAILURES[code] ?? (/^23...$/.test(code) ? "constraint" : undefined),

  schema: (table) => `CREATE TABLE IF NOT EXISTS ${table} (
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
CREATE INDEX IF NOT EXISTS tenure_receipts_written_at ON ${table} (written_at);`,

  async claim(query, named, { attempt, fingerprint, key, scope, step, waitMs }) {
    const previous = await limitWait(query, waitMs);
    const [claim] = await query`
WITH claim AS (
  INSERT INTO ${named} (scope, key, step, fingerprint, attempt, written_at)
  VALUES (CAST(${scope} AS text), CAST(${key} AS text), CAST(${step} AS text),
    CAST(${fingerprint} AS text), CAST(${attempt} AS text), statement_timestamp())
  ON CONFLICT (scope, key, step) DO NOTHING
  RETURNING set_config('tenure.claims', left(concat(attempt, current_setting('tenure.claims', true)), 3200), true)
)
SELECT CAST(inserted AS text) AS claimed,
  (pg_identify_object(CAST('pg_class' AS regclass), CAST(CAST(${named.sql} AS text) AS regclass), 0)).identity AS receipts,
  set_config('lock_timeout', CAST(${previous} AS text), true) AS restored
FROM (SELECT count(*) AS inserted FROM claim) AS counted`;
    if (typeof claim?.["receipts"] !== "string") {
      throw new TypeError("the adapter's query must return the rows as an array of objects");
    }
    // The qualified name, because the body may change `search_path`.
    const table = { sql: claim["receipts"] };
    const store = async ({ attributes, result, type }: Columns) => {
      const [stored] = await query`
WITH own AS (SELECT CAST(${scope} AS text) AS scope, CAST(${key} AS text) AS key,
  CAST(${step} AS text) AS step, CAST(${attempt} AS text) AS attempt)
INSERT INTO ${table} AS r (scope, key, step, attempt, result, result_type, result_attributes, written_at)
SELECT scope, key, step, '', decode(CAST(${result} AS text), 'hex'), CAST(${type} AS text),
  CAST(${attributes} AS text), statement_timestamp() FROM own
WHERE CASE WHEN strpos(current_setting('tenure.claims', true), attempt) > 0 THEN true
  ELSE (SELECT attempt FROM ${table} WHERE (scope, key, step) = (own.scope, own.key, own.step)) = attempt END
ON CONFLICT (scope, key, step) DO UPDATE
SET result = excluded.result, result_type = excluded.result_type, result_attributes = excluded.result_attributes
WHERE r.attempt = (SELECT attempt FROM own) AND r.result IS NULL
RETURNING attempt,
  CASE current_setting('synchronous_commit') WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END AS raised`;
      return stored?.["attempt"] === attempt;
    };
    const discard = async () => {
      const deleted = await query`
DELETE FROM ${table} WHERE scope = CAST(${scope} AS text) AND key = CAST(${key} AS text)
  AND step = CAST(${step} AS text) AND attempt = CAST(${attempt} AS text)
RETURNING attempt`;
      return deleted.length === 1;
    };
    if (claim["claimed"] === "1") {
      return { store, discard };
    }
    return this.read(query, table, { scope, key, step });
  },

  async isolation(query) {
    const [row] = await query`SELECT current_setting('transaction_isolation') AS level`;
    return String(row?.["level"]);
  },

  async read(query, table, { key, scope, step }, waitMs) {
    if (waitMs !== undefined) {
      await limitWait(query, Math.ceil(waitMs));
    }
    const [row] = await query`
SELECT fingerprint, attempt, encode(result, 'hex') AS result, result_type AS type, result_attributes AS attributes
FROM ${table}
WHERE scope = CAST(${scope} AS text) AND key = CAST(${key} AS text) AND step = CAST(${step} AS text)`;
    return row as Row | undefined;
  },

  async sweep(query, table, olderThanMs, batch) {
    const [swept] = await query`
WITH due AS MATERIALIZED (
  SELECT scope, key, step FROM ${table}
  WHERE written_at < now() - make_interval(secs => CAST(CAST(${String(olderThanMs / 1000)} AS text) AS float8))
  LIMIT CAST(CAST(${String(batch)} AS text) AS int8) FOR UPDATE SKIP LOCKED
),
gone AS (DELETE FROM ${table} AS r USING due WHERE (r.scope, r.key, r.step) = (due.scope, due.key, due.step) RETURNING 1)
SELECT CAST(count(*) AS text) AS deleted FROM gone`;
    return Number(swept?.["deleted"]);
  },
};

/**
 * Sets `lock_timeout` for the transaction, and returns its previous value. A statement waits for its
 * table while it is parsed, so it cannot set its own limit.
 */
async function limitWait(query: Query, waitMs: number): Promise<string | null> {
  const [row] = await query`
WITH previous AS MATERIALIZED (SELECT current_setting('lock_timeout') AS timeout)
SELECT timeout, set_config('lock_timeout', CAST(${String(waitMs)} AS text), true) AS limited FROM previous`;
  return row?.["timeout"] ?? null;
}
