/** A record is never complete without the writes of its action. */

import assert from "node:assert/strict";
import { after, test } from "node:test";

import { makeIdempotent } from "@aws-lambda-powertools/idempotency";
import type pg from "pg";

import { InvalidArgument, type Lease, ReceiptError, newAttempt } from "../src/index.js";
import { TenurePersistenceLayer } from "../src/powertools.js";
import { withTransaction } from "../src/receipts.js";
import { closePools, insert, pool, rows } from "./libraries.js";
import { Node, endingAt } from "./scripted.js";

after(closePools);

const inTransaction = (body: (tx: pg.PoolClient) => Promise<unknown>) =>
  withTransaction(pool, body);

test("complete is refused in a transaction that was written to under the lease", async () => {
  const [key, outer, inner] = [newAttempt(), new Node(), new Node()];
  const work = (tx: pg.PoolClient, lease: Lease) => insert(tx, key).then(() => lease.complete());
  await assert.rejects(
    inTransaction((tx) => outer.client().withLease("s", "k", (lease) => work(tx, lease))),
    ReceiptError,
  );
  await assert.rejects(
    inner.client().withLease("s", "k", (lease) => inTransaction((tx) => work(tx, lease))),
    /after the commit, or use once/,
  );
  assert.deepEqual([endingAt(outer), endingAt(inner), await rows(key)], ["abandon", "abandon", 0]);
});

test("complete passes after earlier writes, after the commit, and with join: false", async () => {
  const [key, node] = [newAttempt(), new Node()];
  const hold = (block: (lease: Lease) => unknown) => node.client().withLease("s", "k", block);
  await inTransaction(async (tx) => {
    await insert(tx, key);
    await hold((lease) => tx.query("SELECT 1").then(() => lease.complete()));
    await hold((lease) => insert(tx, key).then(() => lease.complete(null, { join: false })));
  });
  await hold((lease) => inTransaction((tx) => insert(tx, key)).then(() => lease.complete()));
  assert.deepEqual([endingAt(node), await rows(key)], ["complete,complete,complete", 3]);
});

for (const [end, ending] of [
  [String, "complete"],
  [() => assert.fail(), "abandon"],
] as const) {
  test(`a function of Powertools that wrote ends with its transaction: ${ending}`, async () => {
    const node = new Node();
    const persistenceStore = new TenurePersistenceLayer(node.client());
    await inTransaction(async (tx) => {
      const save = (event: { id: string }) => insert(tx, event.id).then(() => 1);
      await makeIdempotent(save, { persistenceStore })({ id: newAttempt() });
      end();
    }).catch(String);
    assert.equal(endingAt(node), ending);
  });
}

for (const [name, call] of Object.entries<(lease: Lease) => Promise<unknown>>({
  step: (lease) => lease.transaction(pool, () => 1, { step: "\n" }),
  database: (lease) => lease.transaction({}, () => 1),
  isolation: (lease) => lease.transaction(pool, () => 1, { isolation: "none" as never }),
  "second use of a step": (lease) =>
    lease.transaction(pool, () => 1).then(() => lease.transaction(pool, () => 2)),
})) {
  test(`a caught error for an invalid ${name} prevents the complete`, async () => {
    const node = new Node();
    const done = node.client().once("s", newAttempt(), (lease) => call(lease).catch(String));
    await assert.rejects(done, InvalidArgument);
    assert.equal(endingAt(node), "abandon");
  });
}
