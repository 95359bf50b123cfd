/** A `once` or an error handler inside a request's transaction. */

import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { after, describe, test } from "node:test";

import express from "express";
import fastify from "fastify";
import { Hono } from "hono";
import type pg from "pg";

import * as forExpress from "../src/express.js";
import * as forFastify from "../src/fastify.js";
import * as forHono from "../src/hono.js";
import { type Client, type Lease, newAttempt } from "../src/index.js";
import { useDatabase } from "./database.js";
import { Node, endingAt } from "./scripted.js";
import { FRAMEWORKS, ask } from "./services.js";

const pool = await useDatabase();
await pool.query("CREATE TABLE orders (key text)");
after(() => pool.end());

function logged() {
  const warnings: string[] = [];
  return { warnings, log: { info: () => 0, warn: (message: string) => warnings.push(message) } };
}

type Call = (client: Client, tx: pg.PoolClient) => Promise<unknown>;
const withReceipt: Call = (client, tx) =>
  client.once("s", newAttempt(), (lease) => lease.transaction(tx, () => 1));
const JOINED = ["abandon", "abandon", "complete"];
const AT_ONCE = ["complete", "complete", "complete"];
const NEVER = ["abandon", "abandon", "abandon"];

/** How each call's lease ends after a 500, a 400 and a 201, and the number of warnings. */
const CALLS: Record<string, [Call, string[], number]> = {
  "join: true": [(client) => client.once("s", "k", () => 1, { join: true }), JOINED, 0],
  "join: tx": [(client, tx) => client.once("s", "k", () => 1, { join: tx }), JOINED, 0],
  "join: false": [(client) => client.once("s", "k", () => 1, { join: false }), AT_ONCE, 0],
  "no join": [(client) => client.once("s", "k", () => 1), AT_ONCE, 1],
  onceMany: [(client) => client.onceMany("s", [1], String, () => 1, { join: true }), JOINED, 0],
  "a savepoint receipt": [withReceipt, JOINED, 0],
  "a separate receipt": [(client) => withReceipt(client, pool as never), AT_ONCE, 0],
  "a receipt that the handler undoes": [
    async (client, tx) => {
      await tx.query("SAVEPOINT own");
      await withReceipt(client, tx);
      await tx.query("ROLLBACK TO own");
    },
    NEVER,
    0,
  ],
  "a complete before the commit": [
    async (client, tx) => {
      const lease = await client.lease("s", newAttempt());
      await lease.transaction(tx, () => 1);
      await assert.rejects(lease.complete(), /has not committed/);
    },
    NEVER,
    0,
  ],
};

for (const [framework, start] of Object.entries(FRAMEWORKS)) {
  describe(framework, () => {
    for (const [name, [call, endings, warned]] of Object.entries(CALLS)) {
      test(`${name} ends with ${endings.join(", ")}`, async (t) => {
        const [node, { log, warnings }] = [new Node(), logged()];
        const client = node.client({ log });
        const service = await start(
          new Node().client(),
          async ({ body, request }) => {
            await call(client, forExpress.transactionOf(request, pool));
            return { status: Number(body), body: "" };
          },
          { receipt: pool },
        );
        t.after(() => service.close());
        for (const status of [500, 400, 201]) {
          const response = await ask(service, { body: String(status), keys: [newAttempt()] });
          assert.equal(response.status, status);
        }
        assert.deepEqual([endingAt(node), warnings.length], [endings.join(), warned]);
      });
    }
  });
}

for (const [join, hasReceipt, warned] of [
  [true, false, 1],
  [true, true, 0],
  [false, false, 0],
  [undefined, false, 0],
] as const) {
  const name = `join: ${String(join)} ${hasReceipt ? "with" : "without"} a receipt`;
  test(`in requests without a key, ${name} logs ${String(warned)} warnings`, async (t) => {
    const [node, { log, warnings }] = [new Node(), logged()];
    const client = node.client({ log });
    const action = async (lease: Lease) => (hasReceipt ? lease.transaction(pool, () => 1) : 1);
    const service = await FRAMEWORKS.express(
      new Node().client(),
      async () => {
        await client.once("s", newAttempt(), action, { join });
        return { status: 500, body: "" };
      },
      { receipt: pool, optional: true },
    );
    t.after(() => service.close());
    await ask(service, { keys: [] });
    await ask(service, { keys: [] });
    assert.equal(endingAt(node), "complete,complete");
    assert.equal(
      warnings.filter((it) => /no transaction to join.*receipt/.test(it)).length,
      warned,
    );
  });
}

test("outside a request, join changes nothing, and a wrong value is refused", async () => {
  const node = new Node();
  await node.client().once("s", "k", () => 1, { join: true });
  await assert.rejects(
    node.client().once("s", "k", () => 1, { join: pool }),
    { field: "join" },
  );
  assert.equal(endingAt(node), "complete");
});

type Layer = [Client, string, () => string, forExpress.IdempotencyOptions];
type Post = (layer: Layer, handler: (request: object) => Promise<never>) => Promise<number>;
const headers = { "idempotency-key": "k" };

/** Sends one request to an application that redirects after an error. */
const REDIRECTING: Record<string, Post> = {
  express: async (layer, handler) => {
    // eslint-disable-next-line @typescript-eslint/no-unused-vars -- Express counts the parameters
    const redirect: express.ErrorRequestHandler = (_error, _request, response, _next) => {
      response.redirect("/sorry");
    };
    const app = express()
      .use(forExpress.idempotency(...layer))
      .use(handler);
    const server = app.use(forExpress.reportErrors).use(redirect).listen(0, "127.0.0.1");
    await once(server, "listening");
    return (await ask(server.address() as AddressInfo).finally(() => server.close())).status;
  },
  fastify: async (layer, handler) => {
    const app = fastify().addHook("preParsing", forFastify.idempotency(...layer));
    app.setErrorHandler((_error, _request, reply) => reply.redirect("/sorry")).post("/", handler);
    return (await app.inject({ method: "POST", url: "/", headers })).statusCode;
  },
  hono: async (layer, handler) => {
    const app = new Hono().use(forHono.idempotency(...layer)).post("/", handler);
    app.onError((_error, context) => context.redirect("/sorry"));
    return (await app.request("/", { method: "POST", headers })).status;
  },
};

for (const [framework, post] of Object.entries(REDIRECTING)) {
  test(`${framework}: a redirect after an error commits with a warning, unless rollbackOnError`, async () => {
    for (const rollbackOnError of [false, true]) {
      const [key, node, { log, warnings }] = [newAttempt(), new Node(), logged()];
      const options = { receipt: pool, log, rollbackOnError };
      const status = await post([node.client(), "shop", () => key, options], async (request) => {
        await forExpress
          .transactionOf(request, pool)
          .query("INSERT INTO orders VALUES ($1)", [key]);
        throw new Error("half an order");
      });
      const { rowCount } = await pool.query("SELECT FROM orders WHERE key = $1", [key]);
      const expected = rollbackOnError ? [500, 0, "release"] : [302, 1, "complete"];
      assert.deepEqual([status, rowCount, endingAt(node)], expected);
      assert.match(warnings.join(), rollbackOnError ? /rolled back/ : /Set rollbackOnError/);
    }
  });
}
