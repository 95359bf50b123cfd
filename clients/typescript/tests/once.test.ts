/** Tests of `once` on a real cluster: an action runs only once, whatever happens. */

import assert from "node:assert/strict";
import { after, test } from "node:test";

import {
  AlreadyComplete,
  AlreadyInProgress,
  type ClientOptions,
  type Event,
  type Lease,
  LeaseLost,
  NotRecorded,
  OutcomeUnknown,
  Payload,
  ResultTooLarge,
  Unavailable,
  newAttempt,
} from "../src/index.js";
import { startTestCluster } from "../src/testing.js";
import { until } from "./conditions.js";

const QUIET: ClientOptions = { log: { info: () => undefined, warn: () => undefined } };
const cluster = await startTestCluster({ nodes: 3 });
after(() => cluster.stop());
const client = cluster.client({ ...QUIET, holder: "test" });
const fail = () => assert.fail("it must not run");

/** An action that stores the token of each run. */
function sink<T>(result: T): ((lease: Lease) => T) & { tokens: number[] } {
  const tokens: number[] = [];
  const run = (lease: Lease) => {
    tokens.push(lease.token);
    return result;
  };
  return Object.assign(run, { tokens });
}

test("concurrent duplicates of a process make one acquire", async () => {
  const key = newAttempt();
  const extra = await cluster.fault({ delay_ms: 0 }, { op: "acquire", key, times: 1000 });
  const action = sink("ok");
  const calls = Array.from({ length: 16 }, () =>
    client.once("once", key, action, { waitMs: 20_000 }),
  );
  const outcomes = await Promise.all(calls);
  assert.deepEqual(new Set(outcomes.map(({ value }) => value)), new Set(["ok"]));
  assert.equal(outcomes.filter(({ outcome }) => outcome === "ran").length, 1);
  assert.equal(action.tokens.length, 1);
  assert.equal(await cluster.fired(extra), 1);
});

test("a duplicate that may not wait is told who runs it", async () => {
  const key = newAttempt();
  await client.once("once", key, async ({ token }) => {
    await assert.rejects(client.once("once", key, fail), (busy: AlreadyInProgress) => {
      assert.deepEqual([busy.name, busy.holder, busy.token], ["AlreadyInProgress", "test", token]);
      return true;
    });
    await assert.rejects(client.lease("once", key), AlreadyInProgress);
  });
  await assert.rejects(client.lease("once", key), AlreadyComplete);
});

test("an abort ends the wait of a duplicate, and nothing else", async () => {
  const key = newAttempt();
  const stop = new AbortController();
  const waits = { waitMs: 20_000, signal: stop.signal };
  const held = await client.lease("once", key);
  const waiting = [
    client.once("once", key, fail, waits),
    cluster.client().once("once", key, fail, waits),
  ];
  const reason = new Error("enough");
  stop.abort(reason);
  for (const call of waiting) {
    await assert.rejects(call, reason);
  }
  await held.complete(Payload.ofJson("done"));
  assert.equal((await client.once("once", key, fail)).value, "done");
});

test("the leader dies while duplicates wait", async () => {
  const key = newAttempt();
  const held = await client.lease("once", key);
  const calls = Array.from({ length: 5 }, () =>
    cluster.client().once("once", key, fail, { waitMs: 20_000 }),
  );
  await cluster.crashLeader();
  await held.complete(Payload.ofJson("ok"));
  for (const call of calls) {
    assert.deepEqual(await call, { outcome: "replayed", value: "ok" });
  }
});

test("what ran and is not recorded is not released", async () => {
  const key = newAttempt();
  // Each node asks for a pause of a second, so the call gives up when all have refused.
  const hasty = cluster.client({ ...QUIET, timeoutMs: 1000 });
  await cluster.fault({ answer: "no_leader" }, { op: "complete", key, times: 1000 });
  const run = hasty.once("once", key, () => "value");
  const error = await run.then(fail, (error: unknown) => error as NotRecorded);
  assert.ok(error instanceof NotRecorded && error.cause instanceof Unavailable);
  assert.deepEqual([error.value, error.canCommit], ["value", false]);
  assert.equal((await client.get("once", key)).state, "in_progress");
  await cluster.clearFaults();
  // The caller that got the error can still complete the record.
  await client.complete("once", key, error.token, Payload.ofJson(error.value));
  assert.equal((await client.once("once", key, fail)).value, "value");
});

test("a complete whose answers are all lost may have committed", async () => {
  const key = newAttempt();
  const hasty = cluster.client({ ...QUIET, timeoutMs: 300 });
  await cluster.fault("lose_answer", { op: "complete", key, times: 1000 });
  // The wait adds to the time of the acquire, and not to that of the complete.
  const run = hasty.once("once", key, () => "value", { waitMs: 20_000 });
  const error = await run.then(fail, (error: unknown) => error as NotRecorded);
  assert.ok(error instanceof NotRecorded && error.cause instanceof OutcomeUnknown);
  assert.ok(error.canCommit);
  await until(async () => (await client.get("once", key)).state === "complete");
  await cluster.clearFaults();
  assert.equal((await client.once("once", key, fail)).value, "value");
});

test("a result over the limit keeps the lease, or is shrunk", async () => {
  const [key, other] = [newAttempt(), newAttempt()];
  const large = "x".repeat(2 << 20);
  const error = await client
    .once("once", key, () => large)
    .then(fail, (error: unknown) => error as ResultTooLarge);
  assert.ok(error instanceof ResultTooLarge && error.value === large);
  await client.complete("once", key, error.token, Payload.ofJson("less"));
  assert.equal((await client.once("once", key, fail)).value, "less");
  const shrink = (value: string) => value.length;
  assert.equal((await client.once("once", other, () => large, { shrink })).value, large);
  assert.equal((await client.once<unknown>("once", other, fail)).value, 2 << 20);
});

test("a holder that was paused past its lease is refused", async () => {
  const key = newAttempt();
  const held = await client.acquire("once", key);
  assert.ok(held.outcome === "acquired");
  await cluster.advance(31_000);
  const next = await client.acquire("once", key);
  assert.ok(next.outcome === "acquired" && next.tookOver?.token === held.token);
  await assert.rejects(client.complete("once", key, held.token), (lost: LeaseLost) => {
    assert.ok(lost instanceof LeaseLost);
    assert.deepEqual([lost.reason, lost.currentToken], ["stolen", next.token]);
    return true;
  });
});

test("every command has its answer", async () => {
  const key = newAttempt();
  assert.equal((await client.wait("once", key, 0)).outcome, "absent");
  const held = await client.acquire("once", key, { leaseMs: 5000, ttlMs: 60_000 });
  assert.ok(held.outcome === "acquired");
  assert.equal((await client.wait("once", key, 1)).outcome, "timeout");
  assert.equal((await client.extend("once", key, held.token, 9000)).token, held.token);
  assert.equal((await client.release("once", key, held.token)).outcome, "released");
  const body = Uint8Array.from({ length: 100_000 }, (_, place) => place % 256);
  const attributes = { café: "naïve", ["__proto__"]: "x" };
  const again = await client.acquire("once", key);
  assert.ok(again.outcome === "acquired");
  const payload = { body, type: "image/x", attributes };
  assert.equal((await client.complete("once", key, again.token, payload)).outcome, "completed");
  const record = await client.get("once", key, { stale: false });
  assert.ok(record.state === "complete");
  assert.deepEqual(record.payload, payload);
  assert.equal((await client.wait("once", key, 0)).outcome, "complete");
  assert.equal((await client.purge(5)).outcome, "purged");
  const [first, second] = await client.batch([
    { do: "acquire", scope: "once", key },
    { do: "release", scope: "once", key, token: again.token },
  ]);
  assert.ok(first && "outcome" in first && first.outcome === "replay");
  assert.ok(second instanceof LeaseLost);
});

test("names may have any characters that a record takes", async () => {
  for (const key of ["a/b?c#d%2F", "ключ 🔑", "a+b&c=d", "...", "a\\b"]) {
    const name = `${key} ${newAttempt()}`;
    await client.once("once", name, () => key);
    assert.equal((await client.get("once", name)).state, "complete");
  }
  await assert.rejects(client.get("once", ".."), /no URL can have it/);
  assert.equal((await client.wait("once", "..", 0)).outcome, "absent");
});

test("a service can count what happens", async () => {
  const key = newAttempt();
  const events: Event[] = [];
  const counted = cluster.client({
    ...QUIET,
    observer: (event) => {
      events.push(event);
      throw new Error("it is only logged");
    },
  });
  await client.acquire("once", key, { leaseMs: 2 });
  await cluster.advance(10);
  await counted.once("once", key, () => 1, { waitMs: 1000 });
  await counted.once("once", key, fail);
  const reported = events.map(({ what }) => what);
  assert.deepEqual(reported, ["waited", "took_over", "ran", "replayed"]);
});

test("an unknown acquire of a batch is resumed with the attempt of its error", async () => {
  const key = newAttempt();
  await cluster.fault({ answer: "outcome_unknown" }, { op: "acquire", key });
  const [, unknown] = await client.batch([
    { do: "acquire", scope: "once", key: newAttempt() },
    { do: "acquire", scope: "once", key },
  ]);
  assert.ok(unknown instanceof OutcomeUnknown && unknown.attempt !== undefined);
  const again = await client.acquire("once", key, { attempt: unknown.attempt });
  assert.ok(again.outcome === "acquired" && again.resumed);
});
