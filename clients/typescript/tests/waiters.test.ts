/** Waiters and their connections: turns, probes of frozen nodes, and what an ended call leaves behind. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

import { Client, type Fetch, type Lease } from "../src/index.js";
import { latch, until } from "./conditions.js";
import { Dev } from "./dev.js";
import { Node, respond } from "./scripted.js";

test("a contended lock gets its turn while 150 others wait, within the bound on connections", async () => {
  await using dev = await Dev.start(1);
  const endpoint = dev.ready.nodes[0]?.http ?? "";
  const waiting = new Set<string>();
  let [open, most] = [0, 0];
  const counting: Fetch = async (url, init) => {
    const { key = "", wait_ms } = JSON.parse(init.body ?? "{}") as {
      key?: string;
      wait_ms?: number;
    };
    const count = wait_ms === undefined ? 0 : (waiting.add(key), 1);
    most = Math.max(most, (open += count));
    return fetch(url, init).finally(() => (open -= count));
  };
  const patient = { dialTimeoutMs: 30_000 };
  const client = new Client(endpoint, { fetch: counting, ...patient });
  const rival = new Client(endpoint, patient);
  const keys = Array.from({ length: 150 }, (_, key) => String(key));
  await Promise.all(keys.map((key) => rival.acquire("s", key, { leaseMs: 600_000 })));
  const ended = Promise.allSettled(keys.map((key) => client.lock("s", key, () => 0)));
  await until(() => waiting.size === keys.length);

  // The rivals hand the lock to each other, so that it is never free for a poll.
  const begun = latch();
  const contend = async (): Promise<unknown> =>
    rival.lock("s", "hot", () => (begun.open(), setTimeout(20))).then(contend, () => 0);
  const contending = [contend(), contend(), contend()];
  await begun.opened;
  assert.equal(await client.lock("s", "hot", () => "mine", { timeoutMs: 30_000 }), "mine");
  assert.ok(most <= 128, String(most));
  await Promise.all([client.close(), rival.close(), ended, ...contending]);
});

/** The nodes `a`, `b` and `c`. A node in `frozen` answers nothing. */
function cluster() {
  const node = new Node();
  const state = { frozen: "" };
  const fetch: Fetch = async (url, init) => {
    const { host, pathname } = new URL(url);
    if (host === state.frozen) {
      node.seen.push({ host, path: pathname, body: {}, authorization: undefined });
      return new Node("never").fetch(`http://${host}/`, init);
    }
    return node.fetch(url, init);
  };
  const hostsOf = (wanted: string) =>
    node.seen.filter(({ path }) => path === wanted).map(({ host }) => host);
  return {
    client: node.client({ endpoints: "a:1,b:1,c:1", fetch, followLeader: false }),
    hostsOf,
    node,
    state,
  };
}

test("a waiter that leaves a follower does not choose the frozen node", async () => {
  const { client, hostsOf, node, state } = cluster();
  // The client has met b, which freezes afterwards.
  node.steps.push("unsent");
  await client.acquire("s", "k");
  const unavailable = () => respond(503, { outcome: "refused", code: "no_leader" });
  node.steps.push(unavailable(), unavailable());
  await client.acquire("s", "k");
  state.frozen = "b:1";
  node.seen.length = 0;
  node.steps.push(unavailable());
  await client.lock("s", "k", () => 0);
  assert.match(hostsOf("/v1/acquire").join(), /^a:1,[ac]:1$/);
});

test("actions that each start the next call keep no ended lease in memory", async () => {
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc") as () => void;
  const [client, last, done] = [new Node().client(), latch(), latch()];
  const leases: WeakRef<Lease>[] = [];
  const call = (key: number): Promise<unknown> =>
    client.once("s", key, async (lease) => {
      leases.push(new WeakRef(lease));
      lease.lost.throwIfAborted();
      await (key < 100 ? void call(key + 1) : (last.open(), done.opened));
    });
  // A lock makes the client track actions.
  await client.lock("s", "k", () => 0);
  await call(0);
  await last.opened;
  await until(() => (collect(), leases.filter((lease) => lease.deref()).length < 10));
  done.open();
  await client.close();
});
