/** A sequential `onceMany` starts nothing after an item that is not done. */

import assert from "node:assert/strict";
import { after, test } from "node:test";

import { type ManyOptions, newAttempt } from "../src/index.js";
import { startTestCluster } from "../src/testing.js";

const cluster = await startTestCluster();
after(() => cluster.stop());
const client = cluster.client();

const act = (key: string) => (key === "fails" ? assert.fail() : key);
const unhashable = (key: string) => (key === "first" ? assert.fail() : "a".repeat(16));

const CASES: [string, string, ManyOptions<string, string>, string][] = [
  ["a failure", "fails", {}, "failed,in_progress"],
  ["a held item", "held", {}, "in_progress,in_progress"],
  ["a fingerprint that throws", "first", { fingerprint: unhashable }, "failed,in_progress"],
  ["an invalid key", "undefined", {}, "failed,ran"],
  ["a mismatch", "reused", { fingerprint: () => "a".repeat(16) }, "failed,ran"],
  ["an independent item's failure", "fails", { independent: true }, "failed,ran"],
  ["a concurrent item's failure", "fails", { concurrency: 2 }, "failed,ran"],
];

for (const [name, first, options, expected] of CASES) {
  test(`${name} gives the outcomes ${expected}`, async () => {
    const scope = newAttempt();
    await client.acquire(scope, "held");
    await client.once(scope, "reused", () => 1, { fingerprint: "b".repeat(16) });
    const { outcomes } = await client.onceMany(scope, [first, "next"], String, act, options);
    assert.equal(outcomes.map(({ outcome }) => outcome).join(), expected);
    const { state } = await client.get(scope, "next");
    assert.equal(state, expected.endsWith("ran") ? "complete" : "absent");
  });
}

test("a stopped call reports the items that it has not acquired", async () => {
  const keys = ["fails", ...Array.from({ length: 1500 }, (_, place) => String(place))];
  const { outcomes } = await client.onceMany(newAttempt(), keys, String, act);
  assert.equal(outcomes.filter(({ outcome }) => outcome === "in_progress").length, 1500);
});
