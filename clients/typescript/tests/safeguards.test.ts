/** Defaults that keep an ordinary mistake from giving a wrong result. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { inspect } from "node:util";

import { InvalidArgument, type Lease, jsonOf } from "../src/index.js";
import { instrument } from "../src/opentelemetry.js";
import { PLACEHOLDER_KEYS, PLACEHOLDER_PRINCIPALS } from "../src/value/placeholders.js";
import { Node, endingAt, remembering } from "./scripted.js";

for (const [name, read, onError, ending] of [
  ["reads mayHaveRun", (lease: Lease) => lease.mayHaveRun, undefined, "abandon"],
  ["reads tookOver", (lease: Lease) => lease.tookOver, undefined, "abandon"],
  [
    "prints its lease",
    (lease: Lease) => inspect(lease) + JSON.stringify(lease),
    undefined,
    "release",
  ],
  ["reads mayHaveRun under onError", (lease: Lease) => lease.mayHaveRun, "release", "release"],
] as const) {
  test(`an action that ${name} and fails ends with ${ending}`, async () => {
    const node = new Node();
    const client = node.client();
    instrument(client);
    const action = (lease: Lease) => (read(lease), assert.fail());
    await assert.rejects(client.once("s", "k", action, { onError }));
    assert.equal(endingAt(node), ending);
  });
}

test("the placeholders are those of all languages", () => {
  const table = new URL("../../../../crates/idempotency/tests/cases.json", import.meta.url);
  const { placeholders } = JSON.parse(readFileSync(table, "utf8")) as { placeholders: unknown };
  assert.deepEqual(placeholders, { principals: PLACEHOLDER_PRINCIPALS, keys: PLACEHOLDER_KEYS });
});

test("a placeholder is a key only for a lock, or to settle a record", async () => {
  const [client, key] = [new Node().client(), String(undefined)];
  await assert.rejects(client.once("s", key, String), InvalidArgument);
  await assert.rejects(client.consume("s", key, String), InvalidArgument);
  await assert.rejects(client.lease("s", key), InvalidArgument);
  await assert.rejects(client.acquire("s", key), InvalidArgument);
  assert.equal(await client.lock("s", key, () => 1), 1);
  assert.equal((await client.release("s", key, 7)).outcome, "released");
});

test("a replayed value has the type of its JSON form, unless the call has a codec", async () => {
  class Money {
    constructor(readonly text: string) {}
    toJSON() {
      return this.text;
    }
  }
  class Order {
    readonly prices = [new Money("9.90")];
    readonly at = new Date(0);
    total() {
      return this.prices.length;
    }
  }
  const client = remembering().client();
  const first = await client.once("s", "k", () => new Order());
  assert.equal(first.outcome === "ran" && first.value.total(), 1);
  const second = await client.once("s", "k", () => new Order());
  // @ts-expect-error -- a duplicate's value has no methods
  assert.equal(typeof second.value.total, "undefined");
  assert.ok(second.outcome === "replayed");
  const stored: { prices: string[]; at: Date } = second.value;
  assert.deepEqual(stored, { prices: ["9.90"], at: new Date(0) });
  const codec = jsonOf(() => new Order());
  assert.equal((await client.once("s", "k", () => new Order(), { codec })).value.total(), 1);
});
