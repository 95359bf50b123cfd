/** The options of `onceMany` that decide whether anything starts after an item that is not done. */

import assert from "node:assert/strict";
import { after, test } from "node:test";

import { type ManyOptions, newAttempt } from "../src/index.js";
import { startTestCluster } from "../src/testing.js";

const cluster = await startTestCluster();
after(() => cluster.stop());
const client = cluster.client();

const act = (key: string) => (key === "fails" ? assert.fail() : key);
const unhashable = (key: string) => (key === "first" ? assert.fail() : "a".repeat(16));

const IN_ORDER = { independent: false };

const CASES: [string, string, ManyOptions<string, string>, string][] = [
  [
    "a fingerprint that throws",
    "first",
    { ...IN_ORDER, fingerprint: unhashable },
    "failed,not_started",
  ],
  ["a mismatch", "reused", { ...IN_ORDER, fingerprint: () => "a".repeat(16) }, "failed,ran"],
  ["a concurrent item's failure", "fails", { concurrency: 2 }, "failed,ran"],
];

for (const [name, first, options, expected] of CASES) {
  test(`${name} gives the outcomes ${expected}`, async () => {
    const scope = newAttempt();
    await client.once(scope, "reused", () => 1, { fingerprint: "b".repeat(16) });
    const { outcomes } = await client.onceMany(scope, [first, "next"], String, act, options);
    assert.equal(outcomes.map(({ outcome }) => outcome).join(), expected);
    const { state } = await client.get(scope, "next");
    assert.equal(state, expected.endsWith("ran") ? "complete" : "absent");
  });
}

test("a call is refused without a choice of order, or with an order that it cannot keep", async () => {
  const refused: [object, RegExp][] = [
    [{}, /independent: true.*independent: false/],
    [{ concurrency: 1 }, /independent: true/],
    [{ independent: "false" }, /independent: true/],
    [{ ...IN_ORDER, concurrency: 2 }, /cannot keep/],
  ];
  for (const [options, message] of refused) {
    const scope = newAttempt();
    const expected = { name: "InvalidArgument", field: "independent", message };
    await assert.rejects(client.onceMany(scope, ["a"], String, act, options), expected);
    assert.equal((await client.get(scope, "a")).state, "absent");
  }
});
