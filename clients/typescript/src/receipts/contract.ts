/** The contract test of an adapter. */

import assert from "node:assert/strict";

import { within } from "../call/timers.js";
import type { Payload } from "../value/answers.js";
import { AlreadyInProgress, FingerprintMismatch, ReceiptError } from "../value/errors.js";
import { randomUuid } from "../value/uuid.js";
import type { ReceiptAdapter } from "./adapter.js";
import { Database } from "./database.js";
import type { Query } from "./dialects.js";
import type { Lifetime } from "./lifetime.js";
import { Receipt, type ReceiptTerms } from "./protocol.js";
import { Joinable } from "./request.js";
import { sweep } from "./table.js";

const CASE_MS = 30_000;
const GUARD = "implement guardQueries";
const YEAR_MS = 365 * 86_400_000;
const PAYLOAD: Payload = {
  body: Uint8Array.from({ length: 256 }, (_, byte) => byte),
  type: "image/png",
  attributes: { name: "é😀" },
};

/**
 * Tests that an adapter commits, rolls back and isolates as receipts need. Throws an error that
 * names the case that has failed. It needs the table `tenure_receipts` and two connections, and no
 * Tenure cluster. It deletes the rows that it writes. It does not test `transactionAt` or
 * `poolInfo`.
 */
export async function checkAdapter<Tx>(adapter: ReceiptAdapter<Tx>): Promise<void> {
  const scope = `contract-${randomUuid()}`;
  const cases = {
    ...CASES,
    ...(adapter.dialect === "postgresql" ? POSTGRESQL_CASES : MYSQL_CASES),
  };
  const cleaner = new Rig(adapter, scope, "");
  const clean = () =>
    cleaner.run((query) => query`DELETE FROM ${cleaner.table} WHERE scope = ${scope}`);
  for (const [name, check] of Object.entries(cases)) {
    try {
      const checked = check(new Rig(adapter, scope, name)).then(() => true);
      assert.ok(await within(checked, CASE_MS, false), "timed out: are two connections available?");
    } catch (cause) {
      await within(clean(), CASE_MS, []).catch(() => undefined);
      throw new Error(`the adapter fails the case "${name}": ${String(cause)}`, { cause });
    }
  }
  await clean();
}

/** The rows of one case. An effect is a further row of the table, with the step "effect-…". */
class Rig {
  readonly database: Database;
  readonly table: Database["table"];
  /** Is called before each statement. */
  onQuery: () => void = () => undefined;
  readonly #key: { sql: string };

  constructor(
    readonly adapter: ReceiptAdapter,
    private readonly scope: string,
    private readonly key: string,
  ) {
    const query: ReceiptAdapter["query"] = (...given) => {
      this.onQuery();
      return adapter.query(...given);
    };
    const transaction = adapter.transaction.bind(adapter);
    const errorCode = (error: unknown) => adapter.errorCode?.(error);
    const { dialect, schema } = adapter;
    const guardQueries: ReceiptAdapter["guardQueries"] = (tx, guard) =>
      adapter.guardQueries?.(tx, guard);
    this.database = new Database({ dialect, schema, transaction, query, errorCode, guardQueries });
    this.table = this.database.table;
    this.#key = { sql: dialect === "mysql" ? "`key`" : "key" };
  }

  run<T>(work: (query: Query) => Promise<T>): Promise<T> {
    return this.database.transaction(work);
  }

  /** Writes the receipt. Its body has an effect, and then does `more`. */
  write(
    more?: (query: Query, tx: unknown, lifetime: Lifetime) => unknown,
    terms: Partial<ReceiptTerms> = {},
  ) {
    const { database, key, scope } = this;
    const receipt = new Receipt(database, { scope, key, step: "", fingerprint: "aa", ...terms });
    return receipt.write(async (tx, lifetime) => {
      const query = database.queryIn(tx);
      await this.haveEffect(query);
      await more?.(query, tx, lifetime);
      return PAYLOAD;
    });
  }

  async haveEffect(query: Query): Promise<void> {
    await query`INSERT INTO ${this.table} (scope, ${this.#key}, step, attempt, written_at)
VALUES (${this.scope}, ${this.key}, ${`effect-${randomUuid()}`}, '', now())`;
  }

  /** Writes a further receipt as a savepoint of an open transaction. */
  join(tx: unknown, outer: Lifetime, body: () => Promise<Payload>) {
    const savepoints = new Joinable(outer, tx, Promise.resolve(false), "request").savepoints();
    const { key, scope } = this;
    return new Receipt(savepoints, { scope, key, step: "joined", outer }).write(body);
  }

  /** How many receipts and effects have committed. */
  async rows(): Promise<number> {
    const { key, scope, table } = this;
    const rows = await this.run(
      (query) => query`SELECT step FROM ${table} WHERE scope = ${scope} AND ${this.#key} = ${key}`,
    );
    return rows.length;
  }

  async backdate(): Promise<void> {
    const { key, scope, table } = this;
    await this.run(
      (query) => query`UPDATE ${table} SET written_at = '1900-01-01 00:00:00'
WHERE scope = ${scope} AND ${this.#key} = ${key}`,
    );
  }
}

type Cases = Record<string, (rig: Rig) => Promise<void>>;

const CASES: Cases = {
  values: async (rig) => {
    const given = { a: "é'\\ %s ? $1 😀", b: "", c: null };
    const type = { sql: rig.adapter.dialect === "mysql" ? "CHAR" : "text" };
    const rows = await rig.run(
      (query) =>
        query`SELECT CAST(${given.a} AS ${type}) AS a, CAST(${given.b} AS ${type}) AS b, CAST(${given.c} AS ${type}) AS c`,
    );
    assert.deepEqual(rows, [given]);
    assert.equal(await rig.rows(), 0);
  },

  "commit and replay": async (rig) => {
    assert.equal(await rig.write(), "written");
    assert.deepEqual(await rig.write(), { found: PAYLOAD });
    await assert.rejects(rig.write(undefined, { fingerprint: "bb" }), FingerprintMismatch);
    assert.equal(await rig.rows(), 2);
  },

  rollback: async (rig) => {
    const error = new Error("the body has failed");
    await assert.rejects(
      rig.write(() => Promise.reject(error)),
      error,
    );
    assert.equal(await rig.rows(), 0, "rows have committed although the body threw");
    assert.equal(await rig.write(), "written");
  },

  nesting: async (rig) => {
    const undo = new Error("the outer transaction rolls back");
    let inner: unknown;
    const outer = rig.run(async () => {
      // An adapter may refuse to nest.
      inner = await rig.write().catch(() => undefined);
      throw undo;
    });
    await assert.rejects(outer, undo);
    assert.equal(
      await rig.rows(),
      inner === "written" ? 2 : 0,
      "the transaction is only a savepoint",
    );
  },

  "late query": async (rig) => {
    let kept: Query | undefined;
    await rig.write((query) => (kept = query));
    await assert.rejects(async () => kept?.(["SELECT 1"]), `a query runs after its body: ${GUARD}`);
  },

  race: async (rig) => {
    let second: Promise<unknown> | undefined;
    await rig.write(
      () =>
        new Promise<void>((resolve, reject) => {
          rig.onQuery = resolve;
          second = rig.write();
          second.catch(reject);
        }),
    );
    assert.deepEqual(await second, { found: PAYLOAD });
    assert.equal(await rig.rows(), 2);
  },

  "failed statement": async (rig) => {
    await assert.rejects(rig.run((query) => query`SELECT no_such_column FROM ${rig.table}`));
  },

  sweep: async (rig) => {
    await rig.write();
    await rig.write(undefined, { step: "second" });
    await rig.backdate();
    await rig.write(undefined, { step: "fresh" });
    assert.equal(await sweep(rig.adapter, { olderThanMs: 99 * YEAR_MS, batch: 3 }), 4);
    assert.equal(await rig.rows(), 2);
  },
};

const MYSQL_CASES: Cases = {
  // InnoDB ends the whole transaction after a deadlock.
  "ended transaction": async (rig) => {
    let error: unknown;
    const skipDuplicate = async (query: Query, tx: unknown, lifetime: Lifetime) => {
      const die = () =>
        query`ROLLBACK`.then(() => Promise.reject(new AlreadyInProgress(0, "", null)));
      error = await rig.join(tx, lifetime, die).catch((thrown: unknown) => thrown);
      await rig.haveEffect(query);
    };
    await assert.rejects(rig.write(skipDuplicate), "a transaction that has ended commits");
    assert.ok(error instanceof ReceiptError, `a joined receipt reports ${String(error)}`);
    assert.equal(await rig.rows(), 0, `a query runs after the end of its transaction: ${GUARD}`);
  },
};

const POSTGRESQL_CASES: Cases = {
  "one transaction": async (rig) => {
    await rig.write(async () => {
      assert.equal(await rig.rows(), 0, "another transaction sees rows that have not committed");
    });
  },

  "bounded wait": async (rig) => {
    await rig.write(() => assert.rejects(rig.write(undefined, { waitMs: 50 })));
    assert.equal(await rig.rows(), 2);
  },

  "query that is not awaited": async (rig) => {
    const forget = (query: Query) => {
      query`SELECT 1`.then(() => query`SELECT 1 / 0`).catch(() => undefined);
    };
    const outcome = await rig.write(forget).catch(() => undefined);
    assert.equal(
      await rig.rows(),
      outcome === "written" ? 2 : 0,
      `a rollback counts as a commit: ${GUARD}`,
    );
  },

  "refused commit": async (rig) => {
    let isFinished = false;
    const violate = async (query: Query) => {
      await query`CREATE TEMP TABLE tenure_contract (n int UNIQUE DEFERRABLE INITIALLY DEFERRED) ON COMMIT DROP`;
      await query`INSERT INTO tenure_contract VALUES (1), (1)`;
      isFinished = true;
    };
    await assert.rejects(rig.write(violate), "the error of the commit is not reported");
    assert.deepEqual([isFinished, await rig.rows()], [true, 0]);
  },
};
