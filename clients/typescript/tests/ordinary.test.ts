/** Receipts in ordinary code: with and without a key, after the body, and while the table is locked. */

import assert from "node:assert/strict";
import { after, describe, test } from "node:test";

import express from "express";
import knex from "knex";

import { knexAdapter } from "../examples/knex-adapter.js";
import { idempotency, transactionOf } from "../src/express.js";
import * as forFetch from "../src/fetch.js";
import { AlreadyInProgress, ReceiptError, newAttempt } from "../src/index.js";
import { type ReceiptAdapter, transaction, withTransaction } from "../src/receipts.js";
import { Database } from "../src/receipts/database.js";
import { checkAdapter } from "../src/testing.js";
import { latch, until } from "./conditions.js";
import { LIBRARIES, closePools, insert, mysqlPool, onDrizzle, pool, rows } from "./libraries.js";
import { Node } from "./scripted.js";
import { FRAMEWORKS, ask } from "./services.js";

after(closePools);

const quiet = { warn: () => 0 };

/** Sends one request to a handler whose records are forgotten at once. An empty key is left out. */
async function post(db: ReceiptAdapter, key: string, handle: (request: Request) => unknown) {
  const options = { receipt: db, optional: true, log: quiet };
  const wrap = forFetch.idempotency(new Node().client(), "shop", () => "ada", options);
  const route = wrap(async (request) => (await handle(request), new Response()));
  const headers = key === "" ? {} : { "idempotency-key": key };
  return (await route(new Request("http://shop/", { method: "POST", headers }))).status;
}

for (const [name, library] of Object.entries(LIBRARIES)) {
  test(`withTransaction on ${name} writes once with a key, and each time without`, async () => {
    const { db } = library;
    const key = newAttempt();
    const handle = () =>
      withTransaction(db, async (tx) => {
        await library.insert(tx, key);
        const failing = withTransaction(db, async (inner) => {
          await library.insert(inner, key);
          throw new RangeError();
        });
        await assert.rejects(failing, RangeError);
      });
    const counts = [];
    for (const sent of [key, key, "", ""]) {
      assert.equal(await post(db, sent, handle), 200);
      counts.push(await library.rows(key));
    }
    assert.deepEqual(counts, [1, 1, 2, 3]);
  });

  test(`a receipt on ${name} keeps its limits while a migration locks its table`, async () => {
    const isMysql = library.db.dialect === "mysql";
    // Other test files share the table on MySQL.
    const db = isMysql ? { ...library.db, schema: await mysqlCopy() } : library.db;
    const migration = isMysql ? await mysqlPool.getConnection() : await pool.connect();
    const send = (sql: string) =>
      (migration as { query(sql: string): Promise<unknown> }).query(sql);
    await send(
      isMysql
        ? `LOCK TABLES ${db.schema ?? ""}.tenure_receipts WRITE`
        : "BEGIN; LOCK tenure_receipts",
    );
    let settled: PromiseSettledResult<unknown>[] | undefined;
    void Promise.allSettled([
      transaction(db, "s", newAttempt(), () => 1, { waitMs: 50 }),
      new Database(db).finished({ scope: "s", key: "k", step: "" }, 50),
    ]).then((all) => (settled = all));
    const [claim, read] = await until(() => settled ?? false).finally(async () => {
      await send(isMysql ? "UNLOCK TABLES" : "ROLLBACK");
      migration.release();
    });
    assert.ok(claim?.status === "rejected" && claim.reason instanceof AlreadyInProgress);
    assert.equal(read?.status, "rejected");
  });
}

async function mysqlCopy(): Promise<string> {
  await mysqlPool.query("CREATE DATABASE IF NOT EXISTS tenure_migration");
  await mysqlPool.query(
    "CREATE TABLE IF NOT EXISTS tenure_migration.tenure_receipts LIKE tenure_receipts",
  );
  return "tenure_migration";
}

test("a transaction can be joined again from inside that of another database", async () => {
  const [first, second] = [LIBRARIES.pg.db, { ...LIBRARIES.pg.db }];
  for (const key of [newAttempt(), ""]) {
    const name = newAttempt();
    const write = (tx: unknown) => LIBRARIES.pg.insert(tx, name);
    const inSecond = async () => {
      let isSettled = false;
      const joined = withTransaction(first, write).finally(() => (isSettled = true));
      await Promise.all([joined, until(() => isSettled)]);
      const undone = withTransaction(first, async (tx) => {
        await write(tx);
        throw new RangeError();
      });
      await assert.rejects(undone, RangeError);
    };
    const handle = () => withTransaction(first, () => withTransaction(second, inSecond));
    assert.equal(await post(first, key, handle), 200);
    assert.equal(await LIBRARIES.pg.rows(name), 1);
  }
});

test("another database's transaction can outlive the savepoint that began it", async () => {
  const [first, second] = [LIBRARIES.pg.db, { ...LIBRARIES.pg.db }];
  const name = newAttempt();
  await withTransaction(first, async (tx) => {
    let phase = "starting";
    let later: Promise<void> | undefined;
    await withTransaction(first, async () => {
      later = withTransaction(second, async () => {
        phase = "begun";
        await until(() => phase === "released");
        await LIBRARIES.pg.insert(tx, name);
      });
      await until(() => phase === "begun");
    });
    phase = "released";
    await later;
  });
  assert.equal(await LIBRARIES.pg.rows(name), 1);
});

test("work after a response is ordinary work, unless the request was rolled back", async () => {
  const { db } = LIBRARIES.pg;
  for (const fails of [false, true]) {
    const [key, responded] = [newAttempt(), latch()];
    let late: Promise<unknown> | undefined;
    await post(db, key, () => {
      late = responded.opened.then(() => withTransaction(db, (tx) => LIBRARIES.pg.insert(tx, key)));
      assert.ok(!fails);
    }).catch(() => undefined);
    responded.open();
    await (fails ? assert.rejects(late ?? assert.fail(), ReceiptError) : late);
    assert.equal(await rows(key), fails ? 0 : 1);
  }
});

test("a deadlock that ends the request's transaction is not reported as a duplicate", async () => {
  const { db, insert, rows } = LIBRARIES["drizzle on MySQL"];
  const [x, y, a, b] = [newAttempt(), newAttempt(), newAttempt(), newAttempt()];
  const [both, errors] = [latch(), [] as unknown[]];
  let ready = 0;
  const consume = (batch: string[]) =>
    post(db, newAttempt(), async (request) => {
      const tx = forFetch.transactionOf(request, db) as object;
      for (const [place, message] of batch.entries()) {
        await transaction(
          tx,
          "messages",
          message,
          async (own) => insert(own, message).then(() => 0),
          {
            waitMs: 20_000,
          },
        ).catch((error: unknown) => errors.push(error));
        if (place === 1) {
          if ((ready += 1) === 2) {
            both.open();
          }
          await both.opened;
        }
      }
    });
  const statuses = await Promise.all([consume([x, a, b]), consume([y, b, a])]);
  assert.deepEqual(
    errors.map((error) => (error as Error).name),
    ["ReceiptError"],
  );
  assert.deepEqual(
    [await rows(x), await rows(y)],
    statuses.map((status) => (status === 200 ? 1 : 0)),
  );
  assert.equal(statuses.filter((status) => status === 200).length, 1);
});

test("after the body, a guard stops queries and nothing else", async (t) => {
  const db = knex({ client: "pg", connection: {} });
  t.after(() => db.destroy());
  const onKnex = knexAdapter(db);
  await checkAdapter(onKnex);
  const keep = async <Tx>(adapter: ReceiptAdapter<Tx>) => {
    const kept: { tx: Tx }[] = [];
    await transaction(adapter, "s", newAttempt(), (tx) => void kept.push({ tx }));
    await post(adapter, newAttempt(), (request) =>
      kept.push({ tx: forFetch.transactionOf(request, adapter) }),
    );
    return kept;
  };
  for (const { tx } of await keep(onKnex)) {
    assert.equal(tx.isCompleted(), true);
    tx.removeAllListeners("query").off("query", String);
    await assert.rejects(async () => tx.raw("SELECT 1"), ReceiptError);
    await assert.rejects(async () => tx("Item").select(), ReceiptError);
  }
  for (const { tx } of await keep(onDrizzle)) {
    const query = tx.query.items.findMany();
    assert.match(tx.select().from(tx._.fullSchema.items).toSQL().sql, /^select/);
    await assert.rejects(async () => query, ReceiptError);
  }
});

for (const [framework, start] of Object.entries(FRAMEWORKS)) {
  describe(framework, () => {
    for (const [status, writes, warnUnusedReceipt, expected] of [
      [201, false, true, /without using the request's transaction/],
      [201, false, false, undefined],
      [201, true, true, undefined],
      [400, false, true, undefined],
    ] as const) {
      const what = `a ${String(status)} ${writes ? "after" : "without"} a write`;
      test(`${what} ${expected ? "warns once" : "does not warn"}, with warnUnusedReceipt ${String(warnUnusedReceipt)}`, async (t) => {
        const warnings: string[] = [];
        const log = { warn: (message: string) => warnings.push(message) };
        const handler = async ({ request }: { request: object }) => {
          const tx = transactionOf(request, pool);
          await (writes && insert(tx, "warned"));
          return { status, body: "" };
        };
        const options = { receipt: pool, log, warnUnusedReceipt };
        const service = await start(new Node().client(), handler, options);
        t.after(() => service.close());
        for (const path of ["/orders/1", "/orders/2"]) {
          assert.equal((await ask(service, { path, keys: [newAttempt()] })).status, status);
        }
        assert.equal(warnings.length, expected ? 1 : 0);
        assert.match(warnings.join(), expected ?? /^$/);
      });
    }
  });
}

test("each route template gets its own warning", async (t) => {
  const warnings: string[] = [];
  const log = { warn: (message: string) => warnings.push(message.split(" ")[1] ?? "") };
  const app = express().use(
    idempotency(new Node().client(), "shop", () => "ada", { receipt: pool, log }),
  );
  for (const template of ["/orders/:id", "/users/:id"]) {
    app.post(template, (_, response) => response.end());
  }
  const server = app.listen(0, "127.0.0.1");
  t.after(() => server.close());
  const { port } = (await until(() => server.address() ?? false)) as { port: number };
  for (const path of ["/orders/1", "/orders/2", "/users/1"]) {
    await ask({ port }, { path, keys: [newAttempt()] });
  }
  assert.deepEqual(warnings, ['"/orders/:id"', '"/users/:id"']);
});
