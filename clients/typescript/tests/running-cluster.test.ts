import assert from "node:assert/strict";
import { test } from "node:test";

import { startTestCluster } from "../src/testing.js";

test("a running cluster is used without a binary, and is left running", async (t) => {
  const first = await startTestCluster();
  t.after(() => first.stop());
  const second = await startTestCluster({ running: first.endpoints, binary: "/nonexistent" });
  await second.client().once("mail", "order-1", () => "first");
  await second.stop();
  assert.equal((await first.client().once("mail", "order-1", () => "second")).value, "first");

  await first.stop();
  await assert.rejects(startTestCluster({ running: first.endpoints }), /no `tenure dev --test`/);
});
