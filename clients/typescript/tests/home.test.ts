/** When a client with a region stays at its home node, leaves it, and returns. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import { Avoidance } from "../src/call/home.js";
import { Client, type Fetch } from "../src/index.js";
import { until } from "./conditions.js";
import { AT, COMPLETED } from "./scripted.js";
import { ignoreStalls } from "./stalls.js";

ignoreStalls();

const UNKNOWN = { code: "outcome_unknown", outcome: "unknown", at: AT };
const NO_LEADER = { code: "no_leader", outcome: "refused" };

/** Nodes that are named like their regions. The client is in eu. */
class World {
  readonly leaders: Record<string, string> = { eu: "old:1", us: "old:1" };
  /** What the next completes at home get, and the leader that home names from then on. */
  readonly failures: [object | "hang", string][] = [];
  /** Is called before each of those failures. */
  onFailure: (() => void) | undefined;
  readonly seen: string[] = [];
  readonly client = new Client("us:1,eu:1", {
    fetch: this.#fetch.bind(this),
    region: "eu",
    followLeader: false,
    timeoutMs: 60_000,
    sendTimeoutMs: 60_000,
  });

  /** Where the sends of a complete went. */
  async complete(): Promise<string> {
    const before = this.seen.length;
    await this.client.complete("s", "k", 7);
    const sends = this.seen.slice(before).filter((request) => request.endsWith("complete"));
    return sends.map((request) => request.slice(0, 2)).join();
  }

  async #fetch(...[url, { signal }]: Parameters<Fetch>): ReturnType<Fetch> {
    const { hostname, pathname } = new URL(url);
    const request = hostname + pathname;
    this.seen.push(request);
    const [failure, leader] = request === "eu/v1/complete" ? (this.failures.shift() ?? []) : [];
    this.leaders[hostname] = leader ?? this.leaders[hostname] ?? "";
    if (failure !== undefined) {
      this.onFailure?.();
    }
    if (failure === "hang") {
      this.leaders["us"] = leader ?? "";
      await once(signal, "abort");
      signal.throwIfAborted();
    }
    const headers = { "x-tenure-region": hostname, "x-tenure-leader": this.leaders[hostname] };
    const body = failure ?? { cluster_id: "c", ...COMPLETED };
    return Response.json(body, { status: failure === undefined ? 200 : 503, headers });
  }
}

async function atHome(): Promise<World> {
  const world = new World();
  assert.equal(await world.complete(), "eu");
  return world;
}

test("an unknown outcome after a leader change is retried at home", async () => {
  for (const leader of ["new:1", ""]) {
    const world = await atHome();
    world.failures.push([UNKNOWN, leader]);
    assert.deepEqual([await world.complete(), await world.complete()], ["eu,eu", "eu"]);
  }
});

test("a node that times out with the same leader is left", async () => {
  const world = await atHome();
  world.leaders["us"] = "new:1";
  world.failures.push([UNKNOWN, "old:1"]);
  assert.deepEqual([await world.complete(), await world.complete()], ["eu,us", "us"]);
});

test("after the timeout of home, only a new leader earns it a retry", async (t) => {
  let skippedMs = 0;
  const now = performance.now.bind(performance);
  t.mock.method(performance, "now", () => now() + skippedMs);
  for (const [leader, sends] of [
    ["", "eu,us"],
    ["new:1", "eu,eu"],
  ] as const) {
    const world = await atHome();
    world.onFailure = () => (skippedMs += 3000);
    world.failures.push([UNKNOWN, leader]);
    assert.equal(await world.complete(), sends);
  }
});

test("a request is retried at home only once", async () => {
  const world = await atHome();
  world.failures.push([UNKNOWN, "new:1"], [UNKNOWN, "newer:1"]);
  assert.equal(await world.complete(), "eu,eu,us");
  assert.equal(await world.complete(), "eu", "home follows a new leader, so it has not failed");
});

test("a request that hangs after a leader change is resent, but home stays home", async () => {
  const [world, began] = [await atHome(), performance.now()];
  world.failures.push(["hang", "new:1"]);
  assert.match(await world.complete(), /^eu,/);
  assert.ok(performance.now() - began > 1250);
  assert.equal(await world.complete(), "eu");
});

test("a node that is cut off is used again once it names a leader", async () => {
  const world = await atHome();
  world.failures.push([NO_LEADER, ""]);
  assert.equal(await world.complete(), "eu,us");
  world.seen.length = 0;
  await until(async () => {
    assert.equal(await world.complete(), "us");
    return world.seen.includes("eu/livez");
  });
  assert.equal(await world.complete(), "us");
  world.leaders["eu"] = "old:1";
  await until(async () => (await world.complete()) === "eu");
});

test("the avoidance begins short, and doubles while the node keeps failing", () => {
  for (const [costMs, worksMs, rests] of [
    [0, 0, [1, 2, 4, 8, 16, 30, 30]],
    [3000, 0, [6, 12, 24, 30]],
    [1000, 11_000, [2, 2, 2]],
  ] as const) {
    let now = 0;
    const avoidance = new Avoidance();
    for (const rest of rests) {
      avoidance.found(now);
      const leftAt = (now += worksMs + costMs);
      avoidance.leave(costMs, now);
      while (!avoidance.beginSearch(now)) {
        now += 500;
      }
      assert.equal(now - leftAt, rest * 1000);
    }
  }
});
