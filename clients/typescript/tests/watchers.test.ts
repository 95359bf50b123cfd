/** The connections that the waiters and the watchers of locks share. */

import assert from "node:assert/strict";
import { after, test } from "node:test";

import { Client, type Fetch } from "../src/index.js";
import { until } from "./conditions.js";
import { Dev } from "./dev.js";

const dev = await Dev.start(1);
after(() => dev[Symbol.asyncDispose]());

/** A client that waits for `waiters` held locks, and watches `watchers` more. */
async function crowd(scope: string, waiters: number, watchers: number, lockConnections = 128) {
  const endpoint = dev.ready.nodes[0]?.http ?? "";
  const waiting = new Set<object>();
  const counting: Fetch = async (url, init) => {
    if (/"wait_ms":[1-9]/.test(init.body ?? "")) {
      waiting.add(init);
    }
    return fetch(url, init).finally(() => waiting.delete(init));
  };
  const patient = { dialTimeoutMs: 30_000 };
  const client = new Client(endpoint, { fetch: counting, lockConnections, ...patient });
  const rival = new Client(endpoint, patient);
  const keys = Array.from({ length: waiters + watchers }, (_, key) => key);
  await Promise.all(keys.map((key) => rival.acquire(scope, key, { leaseMs: 600_000 })));
  const watch = async (key: number) => {
    for await (const holder of client.holders(scope, key)) {
      assert.ok(holder);
    }
  };
  const ended = Promise.allSettled(
    keys.map((key) => (key < waiters ? client.lock(scope, key, () => 0) : watch(key))),
  );
  const close = async () => {
    await Promise.all([client.close(), ended]);
  };
  return { waiting, [Symbol.asyncDispose]: close };
}

for (const waiters of [120, 100, 0]) {
  test(`${String(waiters)} waiters and ${String(120 - waiters)} watchers all wait at the node`, async () => {
    await using calls = await crowd(`s${String(waiters)}`, waiters, 120 - waiters);
    await until(() => calls.waiting.size === 120);
  });
}

test("watchers beyond the limit leave the connections for turns to waiters", async () => {
  await using calls = await crowd("beyond", 0, 12, 8);
  let steady = 0;
  await until(() => (steady = calls.waiting.size === 6 ? steady + 1 : 0) === 100);
});
