/** Tests of a client with a region. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client, type ClientOptions, type Fetch, InvalidArgument } from "../src/index.js";
import { Node, REPLAY, type Step, respond } from "./scripted.js";
import { ignoreStalls } from "./stalls.js";

ignoreStalls();

/** Nodes that are named like their regions. The one in eu leads, and the client is in us. */
function regions(
  failure: Step = "lost",
  options: ClientOptions = {},
): {
  client: Client;
  down: Set<string>;
  hosts: (path: string) => string[];
} {
  const [node, down] = [new Node(), new Set<string>()];
  const fetch: Fetch = async (url, init) => {
    const { hostname, pathname } = new URL(url);
    if (pathname !== "/v1/cluster" && down.has(hostname)) {
      node.steps.push(failure);
    } else if (pathname === "/livez") {
      node.steps.push(respond(200, "ok", { "x-tenure-region": hostname }));
    }
    return node.fetch(url, init);
  };
  const hosts = (path: string) =>
    node.seen.filter((seen) => seen.path === path).map((seen) => seen.host.slice(0, 2));
  return { client: new Client("eu:1,us:1,ap:1", { fetch, region: "us", ...options }), down, hosts };
}

test("a region that is down is searched once", async () => {
  const { client, down, hosts } = regions();
  down.add("us");
  await client.acquire("s", "k");
  await client.acquire("s", "k");
  assert.deepEqual(hosts("/livez").sort(), ["ap", "eu", "us"]);
  assert.deepEqual(hosts("/v1/acquire"), ["eu", "eu"]);
});

test("a batch waits for the region by its shortest lease, also in the queue", async () => {
  const { client, down, hosts } = regions("never", { timeoutMs: 600_000, sendTimeoutMs: 600_000 });
  await client.acquire("s", "k");
  down.add("us");
  // It comes before a silent node is given up.
  const signal = AbortSignal.timeout(9000);
  const reading = new AbortController();
  const reads = Array.from({ length: 32 }, () => client.get("s", "k", { signal: reading.signal }));
  const settled = Promise.allSettled(reads);
  const extend = { do: "extend", scope: "s", key: "k", token: 7 } as const;
  const commands = [600_000, 500].map((leaseMs) => ({ ...extend, leaseMs }));
  try {
    await client.batch(commands, { signal });
  } finally {
    reading.abort();
    await settled;
  }
  assert.deepEqual(hosts("/v1/extend"), ["eu", "eu"]);
});

test("a lease that is no number is refused", async () => {
  await assert.rejects(regions().client.extend("s", "k", 7, NaN), InvalidArgument);
});

test("a wrong name is refused", () => {
  assert.throws(() => new Client("a:1", { region: "EU" }), InvalidArgument);
});

test("a node that is cut off answers duplicates beside first attempts, and after it was left", async () => {
  const node = new Node();
  node.answers["/livez"] = () => respond(200, "ok", { "x-tenure-region": "us" });
  node.splitsBatches = false;
  node.answers["/v1/acquire"] = node.answers["/v1/batch"] = () => "never";
  node.answers["/v1/replays"] = () => {
    const commands = node.seen.at(-1)?.body["commands"] as { acquire: { key: string } }[];
    const replay = { status: 200, body: REPLAY };
    return respond(200, {
      results: commands.map(({ acquire }) => (acquire.key === "known" ? replay : null)),
    });
  };
  const client = node.client({ endpoints: "us:1", region: "us" });
  // During the search, the duplicate could overtake the others and be sent alone.
  await client.release("s", "k", 7);
  const stop = new AbortController();
  for (let round = 0; round < 2; round += 1) {
    for (let key = 0; key < 100; key += 1) {
      client.acquire("s", key, { signal: stop.signal }).catch(() => undefined);
    }
    assert.equal((await client.acquire("s", "known")).outcome, "replay");
    client.cluster.home?.leave("http://us:1");
  }
  stop.abort();
  assert.equal(node.bodies("/v1/replays").length, 2);
});

test("a node without lookups is asked for one only once", async () => {
  const { client, hosts } = regions();
  for (let round = 0; round < 2; round += 1) {
    await Promise.all(Array.from({ length: 10 }, (_, key) => client.acquire("s", key)));
  }
  assert.deepEqual(hosts("/v1/replays"), ["us"]);
  assert.deepEqual(hosts("/v1/acquire"), Array(20).fill("us"));
});
