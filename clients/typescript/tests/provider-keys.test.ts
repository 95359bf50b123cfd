/** What a handler and a job need to call a provider and to finish a request. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { idempotency } from "../src/fetch.js";
import { InvalidArgument, idempotencyKey, responsePayload, responseStatus } from "../src/index.js";
import { Node, REPLAY, endingAt, respond } from "./scripted.js";

const VECTORS = new URL("../../../../crates/api/tests/provider_keys.json", import.meta.url);

test("the key is that of all clients", async () => {
  const { cases } = JSON.parse(readFileSync(VECTORS, "utf8")) as {
    cases: Record<"scope" | "key" | "step" | "idempotency_key", string>[];
  };
  for (const { idempotency_key: expected, key, scope, step } of cases) {
    const ran = await new Node().client().once(scope, key, (lease) => lease.idempotencyKey(step));
    assert.deepEqual([ran.value, idempotencyKey(scope, key, step)], [expected, expected]);
  }
});

test("the key does not count as asking", async () => {
  const node = new Node();
  await assert.rejects(
    node.client().once("s", "k", (lease) => assert.fail(lease.idempotencyKey())),
  );
  assert.equal(endingAt(node), "release");
});

test("the middleware replays a job's response", async () => {
  const [node, payload] = [new Node(), responsePayload(201, { order: 7 }, { Location: "/7" })];
  await node.client().withLease("s", "k", (lease) => lease.complete(payload));
  const stored = node.bodies("/v1/complete")[0]?.["payload"];
  node.answers["/v1/acquire"] = () => respond(200, { ...REPLAY, payload: stored });
  const route = idempotency(node.client(), "shop", () => "ada")(() => assert.fail("it ran"));
  const init = { method: "POST", headers: { "idempotency-key": "k" } };
  const replay = await route(new Request("http://shop/", init));
  assert.deepEqual(
    [replay.status, await replay.json(), replay.headers.get("location")],
    [201, { order: 7 }, "/7"],
  );
  assert.deepEqual([responseStatus(payload), responseStatus(null)], [201, undefined]);
  assert.throws(() => responsePayload(99, null), InvalidArgument);
});
