/** A receipt's transaction has one owner and one lifetime, in each database library. */

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { type TestContext, after, describe, test } from "node:test";
import { inspect } from "node:util";

import pg from "pg";

import { type IdempotencyOptions, transactionOf } from "../src/express.js";
import { FingerprintMismatch, InvalidArgument, type Lease, newAttempt } from "../src/index.js";
import { prismaAdapter } from "../src/prisma.js";
import { pgAdapter, transaction } from "../src/receipts.js";
import { checkAdapter } from "../src/testing.js";
import { latch, until } from "./conditions.js";
import {
  LIBRARIES,
  closePools,
  insert,
  mysqlPool,
  onDrizzle,
  pool,
  prisma,
  rows,
} from "./libraries.js";
import type { Models } from "./prisma.js";
import { Node, endingAt } from "./scripted.js";
import { FRAMEWORKS, ask } from "./services.js";

after(closePools);

const ENDED = /transaction has ended/;
const failure = new Error("out of stock");
const never = () => assert.fail("the body has run");
const ignore = () => undefined;

/** A service whose handler gets the request's transaction. */
async function shop(
  t: TestContext,
  options: IdempotencyOptions,
  handle: (tx: pg.PoolClient, lease: Lease) => Promise<unknown>,
) {
  const node = new Node();
  const service = await FRAMEWORKS.express(
    node.client(),
    async ({ lease, request }) => {
      await handle(transactionOf(request, options.receipt as pg.Pool), lease ?? assert.fail());
      return { status: 201, body: "" };
    },
    { log: { warn: ignore }, ...options },
  );
  t.after(() => service.close());
  return { node, post: (key = newAttempt()) => ask(service, { keys: [key] }) };
}

for (const [name, { db, insert, rows }] of Object.entries(LIBRARIES)) {
  const run = async (tx: unknown, sql: string) => db.query(tx, sql, [], [sql]);

  describe(name, () => {
    test("a branch of Promise.all cannot write after its sibling has failed", async () => {
      const [key, rolledBack] = [newAttempt(), latch()];
      let pay = Promise.resolve<unknown>(0);
      const body = (tx: unknown) => {
        pay = rolledBack.opened.then(() => insert(tx, key));
        return Promise.all([insert(tx, key), Promise.reject(failure), pay]);
      };
      await assert.rejects(transaction(db, "s", key, body), failure);
      rolledBack.open();
      await assert.rejects(pay, ENDED);
      assert.equal(await rows(key), 0);
    });

    test("a query that is not awaited commits, or else fails the call", async () => {
      const key = newAttempt();
      const forget = (tx: unknown) => {
        insert(tx, key)
          .then(() => run(tx, "SELECT nothing_at_all"))
          .then(ignore, ignore);
      };
      await assert.rejects(transaction(db, "s", key, forget), /did not await/);
      assert.equal(await rows(key), 0);
      await transaction(db, "s", key, (tx) => void insert(tx, key).then(ignore));
      assert.equal(await rows(key), 1);
    });

    test("a connection that the database ends fails only its own call", async () => {
      const key = newAttempt();
      const body = async (tx: unknown) => {
        await insert(tx, key);
        const own = db.dialect === "mysql" ? "CONNECTION_ID()" : "pg_backend_pid()";
        const [{ id }] = (await run(tx, `SELECT ${own} AS id`)) as [{ id: number }];
        const kill = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = $1";
        await (db.dialect === "mysql"
          ? mysqlPool.query("KILL ?", [id])
          : until(async () => (await pool.query(kill, [id])).rowCount === 0));
      };
      await assert.rejects(transaction(db, "s", key, body));
      assert.deepEqual([await transaction(db, "s", key, () => 2), await rows(key)], [2, 0]);
    });

    test("50 requests that also use their pool of five all succeed", async (t) => {
      const key = newAttempt();
      const { node, post } = await shop(t, { receipt: db }, async (tx, lease) => {
        await until(() => node.bodies("/v1/acquire").length === 50);
        await rows(key);
        await lease.transaction(db, async (own) => insert(own, key).then(ignore), {
          step: "apart",
        });
        await lease.transaction(tx, async (own) => insert(own, key).then(ignore));
      });
      const responses = await Promise.all(Array.from({ length: 50 }, () => post()));
      assert.deepEqual(new Set(responses.map(({ status }) => status)), new Set([201]));
      assert.equal(await rows(key), 100);
    });

    test("receipts in the request's transaction are savepoints, also side by side", async (t) => {
      const key = newAttempt();
      let requests = 0;
      const { post } = await shop(t, { receipt: db }, async (tx, lease) => {
        const write = (step: string, more: () => unknown) =>
          lease.transaction(tx, (own) => insert(own, key).then(more), { step });
        await Promise.all([
          assert.rejects(
            write("a", () => Promise.reject(failure)),
            failure,
          ),
          write("b", () => write("c", ignore)),
        ]);
        const higher = transaction(tx, "s", key, never, { isolation: "serializable" });
        await assert.rejects(
          higher,
          /is (read committed|REPEATABLE-READ): set the option isolation/,
        );
        assert.equal((requests += 1), 2, "the first request fails");
      });
      assert.deepEqual([(await post(key)).status, await rows(key)], [500, 0]);
      assert.deepEqual([(await post(key)).status, await rows(key)], [201, 2]);
    });

    if (db.dialect === "mysql") {
      test("a body that catches a deadlock cannot write outside its transaction", async () => {
        const [table, key, both] = [`locks_${newAttempt().slice(0, 8)}`, newAttempt(), latch()];
        await mysqlPool.query(
          `CREATE TABLE ${table} (id int PRIMARY KEY) SELECT 0 AS id UNION SELECT 1`,
        );
        let holders = 0;
        const cross = (id: number) =>
          transaction(db, key, id, async (tx) => {
            const lock = (row: number) =>
              run(tx, `SELECT id FROM ${table} WHERE id = ${String(row)} FOR UPDATE`);
            await lock(id);
            if ((holders += 1) === 2) {
              both.open();
            }
            await both.opened;
            const crossing = lock(1 - id).catch(ignore);
            // Only an adapter's own guard can hold back a query that waits behind the deadlock.
            await ("guardQueries" in db ? undefined : crossing);
            await insert(tx, key);
          });
        const outcomes = await Promise.allSettled([cross(0), cross(1)]);
        assert.deepEqual(outcomes.map(({ status }) => status).sort(), ["fulfilled", "rejected"]);
        assert.equal(await rows(key), 1);
      });
    }
  });
}

test("a query that was built in the body fails if it is awaited later", async () => {
  const built: PromiseLike<unknown>[] = [];
  for (const { db, insert } of [LIBRARIES.prisma, LIBRARIES.drizzle]) {
    await transaction(db, "s", newAttempt(), (tx) => built.push(insert(tx, "built")));
  }
  await transaction(onDrizzle, "s", newAttempt(), async (tx) => {
    await tx.query.items.findFirst();
    await tx.transaction(async (inner) => built.push(inner.query.items.findFirst()));
  });
  for (const query of built) {
    await assert.rejects(async () => query, ENDED);
  }
});

test("a savepoint's body has the type of the request's transaction", async (t) => {
  const { post } = await shop(t, { receipt: onDrizzle }, (tx, lease) => {
    const typed = tx as unknown as Parameters<typeof onDrizzle.query>[0];
    return lease.transaction(typed, (own) => own.query.items.findFirst());
  });
  assert.equal((await post()).status, 201);
});

test("the handle of pg is a client, with callbacks and submittables", async () => {
  const select = (tx: pg.PoolClient) =>
    new Promise((resolve) => {
      tx.query("SELECT 1", resolve);
    });
  let late = (): unknown => undefined;
  await transaction(pool, "s", newAttempt(), async (tx) => {
    late = () => select(tx);
    assert.equal(await select(tx), null);
    await new Promise((resolve) => tx.query(new pg.Query("SELECT 1")).on("end", resolve));
    assert.ok(tx instanceof pg.Client);
  });
  assert.match(String(await late()), ENDED);
});

test("Prisma's extensions and nested transactions work, and a higher level is refused", async () => {
  const key = newAttempt();
  const item = {
    add(this: Models["item"]) {
      return this.create({ data: { key } });
    },
  };
  const extendable = prisma as unknown as { $extends(extension: object): typeof prisma };
  const db = prismaAdapter(extendable.$extends({ model: { item } }));
  const add = (tx: Models) => (tx.item as Models["item"] & typeof item).add();
  const body = (tx: Models) => tx.$transaction(add, { isolationLevel: "Serializable" });
  await assert.rejects(transaction(db, "s", key, body), /set the option isolation/);
  const made = await transaction(db, "s", key, body, { isolation: "serializable" });
  assert.deepEqual([made.key, await rows(key), db.poolInfo?.size], [key, 1, 5]);
  await using lease = await new Node().client().lease("s", newAttempt());
  await assert.rejects(lease.transaction(db, body), /set the option isolation/);
});

test("a savepoint that undoes a concurrent query of the handler fails the request", async (t) => {
  const [key, begun, written] = [newAttempt(), latch(), latch()];
  const { post } = await shop(t, { receipt: pool }, async (tx, lease) => {
    const body = () => (begun.open(), written.opened.then(() => Promise.reject(failure)));
    const beside = begun.opened.then(() => insert(tx, key)).then(written.open);
    await Promise.allSettled([lease.transaction(tx, body), beside]);
  });
  assert.deepEqual([(await post()).status, await rows(key)], [500, 0]);
});

for (const [name, method] of [
  ["drizzle", "transaction"],
  ["prisma", "$transaction"],
] as const) {
  test(`a joined once is undone with a savepoint of ${name}`, async (t) => {
    const [{ db, insert }, key, node] = [LIBRARIES[name], newAttempt(), new Node()];
    const client = node.client();
    const { post } = await shop(t, { receipt: db }, async (tx) => {
      const nesting = tx as unknown as Record<typeof method, (work: unknown) => Promise<void>>;
      for (const step of ["a", "b", "c"]) {
        await nesting[method](async (inner: unknown) => {
          await client.once("s", step, async () => insert(inner, key).then(ignore), { join: true });
          assert.notEqual(step, "b");
        }).catch(ignore);
      }
    });
    assert.deepEqual([(await post()).status, await rows(key)], [201, 2]);
    assert.deepEqual(
      node
        .bodies("/v1/complete")
        .map((body) => body["key"])
        .sort(),
      ["a", "c"],
    );
  });
}

test("a failed statement of a receipt does not show the key", async () => {
  const key = newAttempt();
  const call = transaction(onDrizzle, "s", key, (tx) =>
    tx.execute("SELECT 1 / 0").then(ignore, ignore),
  );
  const shown = await call.then(never, inspect);
  assert.match(shown, /transaction is aborted/);
  assert.ok(!shown.includes(key));
});

test("middlewares share the queue of their pool, and a request that waits too long gets 503", async (t) => {
  const [begun, done] = [latch(), latch()];
  const single = new pg.Pool({ max: 1 });
  t.after(() => single.end());
  const first = (await shop(t, { receipt: single }, () => (begun.open(), done.opened))).post();
  await begun.opened;
  single.options.connectionTimeoutMillis = 1;
  for (const limits of [{ queueTimeoutMs: 1 }, { transactionLimit: 2 }]) {
    const warnings: string[] = [];
    const log = { warn: (message: string) => warnings.push(message) };
    const { node, post } = await shop(t, { receipt: pgAdapter(single), log, ...limits }, never);
    assert.match((await post()).body, /too_many_running/);
    assert.match(warnings.join(), "queueTimeoutMs" in limits ? /queueTimeoutMs/ : /to connect/);
    assert.equal(endingAt(node), "release");
  }
  done.open();
  assert.equal((await first).status, 201);
});

test("the contract test fails an adapter that nests, or whose queries outlive the body", async () => {
  const [plain, outer] = [pgAdapter(pool), new AsyncLocalStorage<pg.PoolClient>()];
  const nesting: typeof plain.transaction = (fn) => {
    const open = outer.getStore();
    return open ? fn(open) : plain.transaction((tx) => outer.run(tx, fn, tx));
  };
  await assert.rejects(checkAdapter({ ...plain, transaction: nesting }), /"nesting"/);
  await assert.rejects(checkAdapter({ ...plain, guardQueries: (tx) => tx }), /"late query"/);
});

test("receipts with and without a lease replay each other", async () => {
  const fingerprint = "AB".repeat(8);
  await using lease = await new Node().client().lease("both", 7, { fingerprint });
  assert.equal(await transaction(pool, "both", 7, () => 1n, { fingerprint }), 1n);
  assert.equal(await lease.transaction(pool, never), 1n);
  await lease.transaction(pool, () => 2, { step: "b" });
  assert.equal(await transaction(pool, "both", "7", never, { step: "b" }), 2);
  const other = transaction(pool, "both", 7, never, { fingerprint: "cd".repeat(8) });
  await assert.rejects(other, FingerprintMismatch);
});

test("a receipt without a lease refuses the names that the cluster refuses", async () => {
  for (const bad of [
    "",
    " \u00a0",
    "a\n",
    "\ud800",
    "😀".repeat(256),
    1.5,
    undefined,
  ] as string[]) {
    await assert.rejects(transaction(pool, bad, "k", never), { field: "scope" });
    await assert.rejects(transaction(pool, "s", bad, never), { field: "key" });
  }
  await assert.rejects(transaction(pool, "a:b", "k", never), InvalidArgument);
  await assert.rejects(transaction(pool, "s", "k", never, { fingerprint: "ab" }), InvalidArgument);
  assert.equal(await transaction(pool, "😀".repeat(128), "😀".repeat(255), () => 1), 1);
});
