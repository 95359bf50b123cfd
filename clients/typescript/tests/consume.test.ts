/** What the shared scenarios of `consume` cannot express. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";

import { MeterProvider } from "@opentelemetry/sdk-metrics";
import {
  TracerProvider,
  InMemorySpanExporter,
  SimpleSpanProcessor,
} from "@opentelemetry/sdk-trace";

import { idempotency } from "../src/fetch.js";
import {
  AlreadyInProgress,
  type ClientOptions,
  InvalidArgument,
  type Lease,
  LeaseLost,
  ReceiptError,
  RetryLater,
  newAttempt,
} from "../src/index.js";
import { instrument } from "../src/opentelemetry.js";
import { withTransaction } from "../src/receipts.js";
import { latch, until } from "./conditions.js";
import { useDatabase } from "./database.js";
import {
  ACQUIRED,
  IN_PROGRESS,
  Node,
  REPLAY,
  type Step,
  endingAt,
  lost,
  respond,
} from "./scripted.js";

const pool = await useDatabase();
after(() => pool.end());

const DONE = { ran: true, recorded: true };
const nothing = () => undefined;
const refusal = (status: number, code: string) => respond(status, { code, outcome: "refused" });

function scripted(steps: Step[] = [], options: ClientOptions = {}) {
  const node = new Node(...steps);
  const warnings: string[] = [];
  const log = { info: nothing, warn: (text: string) => warnings.push(text) };
  return { client: node.client({ log, ...options }), node, warnings };
}

/** Makes the next heartbeat of a lease of `leaseMs: 3000` find it taken, and waits for that. */
async function lose(node: Node, lease: Lease): Promise<void> {
  node.steps.push(respond(409, lost("stolen")));
  await until(() => lease.lost.aborted);
}

test("what needs a person is logged at once, once per scope, and what passes is not", async () => {
  const expired = respond(409, { ...IN_PROGRESS, expired: true });
  const { client, node, warnings } = scripted();
  for (const [scope, ...steps] of [
    ["held", respond(409, IN_PROGRESS)],
    ["full", refusal(507, "storage_full"), refusal(507, "storage_full")],
    ["full", refusal(507, "storage_full")],
    ["manual", expired],
    ["denied", refusal(403, "permission_denied")],
  ] as const) {
    node.steps.push(...steps);
    assert.deepEqual(await client.consume(scope, "k", nothing), DONE);
  }
  node.answers["/v1/acquire"] = () => "unsent";
  await assert.rejects(client.consume("outage", "k", nothing, { waitMs: 1 }), RetryLater);
  assert.deepEqual(
    warnings.map((text) => /^a message in (\w+) is waiting/.exec(text)?.[1]),
    ["full", "manual", "denied"],
  );
});

test("an unknown outcome is withdrawn, and the call goes on with a new attempt", async () => {
  const { client, node } = scripted(["lost", refusal(507, "storage_full")]);
  node.answers["/v1/withdraw"] = () => respond(200, { outcome: "withdrawn" });
  assert.deepEqual(await client.consume("s", "k", nothing), DONE);
  const [first, , last] = node.bodies("/v1/acquire").map(({ attempt }) => attempt);
  assert.notEqual(last, first);
  assert.equal(node.bodies("/v1/withdraw")[0]?.["attempt"], first);
});

test("the errors of a nested once are the action's own", async () => {
  const { client, node } = scripted([respond(200, ACQUIRED), respond(409, IN_PROGRESS)]);
  const nested = () => client.once("inner", "k", nothing);
  await assert.rejects(client.consume("s", "k", nested), AlreadyInProgress);
  const other = new LeaseLost("stolen");
  await assert.rejects(
    client.consume("s", "k", () => Promise.reject(other)),
    (error) => error === other,
  );
  assert.equal(endingAt(node), "release,release");
});

test("after a loss, only an error that reports the loss runs the action again", async () => {
  const failures: [(lease: Lease) => Error, runs: number][] = [
    [({ lost }) => new Error("wrapped", { cause: new AggregateError([lost.reason]) }), 2],
    [() => new DOMException("without a reason", "AbortError"), 2],
    [() => new Error("no stock"), 1],
  ];
  const check = async ([failure, expected]: (typeof failures)[number]) => {
    const { client, node } = scripted();
    const runs: boolean[] = [];
    const action = async (lease: Lease) => {
      if (runs.push(lease.mayHaveRun) === 1) {
        await lose(node, lease);
        throw failure(lease);
      }
    };
    const outcome = await client.consume("s", "k", action, { leaseMs: 3000 }).catch(String);
    assert.deepEqual(outcome, expected === 2 ? DONE : "Error: no stock");
    assert.deepEqual(runs, [false, true].slice(0, expected));
  };
  await Promise.all(failures.map(check));
});

test("close leaves a running action alone, and a later call makes one try", async () => {
  const { client, node } = scripted();
  const action = () => client.close().then(() => assert.fail("own"));
  await assert.rejects(client.consume("s", "k", action), /own/);
  assert.equal(endingAt(node), "release");
  assert.deepEqual(await client.consume("s", "k", nothing), DONE);
  node.steps.push(respond(409, IN_PROGRESS));
  await assert.rejects(client.consume("s", "k", nothing), RetryLater);
});

test("a call inside an open transaction fails before it acquires", async () => {
  const { client, node } = scripted();
  const refused = () => assert.rejects(client.consume("inner", "k", nothing), /a transaction/);
  await withTransaction(pool, refused);
  const wrap = idempotency(client, "shop", () => "ada", {
    receipt: pool,
    warnUnusedReceipt: false,
  });
  const route = wrap(() => refused().then(() => new Response()));
  const headers = { "idempotency-key": newAttempt() };
  assert.equal((await route(new Request("http://shop/", { method: "POST", headers }))).status, 200);
  assert.ok(node.bodies("/v1/acquire").every(({ scope }) => scope !== "inner"));
  assert.deepEqual(await client.consume("s", "k", () => withTransaction(pool, nothing)), DONE);
});

test("a receipt that is still open when the action returns fails the call", async () => {
  const { client, node } = scripted();
  const done = latch();
  let open: Promise<unknown> | undefined;
  const action = (lease: Lease) => void (open = lease.transaction(pool, () => done.opened));
  await assert.rejects(client.consume("s", newAttempt(), action), ReceiptError);
  assert.equal(endingAt(node), "abandon");
  done.open();
  await open;
});

test("a call for the key of a running action is refused, but not one that outlives it", async () => {
  const { client } = scripted();
  const same = () => client.consume("s", "k", nothing);
  await assert.rejects(
    client.consume("s", "k", () => client.once("s", "between", same)),
    InvalidArgument,
  );
  await assert.rejects(client.once("s", "k", same), InvalidArgument);
  const ended = latch();
  let later: Promise<unknown> | undefined;
  await client.consume("s", "k", () => void (later = ended.opened.then(same)));
  ended.open();
  assert.deepEqual(await later, DONE);
});

test("invalid options, and a key that is too large to send, are invalid arguments", async () => {
  const { client, node } = scripted();
  for (const [field, value] of Object.entries({
    attempt: "a",
    join: true,
    returnEarly: true,
    waitMs: NaN,
    leaseMs: -1,
  })) {
    const call = client.consume("s", "k", nothing, { [field]: value });
    await assert.rejects(call, { name: "InvalidArgument", field });
  }
  await assert.rejects(client.consume("s", "k".repeat(9e6), nothing), { field: "key" });
  assert.deepEqual(node.seen, []);
});

test("a call has the spans and events of once, however many attempts it makes", async () => {
  const events: string[] = [];
  const { client, node } = scripted([], { observer: ({ what }) => events.push(what) });
  const exporter = new InMemorySpanExporter();
  const spanProcessors = [new SimpleSpanProcessor({ exporter })];
  const tracerProvider = new TracerProvider({ spanProcessors });
  instrument(client, { tracerProvider, meterProvider: new MeterProvider() });
  node.steps.push(refusal(507, "storage_full"), refusal(507, "storage_full"));
  await client.consume("s", "k", nothing);
  node.steps.push(respond(200, REPLAY));
  await client.consume("s", "k", nothing);
  assert.deepEqual(events, ["waited", "ran", "waited", "replayed"]);
  node.steps.push(respond(409, IN_PROGRESS));
  await assert.rejects(client.consume("s", "k", nothing, { waitMs: 0 }), RetryLater);
  node.steps.push(respond(200, ACQUIRED), respond(409, lost("stolen")));
  assert.deepEqual(await client.consume("s", "k", nothing), { ran: true, recorded: false });
  const calls = exporter.getFinishedSpans().filter(({ name }) => name === "tenure.once");
  assert.deepEqual(
    calls.map(({ attributes }) => attributes["tenure.outcome"]),
    ["ran", "replayed", "in_progress", "lost"],
  );
});

test("the README's handler sends each mail once", async () => {
  const [, code = ""] = /```js\n(async function onMessage.*?)```/s.exec(
    readFileSync("README.md", "utf8"),
  ) ?? [""];
  const { client, node } = scripted([respond(409, IN_PROGRESS)]);
  const sent: string[] = [];
  const mailbox = { send: (id: string) => sent.push(id) };
  const source = `export default (client, mailbox) => ${code}`;
  const { default: make } = (await import(
    `data:text/javascript,${encodeURIComponent(source)}`
  )) as {
    default: (...given: unknown[]) => (message: object) => Promise<void>;
  };
  const message = { id: "order-1", ack: () => sent.push("ack") };
  await make(client, mailbox)(message);
  node.steps.push(respond(200, REPLAY));
  await make(client, mailbox)(message);
  assert.deepEqual(sent, ["order-1", "ack", "ack"]);
});
