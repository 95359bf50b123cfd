/** The array form of Prisma's `$transaction`, on a request's transaction. */

import assert from "node:assert/strict";
import { after, test } from "node:test";

import { idempotency, transactionOf } from "../src/fetch.js";
import { newAttempt } from "../src/index.js";
import { prismaAdapter } from "../src/prisma.js";
import { withTransaction } from "../src/receipts.js";
import { closePools, prisma, rows } from "./libraries.js";
import type { Models } from "./prisma.js";
import { Node } from "./scripted.js";

after(closePools);

const db = prismaAdapter(prisma);
const all = (tx: Models, ...queries: unknown[]) => tx.$transaction<unknown[]>(queries as never);
const create = (tx: Models, key: string) => tx.item.create({ data: { key } });

/** Runs a keyed request whose handler does `work`, and then responds with `status`. */
async function request(
  status: number,
  work: (tx: Models, key: string) => Promise<unknown>,
  receipt = db,
  sent = status,
) {
  const [key, warnings] = [newAttempt(), [] as string[]];
  const log = { warn: (text: string) => warnings.push(text) };
  const wrap = idempotency(new Node().client(), "shop", () => "ada", { receipt, log });
  const route = wrap(async (given) =>
    Response.json(await work(transactionOf(given, receipt), key), { status }),
  );
  const headers = { "idempotency-key": key };
  const response = await route(new Request("http://shop/", { method: "POST", headers }));
  assert.equal(response.status, sent);
  return { body: await response.json(), rows: await rows(key), warnings };
}

test("the queries run in order, and commit or roll back with the request", async () => {
  for (const status of [201, 500]) {
    const done = await request(status, async (tx, key) => {
      const count = () => tx.$queryRawUnsafe('SELECT 1 FROM "Item" WHERE key = $1', key);
      const results = await all(tx, count(), create(tx, key), count(), create(tx, key));
      assert.equal(await rows(key), 0);
      return results.map((result) => (Array.isArray(result) ? result.length : "row"));
    });
    const body = [0, "row", 1, "row"];
    assert.deepEqual(done, { body, rows: status === 201 ? 2 : 0, warnings: [] });
  }
});

test("a failed array undoes only its own queries, and throws Prisma's error", async () => {
  const done = await request(201, async (tx, key) => {
    await create(tx, key);
    const failing = all(tx, create(tx, key), tx.$queryRawUnsafe("SELECT 1 / 0"), create(tx, key));
    await assert.rejects(failing, { code: "P2010" });
    return create(tx, key);
  });
  assert.equal(done.rows, 2);
});

test("arrays work side by side, when empty, and inside the callback form", async () => {
  const work = (tx: Models, key: string) =>
    Promise.all([all(tx, create(tx, key)), all(tx, create(tx, key)), all(tx)]).then(() =>
      tx.$transaction((inner) => all(inner, create(inner, key), create(tx, key))),
    );
  assert.deepEqual([(await request(201, work)).rows, (await request(500, work)).rows], [4, 0]);
});

test("a method of a client extension can use an array", async () => {
  async function createTwo(this: Models, key: string) {
    return all(this, create(this, key), create(this, key));
  }
  const extensible = prisma as unknown as { $extends(extension: object): typeof prisma };
  const extended = prismaAdapter(extensible.$extends({ client: { createTwo } }));
  const work = (tx: Models, key: string) =>
    (tx as Models & { createTwo: typeof createTwo }).createTwo(key);
  assert.equal((await request(201, work, extended)).rows, 2);
  assert.equal((await request(500, work, extended)).rows, 0);
});

test("without a key, an array rolls back with withTransaction", async () => {
  const key = newAttempt();
  const body = (tx: Models) => all(tx, create(tx, key)).then(() => assert.fail("own"));
  await assert.rejects(withTransaction(db, body), /own/);
  assert.equal(await rows(key), 0);
});

test("an array with another client's write is refused, even if the error is caught", async () => {
  const work = (tx: Models, key: string) =>
    all(tx, create(tx, key), create(prisma, key)).catch(String);
  const done = await request(201, work, db, 500);
  assert.equal(done.rows, 0);
  assert.match(done.warnings.join(), /\$transaction.*outside/);
});

test("an array with another client's read runs in the transaction", async () => {
  const work = (tx: Models, key: string) => all(tx, create(tx, key), prisma.item.count());
  assert.deepEqual([(await request(201, work)).rows, (await request(500, work)).rows], [1, 0]);
});
