/** Queries on a request's transaction after the response. */

import assert from "node:assert/strict";
import { after, test } from "node:test";

import { idempotency, transactionOf } from "../src/fetch.js";
import { ReceiptError, newAttempt } from "../src/index.js";
import { prismaAdapter } from "../src/prisma.js";
import type { ReceiptAdapter } from "../src/receipts.js";
import { LIBRARIES, closePools, onDrizzle, prisma, rows } from "./libraries.js";
import { Node } from "./scripted.js";

after(closePools);

/** The handle of a request that has written one row with `key`, and has responded. */
async function endedHandle<Tx>(
  db: ReceiptAdapter<Tx>,
  write: (tx: Tx) => PromiseLike<unknown>,
  key: string,
): Promise<Tx> {
  let tx: Tx | undefined;
  const idempotent = idempotency(new Node().client(), "shop", () => "ada", { receipt: db });
  const handler = idempotent(async (request) => {
    tx = transactionOf(request, db);
    await write(tx);
    return new Response("made");
  });
  const headers = { "idempotency-key": key };
  const response = await handler(new Request("http://shop/", { method: "POST", headers }));
  assert.deepEqual([response.status, await rows(key)], [200, 1]);
  return tx ?? assert.fail();
}

test("a query on Drizzle's handle throws, and a builder from before rejects", async () => {
  const key = newAttempt();
  const { insert } = LIBRARIES.drizzle;
  let built: PromiseLike<unknown> | undefined;
  const write = (tx: unknown) => {
    built = insert(tx, key);
    return insert(tx, key);
  };
  const tx = await endedHandle(onDrizzle, write, key);
  assert.throws(() => insert(tx, key).then(String, String), ReceiptError);
  assert.throws(() => tx.delete(tx._.fullSchema.items).execute(), ReceiptError);
  assert.throws(() => tx.execute("SELECT 1"), ReceiptError);
  await assert.rejects(async () => built, ReceiptError);
  assert.equal(await rows(key), 1);
});

test("a method of Prisma's handle throws, and that of a model rejects", async () => {
  const key = newAttempt();
  const data = { key };
  const tx = await endedHandle(prismaAdapter(prisma), (tx) => tx.item.create({ data }), key);
  assert.throws(() => tx.$queryRawUnsafe("SELECT 1"), ReceiptError);
  await assert.rejects(tx.item.create({ data }), ReceiptError);
  assert.equal(await rows(key), 1);
});
