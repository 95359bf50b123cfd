/** Tests of the middleware beside the hooks and habits of services. A scripted node answers. */

import assert from "node:assert/strict";
import type { AddressInfo } from "node:net";
import { Readable } from "node:stream";
import { type TestContext, test } from "node:test";
import { setImmediate } from "node:timers/promises";

import fastify, { type FastifyInstance } from "fastify";
import { Hono } from "hono";

import * as forFastify from "../src/fastify.js";
import * as forHono from "../src/hono.js";
import { IN_PROGRESS, Node, remembering, respond } from "./scripted.js";
import { FRAMEWORKS, type Handler, ask } from "./services.js";

function guarded(node: Node): FastifyInstance {
  const hook = forFastify.idempotency(node.client(), "payments", () => "ada");
  return fastify().addHook("preParsing", hook);
}

async function listen(context: TestContext, app: FastifyInstance): Promise<AddressInfo> {
  await app.listen({ port: 0, host: "127.0.0.1" });
  context.after(() => app.close());
  return app.server.address() as AddressInfo;
}

test("fastify runs no handler for a duplicate while a hook delays its answer", async (context) => {
  const node = remembering();
  const app = guarded(node);
  let runs = 0;
  app.addHook("onSend", (_request, _reply, payload) => setImmediate(payload));
  app.post("/payments", () => `paid ${String((runs += 1))}`);
  const service = await listen(context, app);
  assert.equal((await ask(service)).body, "paid 1");
  assert.equal((await ask(service)).body, "paid 1");
  assert.equal(runs, 1);
  node.steps.push(respond(409, IN_PROGRESS));
  assert.equal((await ask(service)).status, 409);
  assert.equal((await ask(service, { keys: [] })).status, 400);
  assert.equal(runs, 1);
});

test("fastify replays a response as it was sent", async (context) => {
  const app = guarded(remembering());
  app.addHook("onSend", (_request, _reply, payload, done) => {
    done(null, `[${String(payload)}]`);
  });
  app.post("/payments", (_, reply) => reply.header("link", ["<a>", "<b>"]).send("paid"));
  const service = await listen(context, app);
  for (const { body, headers } of [await ask(service), await ask(service)]) {
    assert.deepEqual([body, headers["link"]], ["[paid]", "<a>, <b>"]);
  }
});

test("fastify runs no handler after a later hook has refused the request", async (context) => {
  const app = guarded(remembering());
  let runs = 0;
  app.addHook("preHandler", async (_, reply) => {
    await setImmediate();
    reply.code(403).send("not yours");
  });
  app.post("/payments", () => `paid ${String((runs += 1))}`);
  const { body, status } = await ask(await listen(context, app));
  assert.deepEqual([status, body, runs], [403, "not yours", 0]);
});

test("a second answer of a handler does not change the first", async (context) => {
  const app = guarded(remembering());
  app.post("/payments", (_, reply) => {
    reply.hijack();
    reply.raw.on("error", () => undefined).end("paid");
    reply.raw.statusCode = 500;
    reply.raw.end("failed");
  });
  const { body, status } = await ask(await listen(context, app));
  assert.deepEqual([status, body], [200, "paid"]);
});

test("methods and header fields may be named in any case", async (context) => {
  const handler: Handler = () => ({ status: 201, headers: [["set-cookie", "a=b"]], body: "" });
  const options = { methods: ["post"], unstoredHeaders: ["Set-Cookie"] };
  const service = await FRAMEWORKS.express(remembering().client(), handler, options);
  context.after(() => service.close());
  await ask(service);
  const { headers } = await ask(service);
  assert.deepEqual([headers["idempotent-replayed"], headers["set-cookie"]], ["true", undefined]);
});

test("a request that fastify injects is a request", async () => {
  const app = guarded(remembering());
  let runs = 0;
  app.all("/", ({ body }) => ({ body, run: (runs += 1) }));
  const headers = { "idempotency-key": "k" };
  const pay = () => app.inject({ method: "POST", url: "/", headers, body: { cents: 5 } });
  for (const answered of [await pay(), await pay()]) {
    assert.deepEqual(answered.json(), { body: { cents: 5 }, run: 1 });
  }
  assert.equal((await app.inject("/")).statusCode, 200);
});

test("fastify gives a replay the fields of its own onSend hooks", async () => {
  const app = guarded(remembering());
  let sent = 0;
  app.addHook("onSend", async (_, reply, payload) => {
    reply.header("x-trace", String((sent += 1)));
    return payload;
  });
  app.post("/", () => new Response("paid", { status: 201, headers: { location: "/1" } }));
  for (const trace of ["1", "2"]) {
    const asked = { method: "POST", url: "/", headers: { "idempotency-key": "k" } } as const;
    const { body, headers, statusCode } = await app.inject(asked);
    assert.deepEqual(
      [statusCode, body, headers.location, headers["x-trace"]],
      [201, "paid", "/1", trace],
    );
  }
});

test("a body without a length is part of a request", async () => {
  const node = new Node();
  const app = guarded(node).post("/", ({ body }) => body);
  const headers = { "idempotency-key": "k", "content-type": "text/plain" };
  for (const body of ["a", "b"]) {
    const payload = Readable.from([Buffer.from(body)]);
    assert.equal((await app.inject({ method: "POST", url: "/", headers, payload })).body, body);
  }
  assert.equal(new Set(node.bodies("/v1/acquire").map((body) => body["fingerprint"])).size, 2);
});

test("hono gives a replay the fields that outer middleware has prepared for it", async () => {
  let asked = 0;
  const app = new Hono()
    .use((c, next) => (c.header("x-trace", String((asked += 1))), next()))
    .use(forHono.idempotency(remembering().client(), "payments", () => "ada"))
    .post("/", (c) => c.text("paid"));
  for (const trace of ["1", "2"]) {
    const answer = await app.request("/", { method: "POST", headers: { "idempotency-key": "k" } });
    assert.deepEqual([await answer.text(), answer.headers.get("x-trace")], ["paid", trace]);
  }
});

for (const [framework, start] of Object.entries(FRAMEWORKS)) {
  test(`${framework} takes the key from the header field that is set`, async (context) => {
    const node = new Node();
    const handler: Handler = () => ({ status: 201, body: "" });
    await assert.rejects(start(node.client(), handler, { header: "a b" }), { field: "header" });
    const service = await start(node.client(), handler, { header: "X-Request-Id" });
    context.after(() => service.close());
    assert.match((await ask(service)).body, /X-Request-Id is missing/);
    assert.equal((await ask(service, { headers: [["x-request-id", "r"]] })).status, 201);
    assert.equal(node.seen[0]?.body["key"], "r");
  });
}
