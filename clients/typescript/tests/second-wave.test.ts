/** When an outage becomes long, for the calls inside fallback requests. */

import assert from "node:assert/strict";
import { after, test } from "node:test";

import { idempotency } from "../src/fetch.js";
import { newAttempt } from "../src/index.js";
import { useDatabase } from "./database.js";
import { AT, Node, type Step, respond } from "./scripted.js";

const pool = await useDatabase();
after(() => pool.end());

/** The error of a call that begins when the first call of the outage's first fallback has failed. */
async function secondWave(probe: () => Step | Promise<Step>): Promise<string> {
  const node = new Node();
  node.answers["/v1/acquire"] = () => "never";
  node.answers["/v1/scopes/shop.probe/keys/probe"] = probe;
  const log = { info: () => 0, warn: () => 0 };
  const client = node.client({ log, timeoutMs: 2500 });
  const mail = () => client.once("mail", newAttempt(), () => "", { join: false }).catch(String);
  const options = { receipt: pool, log, fallback: { timeoutMs: 1500 } };
  const wrap = idempotency(client, "shop", () => "ada", options);
  const route = wrap(async () => Response.json(await mail().then(mail)));
  const headers = { "idempotency-key": newAttempt() };
  return (await route(new Request("http://shop/", { method: "POST", headers }))).text();
}

test("an outage is long before its first calls have timed out, and a slow cluster is none", async () => {
  const absent = () => respond(404, { code: "absent", outcome: "refused", at: AT });
  const [silent, slow] = await Promise.all([
    secondWave(() => "never"),
    secondWave(() => new Promise((resolve) => setTimeout(resolve, 400)).then(absent)),
  ]);
  assert.match(silent, /refused at once/);
  assert.match(slow, /OutcomeUnknown/);
});
