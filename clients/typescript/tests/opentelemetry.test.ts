/** Spans and metrics, through the real SDK and a real node. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";

import {
  type MeterProvider as Meters,
  type TracerProvider as Tracers,
  context,
} from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { MeterProvider, MetricReader } from "@opentelemetry/sdk-metrics";
import {
  TracerProvider,
  InMemorySpanExporter,
  SimpleSpanProcessor,
} from "@opentelemetry/sdk-trace";
import { Client, newAttempt } from "../src/index.js";
import { type IdempotencyOptions, idempotency } from "../src/fetch.js";
import { instrument } from "../src/opentelemetry.js";
import { type ReceiptAdapter, pgAdapter, transaction } from "../src/receipts.js";

import { until } from "./conditions.js";
import { useDatabase } from "./database.js";
import { Dev } from "./dev.js";
import { FRAMEWORKS, type Handler, ask } from "./services.js";

const pool = await useDatabase();

/** The protobuf messages that the node has exported. */
let exported = Buffer.alloc(0);
const collector = createServer((request, response) => {
  request.on("data", (part: Buffer) => (exported = Buffer.concat([exported, part])));
  request.on("end", () => response.end());
});
let dev: Dev;

before(async () => {
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  await once(collector.listen(0, "127.0.0.1"), "listening");
  const { port } = collector.address() as AddressInfo;
  process.env["TENURE_OTLP_ENDPOINT"] = `http://127.0.0.1:${String(port)}`;
  dev = await Dev.start(1);
});

after(async () => {
  await dev[Symbol.asyncDispose]();
  collector.close();
  await pool.end();
});

class Reader extends MetricReader {
  protected onForceFlush = () => Promise.resolve();
  protected onShutdown = () => Promise.resolve();
}

function instrumented(includeKeys = false) {
  const client = new Client(dev.ready.nodes.map(({ http }) => http));
  const [exporter, reader] = [new InMemorySpanExporter(), new Reader()];
  const tracerProvider = new TracerProvider({
    spanProcessors: [new SimpleSpanProcessor({ exporter })],
  });
  instrument(client, {
    tracerProvider,
    meterProvider: new MeterProvider({ readers: [reader] }),
    includeKeys,
  });
  return {
    client,
    tracer: tracerProvider.getTracer("test"),
    spans: (name: string) => exporter.getFinishedSpans().filter((span) => span.name === name),
    calls: async () => {
      const metrics = (await reader.collect()).resourceMetrics.scopeMetrics[0]?.metrics ?? [];
      assert.deepEqual(metrics.map(({ descriptor }) => descriptor.name).sort(), [
        "tenure.client.action.duration",
        "tenure.client.calls",
        "tenure.client.wait.duration",
      ]);
      const points =
        metrics.find(({ descriptor }) => descriptor.name.endsWith("calls"))?.dataPoints ?? [];
      return Object.fromEntries(
        points.map((it) => [Object.values(it.attributes).join(" "), it.value]),
      );
    },
  };
}

test("one trace has a request, its wait, its action and the node's commit", async () => {
  const { calls, client, spans, tracer } = instrumented();
  const handler = idempotency(
    client,
    "shop",
    () => "user",
  )((request) => {
    tracer.startSpan("query").end();
    return new Response("made", {
      status: request.headers.get("idempotency-key") === "bad" ? 500 : 201,
    });
  });
  const post = (key: string) =>
    handler(new Request("http://shop/", { method: "POST", headers: { "idempotency-key": key } }));
  const server = await tracer.startActiveSpan("POST", (span) => post("k").then(() => span));
  const id = (name: string) => spans(name)[0]?.spanContext().spanId ?? assert.fail(name);
  const parent = (name: string) => spans(name)[0]?.parentSpanContext?.spanId;
  assert.deepEqual(["tenure.request", "tenure.acquire", "tenure.action", "query"].map(parent), [
    server.spanContext().spanId,
    id("tenure.request"),
    id("tenure.request"),
    id("tenure.action"),
  ]);
  // The acquire and the complete are the only sampled requests so far.
  const ids = [server.spanContext().traceId, id("tenure.acquire"), id("tenure.request")];
  await until(
    () => exported.includes("commit") && ids.every((hex) => exported.includes(hex, 0, "hex")),
  );
  for (const key of ["k", "bad", "a b"]) {
    await post(key);
  }
  await handler(new Request("http://shop/"));
  assert.deepEqual(await calls(), {
    "request shop ran": 1,
    "request shop replayed": 1,
    "request shop failed": 1,
    "request shop key_malformed": 1,
  });
  assert.ok(spans("tenure.request").every(({ attributes }) => !("tenure.key" in attributes)));
  await client.close();
});

for (const [framework, start] of Object.entries(FRAMEWORKS)) {
  test(`${framework}: an error after the handler began is counted by its code`, async (t) => {
    const { calls, client, spans } = instrumented();
    const log = { warn: () => undefined };
    const made = { status: 201, body: "made" };
    const failingCommit: ReceiptAdapter = {
      ...pgAdapter(pool),
      transaction: (fn) => pgAdapter(pool).transaction((tx) => fn(tx).then(() => assert.fail())),
    };
    const reusesReceipt: Handler = async ({ lease }) => {
      const { key, scope } = lease ?? assert.fail();
      await transaction(pool, scope, key, () => 1, { fingerprint: "a".repeat(16) });
      await lease?.transaction(pool, () => 2);
      return made;
    };
    const cases: [outcome: string, Handler, IdempotencyOptions][] = [
      ["key_reused", reusesReceipt, {}],
      ["response_broken", () => made, { receipt: failingCommit }],
      ["internal", () => made, { receipt: pool, responseLimit: 1 }],
      ["internal", () => made, { receipt: pool, store: () => false }],
      ["failed", () => ({ status: 500, body: "own" }), { receipt: pool }],
      ["failed", () => assert.fail("own"), {}],
      ["ran", () => made, { receipt: pool, warnUnusedReceipt: false }],
    ];
    // Fastify corrects a wrong length.
    if (framework !== "fastify") {
      cases.push(["response_broken", () => ({ ...made, headers: [["content-length", "9"]] }), {}]);
    }
    for (const [index, [outcome, handler, options]] of cases.entries()) {
      const service = await start(client, handler, { ...options, log });
      t.after(() => service.close());
      const { body } = await ask(service, { keys: [newAttempt()] });
      assert.equal(/"code":"([a-z_]+)"/.exec(body)?.[1] ?? outcome, outcome);
      await until(() => spans("tenure.request").length > index);
    }
    const outcomes = cases.map(([outcome]) => outcome);
    assert.deepEqual(
      spans("tenure.request").map(({ attributes }) => attributes["tenure.outcome"]),
      outcomes,
    );
    const route = framework === "fastify" ? " *" : "";
    assert.equal((await calls())[`request payments internal${route}`], 2);
    await client.close();
  });
}

test("once and lock are counted by outcome", async () => {
  const { calls, client, spans } = instrumented(true);
  const charge = (digit: string) =>
    client.once("s", "a", () => 1, { fingerprint: digit.repeat(16) });
  await charge("a");
  await charge("a");
  await assert.rejects(charge("b"));
  await assert.rejects(
    client.once("s", "b", () => Promise.reject(new Error("own"))),
    /own/,
  );
  await client.lock("s", "c", () =>
    assert.rejects(client.lock("s", "c", () => 1, { timeoutMs: 0 })),
  );
  assert.deepEqual(await calls(), {
    "once s ran": 1,
    "once s replayed": 1,
    "once s key_reused": 1,
    "once s failed": 1,
    "lock s ran": 1,
    "lock s in_progress": 1,
  });
  assert.deepEqual(
    spans("tenure.once").map(({ attributes }) => attributes["tenure.key"]),
    ["a", "a", "a", "b"],
  );
  await client.close();
});

test("calls share a batch, and link to its trace", async () => {
  const { client, spans } = instrumented();
  await Promise.all(Array.from({ length: 20 }, (_, key) => client.once("batch", key, () => 1)));
  const acquires = spans("tenure.acquire");
  const [first, ...others] = acquires.filter(({ links }) => links.length === 0);
  assert.equal(others.length, 0);
  assert.deepEqual(
    acquires.flatMap(({ links }) => links.map((link) => link.context.spanId)),
    Array(19).fill(first?.spanContext().spanId),
  );
  await client.close();
});

test("a broken SDK changes no call", async () => {
  const client = new Client(dev.ready.nodes.map(({ http }) => http));
  const fail = () => assert.fail("broken");
  const meter = { createCounter: () => ({ add: fail }), createHistogram: () => ({ record: fail }) };
  instrument(client, {
    tracerProvider: {
      getTracer: () => ({ startSpan: fail, startActiveSpan: fail }),
    } satisfies Tracers,
    meterProvider: { getMeter: () => meter } as unknown as Meters,
  });
  const result = await client.lock("broken", "lock", () => client.once("broken", "k", () => 1));
  assert.deepEqual(result, { outcome: "ran", value: 1 });
  await client.close();
});
