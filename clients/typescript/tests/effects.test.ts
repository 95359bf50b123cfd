/** Which statements count as writes. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { type Effect, effectOf } from "../src/receipts/sql/effects.js";

const STATEMENTS: Record<Effect, string[]> = {
  none: ["SAVEPOINT a", "rollback to a", "SET LOCAL ROLE b", "SELECT 1", "SELECT now();"],
  read: [
    "SELECT nextval('s') FROM t",
    "/* update */ SELECT count(*), coalesce(max(n), 0) FROM t WHERE a IN (1) AND b = 'delete f(x)'",
    'SELECT "update", updated_at, n::numeric(9, 2) FROM t -- insert into',
    "WITH r(n) AS (SELECT n FROM t) (SELECT * FROM r) UNION (SELECT CAST(1 AS char(2)))",
    "SELECT acos(cos(radians(lat))), minute(at), name::character varying(9) FROM t",
  ],
  lock: [
    "SELECT * FROM t FOR UPDATE",
    "select n from t lock in share mode",
    "SELECT pg_advisory_xact_lock(1)",
    "LOCK TABLE t",
  ],
  call: ["SELECT deposit(1)", 'SELECT * FROM app."Deposit" (1)'],
  write: [
    " insert into t values (1)",
    "-- note\nUPDATE t SET n = 1",
    "WITH gone AS (DELETE FROM t RETURNING n) SELECT * FROM gone",
    "SELECT 1; TRUNCATE t",
    "SELECT * INTO copy FROM t",
    "CALL deposit(1)",
  ],
};

test("a statement's text shows its effect", () => {
  for (const dialect of ["postgresql", "mysql"] as const) {
    for (const [effect, statements] of Object.entries(STATEMENTS)) {
      for (const sql of statements) {
        const own = dialect === "mysql" ? sql.replaceAll('"', "`") : sql;
        assert.equal(effectOf(own, dialect), effect, own);
      }
    }
  }
});

test("a string ends where its dialect ends it", () => {
  assert.equal(effectOf("SELECT 'a\\'; DELETE FROM t --'", "postgresql"), "write");
  assert.equal(effectOf("SELECT 'a\\'; DELETE FROM t --'", "mysql"), "none");
  assert.equal(effectOf("SELECT $x$; DELETE $$ $x$ FROM t WHERE n = $1", "postgresql"), "read");
});
