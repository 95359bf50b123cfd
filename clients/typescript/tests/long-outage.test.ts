/** The fallback's two rules, against a scripted node. tests/frameworks draws real outages. */

import assert from "node:assert/strict";
import { after, test } from "node:test";

import { idempotency } from "../src/fetch.js";
import { newAttempt } from "../src/index.js";
import { latch, until } from "./conditions.js";
import { useDatabase } from "./database.js";
import { ACQUIRED, AT, Node, REPLAY, respond } from "./scripted.js";

const pool = await useDatabase();
after(() => pool.end());

function shop(timeoutMs: number, handle: (key: string) => unknown) {
  const node = new Node();
  const log = { info: () => 0, warn: () => 0 };
  const client = node.client({ log, timeoutMs, sendTimeoutMs: 60_000 });
  const fallback = { limit: 1, timeoutMs: 20, cooldownMs: 60_000 };
  const account = newAttempt();
  const wrap = idempotency(client, "shop", () => account, { receipt: pool, log, fallback });
  const route = wrap(async ({ headers }) => {
    await handle(headers.get("idempotency-key") ?? "");
    return new Response();
  });
  const post = async (key: string) => {
    const headers = { "idempotency-key": key };
    return (await route(new Request("http://shop/", { method: "POST", headers }))).status;
  };
  const asked = (key: string) => node.bodies("/v1/acquire").filter((body) => body["key"] === key);
  return { asked, client, node, post };
}

test("beyond the limit, a request takes a free place or the cluster, whichever comes first", async () => {
  const [a, b, back] = [latch(), latch(), latch()];
  const gates: Record<string, Promise<void>> = { a: a.opened, b: b.opened };
  const { asked, client, node, post } = shop(60_000, (key) => gates[key]);
  node.answers["/v1/acquire"] = () => back.opened.then(() => respond(200, ACQUIRED));
  const first = post("a");
  await until(() => client.fallbacks === 1);
  const second = post("b");
  await until(() => asked("b").length === 1);
  const third = post("c");
  await until(() => asked("c").length === 1);
  a.open();
  await until(() => client.fallbacks === 2);
  back.open();
  assert.deepEqual([await first, await third, client.fallbacks], [200, 200, 2]);
  b.open();
  assert.deepEqual([await second, asked("c").length], [200, 1]);
});

test("in a long outage, only what would wait in vain fails at once, until a probe succeeds", async () => {
  const [done, back] = [latch(), latch()];
  const mail = (options = {}) =>
    client
      .once("mail", newAttempt(), () => "sent", { join: false, ...options })
      .then(({ value }) => value, String);
  const { asked, client, node, post } = shop(200, async () => {
    await until(async () => (await mail()).includes("refused at once"));
    const other = node.client().acquire("mail", "k");
    await assert.rejects(other, /refused at once/);
    assert.match(await mail({ timeoutMs: 20 }), /no node accepted/);
    assert.match(await mail({ waitMs: 1 }), /no node accepted/);
    done.open();
    await back.opened;
    await until(async () => (await mail()) === "sent");
  });
  const probe = "/v1/scopes/shop.probe/keys/probe";
  node.answers["/v1/acquire"] = node.answers[probe] = () => "unsent";
  const first = post("a");
  await Promise.race([done.opened, first]);
  assert.deepEqual([await post("b"), asked("b")], [503, []]);
  assert.match(await mail(), /no node accepted/, "a call outside of a request");
  node.answers["/v1/acquire"] = () => respond(200, ACQUIRED);
  node.answers[probe] = () => respond(404, { code: "absent", outcome: "refused", at: AT });
  back.open();
  assert.equal(await first, 200);
});

test("a request beyond the limit gets the cluster's replay", async () => {
  const done = latch();
  const { client, node, post } = shop(60_000, () => done.opened);
  node.steps.push(respond(507, { code: "storage_full", outcome: "refused" }));
  const first = post("a");
  await until(() => client.fallbacks === 1);
  // A record without a response gives 409, and no place gives 503.
  node.steps.push(respond(200, REPLAY));
  assert.equal(await post("b"), 409);
  done.open();
  await first;
});
