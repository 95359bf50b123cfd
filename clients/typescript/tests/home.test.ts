/** When a client with a region stays at its home node, leaves it, and returns. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { Avoidance } from "../src/call/home.js";
import { Client, type Fetch } from "../src/index.js";
import { until } from "./conditions.js";
import { COMPLETED, EXTENDED } from "./scripted.js";
import { ignoreStalls } from "./stalls.js";

ignoreStalls();

interface Failure {
  /** With "hang", there is no response. */
  code: string;
  leader: string | null;
  timed_out?: boolean;
}

const TABLE = JSON.parse(
  readFileSync(new URL("../../../../crates/api/tests/home.json", import.meta.url), "utf8"),
) as {
  calls: { name: string; failures: Failure[]; sends: string[]; next: string }[];
  avoidances: { name: string; works_ms: number; cost_ms: number; rests_ms: number[] }[];
};

/** Nodes that are named like their regions. */
class World {
  readonly leaders: Record<string, string> = { home: "old:1", abroad: "old:1" };
  /** What the next commands at home get. */
  readonly failures: Failure[] = [];
  readonly seen: string[] = [];
  readonly client = new Client("abroad:1,home:1", {
    fetch: this.#fetch.bind(this),
    region: "home",
    followLeader: false,
    timeoutMs: 60_000,
    sendTimeoutMs: 60_000,
  });

  /** Where the sends of a command went. A lease's heartbeats are such extends. */
  async send(command: "complete" | "extend" = "complete"): Promise<string> {
    const before = this.seen.length;
    await (command === "complete"
      ? this.client.complete("s", "k", 7)
      : this.client.extend("s", "k", 7, 3_600_000));
    const sends = this.seen.slice(before).filter((request) => request.endsWith(command));
    return sends.map((request) => request.split("/")[0]).join();
  }

  async #fetch(...[url, { method, signal }]: Parameters<Fetch>): ReturnType<Fetch> {
    const { hostname, pathname } = new URL(url);
    this.seen.push(hostname + pathname);
    const failure = hostname === "home" && method === "POST" ? this.failures.shift() : undefined;
    if (failure !== undefined) {
      this.leaders[hostname] = failure.leader === null ? "" : `${failure.leader}:1`;
    }
    const leader = this.leaders[hostname] ?? "";
    if (failure?.code === "hang") {
      this.leaders["abroad"] = leader;
      await once(signal, "abort");
      signal.throwIfAborted();
    }
    const headers = {
      "x-tenure-region": hostname,
      "x-tenure-leader": leader,
      ...(failure?.timed_out && { "x-tenure-timed-out": "true" }),
    };
    if (failure === undefined) {
      const body = pathname === "/v1/extend" ? EXTENDED : COMPLETED;
      return Response.json({ cluster_id: "c", ...body }, { headers });
    }
    const outcome = failure.code === "no_leader" ? "refused" : "unknown";
    return Response.json({ code: failure.code, outcome }, { status: 503, headers });
  }
}

async function atHome(): Promise<World> {
  const world = new World();
  assert.equal(await world.send(), "home");
  return world;
}

for (const { failures, name, next, sends } of TABLE.calls) {
  test(name, async () => {
    for (const command of ["complete", "extend"] as const) {
      const world = await atHome();
      world.failures.push(...failures);
      assert.equal(await world.send(command), sends.join(), command);
      assert.equal(await world.send(command), next, command);
    }
  });
}

test("a request that hangs after a leader change is resent, but home stays home", async () => {
  const [world, began] = [await atHome(), performance.now()];
  world.failures.push({ code: "hang", leader: "new" });
  assert.match(await world.send(), /^home,/);
  assert.ok(performance.now() - began > 1250);
  assert.equal(await world.send(), "home");
});

test("a node that is cut off is used again once it names a leader", async () => {
  const world = await atHome();
  world.failures.push({ code: "no_leader", leader: null });
  assert.equal(await world.send(), "home,abroad");
  world.seen.length = 0;
  await until(async () => {
    assert.equal(await world.send(), "abroad");
    return world.seen.includes("home/livez");
  });
  assert.equal(await world.send(), "abroad");
  world.leaders["home"] = "old:1";
  await until(async () => (await world.send()) === "home");
});

for (const { cost_ms: costMs, name, rests_ms: restsMs, works_ms: worksMs } of TABLE.avoidances) {
  test(name, () => {
    let now = 0;
    const avoidance = new Avoidance();
    for (const restMs of restsMs) {
      avoidance.found(now);
      const leftAt = (now += worksMs + costMs);
      avoidance.leave(costMs, now);
      while (!avoidance.beginSearch(now)) {
        now += 500;
      }
      assert.equal(now - leftAt, restMs);
    }
  });
}
