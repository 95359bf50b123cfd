/** Tests of a client with a region. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client, type Fetch, InvalidArgument, OutcomeUnknown } from "../src/index.js";
import { Node, type Step, respond } from "./scripted.js";

/** Nodes that are named like their regions. The one in eu leads, and the client is in us. */
function regions(failure: Step = "lost"): {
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
  return { client: new Client("eu:1,us:1,ap:1", { fetch, region: "us" }), down, hosts };
}

test("commands go to the region until it fails", async () => {
  const { client, down, hosts } = regions();
  await client.acquire("s", "k");
  await client.complete("s", "k", 7);
  down.add("us");
  await client.acquire("s", "k");
  await client.acquire("s", "k");
  assert.deepEqual(hosts("/v1/acquire"), ["us", "us", "eu", "eu"]);
  assert.deepEqual(hosts("/v1/complete"), ["us"]);
});

test("a region that is down is searched once", async () => {
  const { client, down, hosts } = regions();
  down.add("us");
  await client.acquire("s", "k");
  await client.acquire("s", "k");
  assert.deepEqual(hosts("/livez").sort(), ["ap", "eu", "us"]);
  assert.deepEqual(hosts("/v1/acquire"), ["eu", "eu"]);
});

test("a node that takes all the time of a call is left", async () => {
  const { client, down, hosts } = regions("never");
  await client.acquire("s", "k");
  down.add("us");
  await assert.rejects(client.acquire("s", "k", { timeoutMs: 300 }), OutcomeUnknown);
  await client.acquire("s", "k");
  assert.deepEqual(hosts("/v1/acquire"), ["us", "us", "eu"]);
});

test("a wrong name is refused", () => {
  assert.throws(() => new Client("a:1", { region: "EU" }), InvalidArgument);
});
