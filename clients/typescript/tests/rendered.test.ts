/** Responses that an application's error handler has rendered, without a receipt. */

import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { test } from "node:test";

import express from "express";
import fastify from "fastify";
import { Hono } from "hono";
import { timeout } from "hono/timeout";

import * as forExpress from "../src/express.js";
import * as forFastify from "../src/fastify.js";
import * as forHono from "../src/hono.js";
import { AlreadyInProgress, type Client } from "../src/index.js";
import { latch } from "./conditions.js";
import { IN_PROGRESS, Node, endingAt, respond } from "./scripted.js";
import { FRAMEWORKS, ask } from "./services.js";

const request = { method: "POST", headers: { "idempotency-key": "k" } } as const;
const ada = () => "ada";

async function send(app: express.Express): Promise<number> {
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  return (await ask(server.address() as AddressInfo).finally(() => server.close())).status;
}

/** Each sends a request to a handler whose error is rendered with `status`. */
const RENDERING: Record<
  string,
  (client: Client, handler: () => never, status: number) => Promise<number>
> = {
  express: (client, handler, status) => {
    // eslint-disable-next-line @typescript-eslint/no-unused-vars -- Express counts the parameters
    const render: express.ErrorRequestHandler = (_error, _request, response, _next) =>
      response.status(status).end();
    return send(express().use(forExpress.idempotency(client, "shop", ada), handler, render));
  },
  fastify: async (client, handler, status) => {
    const app = fastify().addHook("preParsing", forFastify.idempotency(client, "shop", ada));
    app.setErrorHandler(async (_error, _request, reply) => reply.code(status).send());
    return (await app.post("/", handler).inject({ ...request, url: "/" })).statusCode;
  },
  hono: async (client, handler, status) => {
    const app = new Hono().use(forHono.idempotency(client, "shop", ada)).post("/", handler);
    app.onError(() => new Response(null, { status }));
    return (await app.request("/", request)).status;
  },
};

const busy = new AlreadyInProgress(1, "another", 1);
const throwing = (thrown: unknown) => (): never => {
  throw thrown;
};

for (const [framework, post] of Object.entries(RENDERING)) {
  for (const [name, error, status, ending] of [
    ["an error", new Error("failed"), 200, "abandon"],
    ["an error", new Error("failed"), 303, "complete"],
    ["an error", new Error("failed"), 409, "complete"],
    ["an error with its own status", Object.assign(new Error(), { status: 202 }), 202, "complete"],
    ["a busy record", busy, 409, "abandon"],
    ["a wrapped busy record", new Error("later", { cause: busy }), 303, "abandon"],
  ] as const) {
    test(`${framework}: ${name} that is rendered as ${String(status)} ends with ${ending}`, async () => {
      const node = new Node();
      const sent = await post(node.client(), throwing(error), status);
      assert.deepEqual([sent, endingAt(node)], [status, ending]);
    });
  }
}

for (const framework of ["express", "fastify"]) {
  test(`${framework}: a thrown value that is no Error is not stored as a success`, async () => {
    const node = new Node();
    const sent = await RENDERING[framework]?.(node.client(), throwing({ reason: "none" }), 200);
    assert.deepEqual([sent, endingAt(node)], [200, "abandon"]);
  });
}

test("express: a success is stored after the application has recovered from an error", async () => {
  const node = new Node();
  const recover: express.ErrorRequestHandler = (_error, _request, _response, next) => {
    next();
  };
  const app = express()
    .use(forExpress.idempotency(node.client(), "shop", ada), throwing(new Error()), recover)
    .use((_request, response) => response.end());
  assert.deepEqual([await send(app), endingAt(node)], [200, "complete"]);
});

for (const status of [200, 400, 500]) {
  test(`hono: a timeout that is rendered as ${String(status)} keeps the lease`, async () => {
    const [node, responded] = [new Node(), latch()];
    const app = new Hono()
      .use(forHono.idempotency(node.client(), "shop", ada), timeout(1))
      .post("/", (context) => responded.opened.then(() => context.text("late")));
    app.onError(() => new Response(null, { status }));
    assert.equal((await app.request("/", request)).status, status);
    responded.open();
    assert.equal(endingAt(node), "keep");
  });
}

for (const [framework, start] of Object.entries(FRAMEWORKS)) {
  for (const [status, ending] of [
    [409, "abandon"],
    [201, "complete"],
  ] as const) {
    test(`${framework}: a ${String(status)} after a caught AlreadyInProgress ends with ${ending}`, async (t) => {
      const [node, held] = [new Node(), new Node(respond(409, IN_PROGRESS))];
      const service = await start(node.client(), async () => {
        await assert.rejects(held.client().once("s", "k", String), AlreadyInProgress);
        return { status, body: "" };
      });
      t.after(() => service.close());
      assert.deepEqual([(await ask(service)).status, endingAt(node)], [status, ending]);
    });
  }
}

for (const [framework, start] of Object.entries(FRAMEWORKS)) {
  test(`${framework}: a caught AlreadyInProgress is seen after other requests have ended`, async (t) => {
    const [node, held] = [new Node(), new Node(respond(409, IN_PROGRESS))];
    const [begun, othersEnded] = [latch(), latch()];
    const other = await start(new Node().client(), async () => ({ status: 201, body: "" }));
    const service = await start(node.client(), async () => {
      begun.open();
      await othersEnded.opened;
      await assert.rejects(held.client().once("s", "k", String), AlreadyInProgress);
      return { status: 409, body: "" };
    });
    t.after(() => Promise.all([other.close(), service.close()]));
    await ask(other);
    const asked = ask(service);
    await begun.opened;
    await ask(other);
    othersEnded.open();
    assert.deepEqual([(await asked).status, endingAt(node)], [409, "abandon"]);
  });
}
