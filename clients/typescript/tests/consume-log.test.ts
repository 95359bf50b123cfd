/** The warning about a wait that spans many short calls of `consume`, as in the recipes. */

import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";

import { RetryLater } from "../src/index.js";
import { IN_PROGRESS, Node, respond } from "./scripted.js";

const nothing = () => undefined;

function consumer(t: TestContext) {
  const node = new Node();
  const warnings: string[] = [];
  const client = node.client({ log: { info: nothing, warn: (text) => warnings.push(text) } });
  let nowMs = 0;
  t.mock.method(performance, "now", () => nowMs);
  /** Meets a held key at each of the times. Returns the number of warnings so far. */
  const waitAt = async (...seconds: number[]) => {
    for (const at of seconds) {
      nowMs = at * 1000;
      node.steps.push(respond(409, IN_PROGRESS));
      await assert.rejects(client.consume("s", "held", nothing, { waitMs: 0 }), RetryLater);
    }
    return warnings.length;
  };
  return { client, waitAt };
}

test("short waits add up to a warning per minute", async (t) => {
  const { waitAt } = consumer(t);
  const counts = [await waitAt(0, 40), await waitAt(80), await waitAt(120), await waitAt(160)];
  assert.deepEqual(counts, [0, 1, 1, 2]);
});

test("waits that are far apart do not add up", async (t) => {
  assert.equal(await consumer(t).waitAt(0, 100, 200), 0);
});

test("a scope that makes progress is not logged", async (t) => {
  const { client, waitAt } = consumer(t);
  await waitAt(0, 40);
  await client.consume("s", "other", nothing);
  assert.equal(await waitAt(80), 0);
});

for (const hasResponded of [false, true]) {
  const title = hasResponded
    ? "an outage is not logged at once after a node has responded"
    : "the first failure is logged if no node has ever responded, and hides no refusal";
  test(title, async () => {
    const node = new Node();
    const { hello } = node;
    const warnings: string[] = [];
    const client = node.client({ log: { info: nothing, warn: (text) => warnings.push(text) } });
    const fail = (scope: string, timeoutMs?: number) =>
      assert.rejects(client.consume(scope, "k", nothing, { waitMs: 0, timeoutMs }), RetryLater);
    if (hasResponded) {
      await client.consume("a", "first", nothing);
    }
    node.hello = node.answers["/v1/acquire"] = () => respond(404, "not found");
    await fail("a", 50);
    await fail("b", 50);
    assert.equal(warnings.length, hasResponded ? 0 : 1);
    node.hello = hello;
    node.answers["/v1/acquire"] = () => respond(507, { outcome: "refused", code: "storage_full" });
    await fail("a");
    assert.equal(warnings.length, hasResponded ? 1 : 2);
  });
}
