/** What the shared scenarios cannot see of locks: signals, logs, and which attempts are withdrawn. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import { type Client, OutcomeUnknown } from "../src/index.js";
import { latch, until } from "./conditions.js";
import {
  ACQUIRED,
  AT,
  COMPLETED,
  IN_PROGRESS,
  NOT_FINALIZED,
  Node,
  endingAt,
  lost,
  respond,
} from "./scripted.js";
import { FRAMEWORKS, ask } from "./services.js";

const never = () => assert.fail("the block has run");

function withdrawing(acquire: "never" | "lost"): Node {
  const node = new Node();
  node.answers["/v1/acquire"] = () => acquire;
  node.answers["/v1/withdraw"] = () => respond(200, { outcome: "released", at: AT });
  return node;
}

type Start = (client: Client, signal: AbortSignal) => Promise<unknown>;
const CALLS: Record<string, [Start, afterAbort: boolean, afterUnknown: boolean]> = {
  lock: [(c, signal) => c.lock("s", "k", never, { signal, timeoutMs: 0 }), true, true],
  once: [(c, signal) => c.once("s", "k", never, { signal }), true, false],
  acquire: [(c, signal) => c.acquire("s", "k", { signal }), true, false],
  "a given attempt": [(c, signal) => c.lease("s", "k", { signal, attempt: "a" }), false, false],
};

for (const [name, [start, afterAbort, afterUnknown]] of Object.entries(CALLS)) {
  test(`${name} is withdrawn only if its caller cannot know the attempt`, async () => {
    for (const isAborted of [true, false]) {
      const [node, abort] = [withdrawing("lost"), new AbortController()];
      node.answers["/v1/acquire"] = () => (isAborted && abort.abort(), "lost");
      const client = node.client({ timeoutMs: 500 });
      const error: unknown = await start(client, abort.signal).catch((thrown: unknown) => thrown);
      await client.close();
      const attempt = node.bodies("/v1/acquire")[0]?.["attempt"];
      const isWithdrawn = isAborted ? afterAbort : afterUnknown;
      assert.equal(node.bodies("/v1/withdraw")[0]?.["attempt"], isWithdrawn ? attempt : undefined);
      const exposed = error instanceof OutcomeUnknown ? error.attempt : undefined;
      assert.equal(exposed, isAborted || isWithdrawn ? undefined : attempt);
    }
  });
}

test("the middleware withdraws an unknown acquire, and again when it can no longer arrive", async (t) => {
  const node = withdrawing("lost");
  const log = { warn: () => undefined };
  const service = await FRAMEWORKS.express(node.client({ timeoutMs: 500 }), never, { log });
  t.after(() => service.close());
  assert.equal((await ask(service)).status, 503);
  await until(() => node.bodies("/v1/withdraw").length === 2);
});

test("a batch withdraws the attempts that it has made itself", async () => {
  const [node, abort] = [withdrawing("lost"), new AbortController()];
  node.splitsBatches = false;
  node.answers["/v1/batch"] = () => (abort.abort(), "lost");
  const client = node.client();
  const own = { do: "acquire", scope: "s", key: "own" } as const;
  await assert.rejects(client.batch([own, { ...own, key: "given", attempt: "a" }], abort));
  await client.close();
  assert.deepEqual(
    node.bodies("/v1/withdraw").map(({ key }) => key),
    ["own"],
  );
});

test("close cancels waiting locks and later ones, and waits for the withdrawal", async () => {
  const node = withdrawing("never");
  const client = node.client();
  const waiting = assert.rejects(client.lock("s", "k", never), { name: "AbortError" });
  await until(() => node.seen.length === 1);
  await client.close();
  assert.equal(endingAt(node), "withdraw");
  await waiting;
  await assert.rejects(client.lock("s", "k", never), /closed/);
  assert.equal(node.seen.length, 2);
});

test("a lock waits with one attempt through timeouts and refusals", async () => {
  const overloaded = { code: "overloaded", outcome: "refused" };
  const node = new Node(respond(409, IN_PROGRESS), respond(429, overloaded), "unsent");
  const signal = await node.client().lock("s", "k", (lock) => lock.signal);
  const sent = node.bodies("/v1/acquire");
  assert.deepEqual([sent.length, new Set(sent.map(({ attempt }) => attempt)).size], [4, 1]);
  assert.ok(sent.every((body) => body["wait_ms"] === 60_000));
  assert.deepEqual([signal.aborted, endingAt(node)], [false, "release"]);
});

test("a lock that waits for an unreachable cluster warns", async () => {
  const [node, warned, abort] = [new Node(), latch(), new AbortController()];
  node.hello = () => "unsent";
  const client = node.client({ timeoutMs: 1, log: { info: never, warn: warned.open } });
  const waiting = client.lock("s", "k", never, abort);
  await warned.opened;
  abort.abort();
  await assert.rejects(waiting, { name: "AbortError" });
});

test("a lost lock aborts its signal and throws, and so does a lost withLease", async () => {
  const [node, warnings] = [new Node(), [] as string[]];
  const client = node.client({ log: { info: never, warn: (message) => warnings.push(message) } });
  node.answers["/v1/extend"] = node.answers["/v1/release"] = () => respond(409, lost("stolen"));
  const expected = { name: "LeaseLost", reason: "stolen" };
  const block = ({ signal }: { signal: AbortSignal }) => until(() => signal.aborted);
  await assert.rejects(client.lock("s", "k", block, { leaseMs: 1500 }), expected);
  await assert.rejects(
    client.lock("s", "k", () => 1),
    expected,
  );
  assert.equal(warnings.length, 0);
  await assert.rejects(client.withLease("s", "k", String), expected);
  assert.match(warnings.join(), /token 7 was lost/);
});

test("maxHoldMs aborts the signal, and a late result is still recorded", async (t) => {
  // The timers of a lease do not keep the process alive.
  const alive = setInterval(() => undefined, 1000);
  t.after(() => {
    clearInterval(alive);
  });
  const node = new Node();
  const options = { maxHoldMs: 20 };
  const hang = async (signal: AbortSignal) => signal.aborted || (await once(signal, "abort"), true);
  const locked = node.client().lock("s", "k", (lock) => hang(lock.signal), options);
  await assert.rejects(locked, { name: "LeaseLost", reason: "max_hold" });
  assert.equal(endingAt(node), "abandon");
  await node.client().once("s", "k", (lease) => hang(lease.lost), options);
  assert.equal(endingAt(node), "abandon,complete");
});

test("a semaphore uses the key of its slot, and reports the refusal of a cluster that is not finalized", async () => {
  const node = new Node(respond(200, { ...ACQUIRED, slot: 2, key: "k\x1f2" }));
  const client = node.client();
  assert.equal(await client.lock("s", "k", (lock) => lock.slot, { limit: 3 }), 2);
  assert.equal(node.bodies("/v1/release")[0]?.["key"], "k\x1f2");
  node.steps.push(respond(409, NOT_FINALIZED), respond(409, NOT_FINALIZED));
  const refusal = { name: "Refused", code: NOT_FINALIZED.code, detail: NOT_FINALIZED.detail };
  await assert.rejects(client.lock("s", "k", never, { limit: 3 }), refusal);
  await assert.rejects(client.holders("s", "k").next(), refusal);
  for (const bad of [
    { limit: 0 },
    { limit: 257 },
    { timeoutMs: NaN },
    { maxHoldMs: 0 },
    { waitMs: 1 },
  ]) {
    await assert.rejects(client.lock("s", "k", never, bad as object), { name: "InvalidArgument" });
  }
});

test("the waiters of one lock leave connections for other locks, and keep their order", async () => {
  const [node, freed, order] = [new Node(), latch(), [] as number[]];
  const client = node.client({ lockConnections: 4 });
  node.answers["/v1/acquire"] = () => freed.opened.then(() => respond(200, ACQUIRED));
  const locks = [0, 1, 2, 3, 4, 5].map((place) => client.lock("s", "k", () => order.push(place)));
  locks.push(client.lock("s", "other", () => 0));
  await until(() => node.seen.some(({ body }) => body["key"] === "other"));
  assert.deepEqual(
    node.seen.map(({ body }) => body["wait_ms"]),
    [60_000, 60_000, 60_000],
  );
  node.steps.push(respond(409, IN_PROGRESS));
  await assert.rejects(client.lock("s", "k", never, { timeoutMs: 0 }), { holder: "h" });
  freed.open();
  await Promise.all(locks);
  assert.deepEqual(order, [0, 1, 2, 3, 4, 5]);
});

test("while close waits, only a running block or action can take another lock", async () => {
  const node = new Node();
  const client = node.client({ closeTimeoutMs: 600_000 });
  let closed: Promise<void> | undefined;
  const [begun, closing] = [latch(), latch()];
  const inner = () => closing.opened.then(() => client.lock("s", "inner", () => 1));
  const loop = async () => {
    for (;;) {
      await client.lock("s", "k", async () => {
        await begun.opened;
        closed = client.close();
        closing.open();
        await inner();
      });
    }
  };
  const looping = assert.rejects(loop(), /closed/);
  await client.once("s", "action", () => (begun.open(), inner()));
  await Promise.all([looping, closed]);
  assert.deepEqual(
    node
      .bodies("/v1/release")
      .map(({ key }) => key)
      .sort(),
    ["inner", "inner", "k"],
  );
});

test("close gives up a withdrawal and logs it, but waits for a result", async () => {
  const [node, warnings, recorded] = [withdrawing("never"), [] as string[], latch()];
  const log = { info: recorded.open, warn: (message: string) => warnings.push(message) };
  const client = node.client({ closeTimeoutMs: 20, timeoutMs: 3_600_000, log });
  node.answers["/v1/withdraw"] = () => "never";
  node.answers["/v1/complete"] = () => recorded.opened.then(() => respond(200, COMPLETED));
  const waiting = assert.rejects(client.lock("s", "k", never));
  let isRecorded = false;
  void client.complete("s", "done", 7).then(() => (isRecorded = true));
  await until(() => node.seen.length === 2);
  await Promise.all([client.close(), waiting]);
  assert.ok(isRecorded);
  assert.match(warnings.join(), /^closed before 1 withdrawals[^,]*$/);
});

test("an attempt whose connections were refused is not withdrawn", async () => {
  const [node, abort] = [withdrawing("never"), new AbortController()];
  node.answers["/v1/acquire"] = () => ((node.hello = () => (abort.abort(), "unsent")), "unsent");
  const logged: string[] = [];
  const client = node.client({ log: { info: (message) => logged.push(message), warn: never } });
  await assert.rejects(client.once("s", "k", never, abort), { name: "AbortError" });
  await client.close();
  assert.deepEqual(logged, []);
});
