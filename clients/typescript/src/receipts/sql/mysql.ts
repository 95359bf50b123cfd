/** The statements for MySQL and MariaDB. `crates/client/src/receipts/sql.rs` explains them. */

import {
  type Columns,
  type Failure,
  type Name,
  type Query,
  type Row,
  type Statements,
  type Verbatim,
  textOfHex,
  toHex,
} from "../dialects.js";

const FAILURES: Record<string, Failure | undefined> = {
  1020: "conflict",
  1213: "conflict",
  1205: "locked",
  1062: "constraint",
  1146: "no table",
};

const hex = (text: string | null) => (text === null ? null : toHex(text));
const whole = (number: number) => ({ sql: BigInt(Math.ceil(number)).toString() });

export const mysql: Statements = {
  quote: "`",
  placeholder: () => "?",
  codeField: "errno",
  classify: (code) => FAILURES[code],

  schema: (table) => `CREATE TABLE IF NOT EXISTS ${table} (
  scope VARBINARY(512) NOT NULL,
  \`key\` VARBINARY(1020) NOT NULL,
  step VARBINARY(256) NOT NULL,
  fingerprint VARBINARY(128),
  attempt VARBINARY(32) NOT NULL,
  result MEDIUMBLOB,
  result_type VARBINARY(255),
  result_attributes MEDIUMBLOB,
  written_at DATETIME(6) NOT NULL,
  PRIMARY KEY (scope, \`key\`, step),
  INDEX tenure_receipts_written_at (written_at)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;`,

  async claim(query, table, claim) {
    const [scope, key, step] = [hex(claim.scope), hex(claim.key), hex(claim.step)];
    const attempt = hex(claim.attempt);
    const read = () => select(query, table, claim, "SELECT", " LOCK IN SHARE MODE");
    const store = async ({ attributes, result, type }: Columns) => {
      await query`
UPDATE ${table} SET result = UNHEX(${result}), result_type = UNHEX(${hex(type)}), result_attributes = UNHEX(${hex(attributes)})
WHERE scope = UNHEX(${scope}) AND \`key\` = UNHEX(${key}) AND step = UNHEX(${step})
  AND attempt = UNHEX(${attempt}) AND result IS NULL`;
      const stored = await read();
      return stored?.attempt === claim.attempt && stored.result !== null;
    };
    const discard = async () => {
      const isOwn = (await read())?.attempt === claim.attempt;
      await query`
DELETE FROM ${table} WHERE scope = UNHEX(${scope}) AND \`key\` = UNHEX(${key}) AND step = UNHEX(${step})
  AND attempt = UNHEX(${attempt})`;
      return isOwn;
    };
    const wait = whole(claim.waitMs / 1000);
    await query`/*M! SET STATEMENT innodb_lock_wait_timeout = ${wait}, lock_wait_timeout = ${wait} FOR */
INSERT IGNORE INTO ${table} (scope, \`key\`, step, fingerprint, attempt, written_at)
VALUES (UNHEX(${scope}), UNHEX(${key}), UNHEX(${step}), UNHEX(${hex(claim.fingerprint)}), UNHEX(${attempt}), UTC_TIMESTAMP(6))`;
    const row = await read();
    return row?.attempt === claim.attempt && row.result === null ? { store, discard } : row;
  },

  read(query, table, name, waitMs) {
    if (waitMs === undefined) {
      return select(query, table, name);
    }
    // Only MariaDB runs the first comment, and only MySQL knows the hint.
    const limit = `lock_wait_timeout = ${whole(waitMs / 1000).sql}`;
    return select(
      query,
      table,
      name,
      `/*M! SET STATEMENT ${limit} FOR */ SELECT /*+ SET_VAR(${limit}) */`,
    );
  },

  async isolation(query) {
    const [row] =
      await query`SELECT /*!80000 @@transaction_isolation AS level, */ /*M! @@tx_isolation AS level, */ 1`;
    return row?.["level"] ?? "unknown";
  },

  async hasRolledBack(query, failure) {
    if (failure !== "locked") {
      return failure === "conflict";
    }
    const [row] = await query`SELECT IF(@@innodb_rollback_on_timeout, 'yes', 'no') AS whole`;
    return row?.["whole"] !== "no";
  },

  async sweep(query, table, olderThanMs, batch) {
    await query`
DELETE FROM ${table} WHERE written_at < UTC_TIMESTAMP(6) - INTERVAL ${whole(olderThanMs * 1000)} MICROSECOND
ORDER BY written_at LIMIT ${whole(batch)}`;
    const [counted] = await query`SELECT CAST(ROW_COUNT() AS CHAR) AS deleted`;
    return Number(counted?.["deleted"]);
  },
};

async function select(
  query: Query,
  table: Verbatim,
  name: Name,
  verb = "SELECT",
  lock = "",
): Promise<Row | undefined> {
  const [scope, key, step] = [hex(name.scope), hex(name.key), hex(name.step)];
  const [row] = await query`
${{ sql: verb }} HEX(fingerprint) AS fingerprint, HEX(attempt) AS attempt, HEX(result) AS result,
  HEX(result_type) AS type, HEX(result_attributes) AS attributes
FROM ${table} WHERE scope = UNHEX(${scope}) AND \`key\` = UNHEX(${key}) AND step = UNHEX(${step})${{ sql: lock }}`;
  return (
    row && {
      fingerprint: textOfHex(row["fingerprint"]),
      attempt: textOfHex(row["attempt"]),
      result: row["result"] ?? null,
      type: textOfHex(row["type"]),
      attributes: textOfHex(row["attributes"]),
    }
  );
}
