/** The `fetch` transport under OpenTelemetry's instrumentation of undici, and under an old SDK. */

import assert from "node:assert/strict";
import { subscribe } from "node:diagnostics_channel";
import { after, test } from "node:test";

import { context, propagation, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { W3CTraceContextPropagator } from "@opentelemetry/core";
import { UndiciInstrumentation } from "@opentelemetry/instrumentation-undici";
import {
  TracerProvider,
  InMemorySpanExporter,
  SimpleSpanProcessor,
} from "@opentelemetry/sdk-trace";

import { Client } from "../src/index.js";
import { instrument } from "../src/opentelemetry.js";
import { Dev } from "./dev.js";
import { Node } from "./scripted.js";

const exporter = new InMemorySpanExporter();
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
propagation.setGlobalPropagator(new W3CTraceContextPropagator());
trace.setGlobalTracerProvider(
  new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }),
);
new UndiciInstrumentation().enable();

const dev = await Dev.start(1);
after(() => dev[Symbol.asyncDispose]());
const endpoint = `http://${dev.ready.nodes[0]?.http ?? ""}`;

/** The parent spans in the headers of the latest request to each path. */
const parents = new Map<string, string[]>();
subscribe("undici:client:sendHeaders", (message) => {
  const { headers, request } = message as { headers: string; request: { path: string } };
  parents.set(request.path, headers.match(/(?<=traceparent: 00-\w{32}-)\w{16}/g) ?? []);
});

function spanId(name: string): string | undefined {
  return exporter
    .getFinishedSpans()
    .findLast((span) => span.name === name)
    ?.spanContext().spanId;
}

test("a request has one traceparent, and the action's own requests stay instrumented", async () => {
  await using client = new Client(endpoint, { fetch });
  instrument(client);
  await client.once("s", "a", async () => (await fetch(`${endpoint}/readyz`)).text());
  assert.deepEqual(parents.get("/v1/acquire"), [spanId("tenure.acquire")]);
  assert.deepEqual(parents.get("/v1/complete"), [spanId("tenure.once")]);
  assert.equal(parents.get("/readyz")?.length, 1);
});

test("without instrument, the instrumentation of fetch sends its own traceparent", async () => {
  await using client = new Client(endpoint, { fetch });
  await client.once("s", "b", () => 1);
  assert.equal(parents.get("/v1/acquire")?.length, 1);
});

test("an SDK whose spans cannot add links causes no warning", async () => {
  const warnings: string[] = [];
  const client = new Node().client({ log: { info: () => 0, warn: (text) => warnings.push(text) } });
  const tracer = trace.getTracer("old");
  const startSpan: typeof tracer.startSpan = (...given) =>
    Object.assign(tracer.startSpan(...given), { addLink: undefined });
  instrument(client, { tracerProvider: { getTracer: () => ({ startSpan }) as typeof tracer } });
  await Promise.all([1, 2, 3].map((key) => client.once("s", key, () => 1)));
  assert.deepEqual(warnings, []);
});
