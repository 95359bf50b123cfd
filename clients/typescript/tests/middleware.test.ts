/** Tests of the middleware on each framework, over real HTTP, while clients or handlers fail. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, describe, test } from "node:test";

import type { ClientOptions } from "../src/index.js";
import { startTestCluster } from "../src/testing.js";
import { until } from "./conditions.js";
import {
  type Answered,
  type Asked,
  FRAMEWORKS,
  type Handled,
  type Handler,
  NOBODY,
  ask,
} from "./services.js";

interface Expected {
  readonly status?: number;
  readonly headers?: [string, string][];
  readonly without?: string[];
  readonly body?: string;
  readonly body_base64?: string;
  readonly replayed?: boolean;
  readonly problem?: Record<string, unknown> & { status: number };
}

interface Case {
  readonly name: string;
  readonly settings?: {
    strict?: boolean;
    optional?: boolean;
    request_limit?: number;
    response_limit?: number;
    allow_anonymous?: boolean;
    any_host?: boolean;
    unstored_headers?: string[];
  };
  readonly steps: {
    request: Asked & { anonymous?: boolean };
    handler?: Handled & { body_base64?: string };
    answer: Expected;
  }[];
}

const TABLE = new URL("../../../../crates/idempotency/tests/cases.json", import.meta.url);
const { cases } = JSON.parse(readFileSync(TABLE, "utf8")) as { cases: Case[] };

const cluster = await startTestCluster();
after(() => cluster.stop());
const quiet: ClientOptions = { log: { info: () => undefined, warn: () => undefined } };
const client = cluster.client(quiet);
const log = { warn: () => undefined };

/** Each test has a principal of its own, and so its own records. */
let principals = 0;
const newUser = () => `nobody-${String((principals += 1))}`;

function check(answered: Answered, expected: Expected): void {
  const { problem } = expected;
  const { headers } = answered;
  const message = `${String(answered.status)} ${answered.body}`;
  assert.equal(answered.status, problem?.status ?? expected.status, message);
  for (const [name, value] of expected.headers ?? []) {
    assert.equal([headers[name]].flat().join(", "), value, name);
  }
  if (problem !== undefined) {
    assert.equal(headers["content-type"], "application/problem+json");
    const document = JSON.parse(answered.body) as Record<string, unknown>;
    assert.equal(document["type"], `urn:tenure:problem:${String(problem["code"])}`);
    for (const [name, value] of Object.entries(problem)) {
      assert.deepEqual(document[name], value, name);
    }
    return;
  }
  const body =
    expected.body_base64 === undefined ? answered.body : answered.bytes.toString("base64");
  assert.equal(body, expected.body_base64 ?? expected.body);
  assert.equal(headers["idempotent-replayed"], expected.replayed === true ? "true" : undefined);
  for (const name of expected.without ?? []) {
    assert.ok(!(name in headers), name);
  }
}

for (const [framework, start] of Object.entries(FRAMEWORKS)) {
  describe(framework, () => {
    for (const { name, settings = {}, steps } of cases) {
      test(name, async () => {
        let [handled, runs] = [undefined as Case["steps"][0]["handler"], 0];
        const service = await start(
          client,
          ({ body, path }) => {
            runs += 1;
            const { request } = steps.find((step) => step.handler === handled) ?? {};
            assert.equal(body, request?.body ?? "500", "the body is put back");
            assert.equal(path, request?.path ?? "/payments");
            const { body_base64: bytes, ...answer } = handled ?? assert.fail("it must not run");
            return bytes === undefined ? answer : { ...answer, body: Buffer.from(bytes, "base64") };
          },
          {
            log,
            optional: settings.optional ?? false,
            strict: settings.strict ?? false,
            requestLimit: settings.request_limit ?? 1000,
            responseLimit: settings.response_limit ?? 1000,
            allowAnonymous: settings.allow_anonymous ?? false,
            anyHost: settings.any_host ?? false,
            unstoredHeaders: settings.unstored_headers ?? [],
          },
          newUser(),
        );
        for (const step of steps) {
          handled = step.handler;
          const before = runs;
          const { account = "ada", anonymous = false } = step.request;
          const asked = { ...step.request, account: anonymous ? NOBODY : account };
          check(await ask(service, asked), step.answer);
          assert.equal(runs - before, handled === undefined ? 0 : 1);
        }
        await service.close();
      });
    }

    /** A handler whose runs wait until the test opens the gate. */
    const gated = () => {
      let open = (): void => undefined;
      const isOpen = new Promise<void>((resolve) => {
        open = resolve;
      });
      const runs: number[] = [];
      const handler: Handler = async ({ lease }) => {
        runs.push(lease?.token ?? 0);
        const number = runs.length;
        await isOpen;
        return { status: 201, body: `paid ${String(number)}` };
      };
      return { handler, open, runs };
    };

    test("concurrent duplicates on two instances run the handler once", async () => {
      const account = newUser();
      const { handler, open, runs } = gated();
      const options = { waitMs: 20_000, log };
      const services = [
        await start(client, handler, options),
        await start(cluster.client(quiet), handler, options),
      ];
      const calls = Array.from({ length: 20 }, (_, number) =>
        ask(services[number % 2] ?? assert.fail(), { account }),
      );
      await until(() => runs.length === 1);
      open();
      const answers = await Promise.all(calls);
      assert.deepEqual(new Set(answers.map(({ body }) => body)), new Set(["paid 1"]));
      assert.equal(answers.filter(({ headers }) => headers["idempotent-replayed"]).length, 19);
      assert.equal(runs.length, 1);
      assert.ok((runs[0] ?? 0) > 0, "the handler has its token");
      await Promise.all(services.map((service) => service.close()));
    });

    test("a client that hangs up in the middle of its response does not hold up the next", async () => {
      const account = newUser();
      const leave = new AbortController();
      let runs = 0;
      const parts = async function* () {
        yield "half";
        leave.abort();
        await new Promise((resolve) => setTimeout(resolve, 50));
        yield "whole";
      };
      const handler: Handler = ({ lease }) => {
        runs += lease?.mayHaveRun === true ? 0 : 1;
        return { status: 200, body: parts() };
      };
      const service = await start(client, handler, { log });
      await assert.rejects(ask(service, { account, signal: leave.signal }));
      const retry = await until(async () => {
        const answered = await ask(service, { account });
        return !answered.body.includes('"in_progress"') && answered;
      });
      assert.equal(retry.body, "halfwhole");
      assert.equal(runs, 1, "a second run is told");
      await service.close();
    });

    test("a large body reaches the handler as a whole", async () => {
      const account = newUser();
      const handler: Handler = ({ body }) => ({ status: 200, body: String(body.length) });
      const service = await start(client, handler, { log });
      const body = "x".repeat(1_000_000);
      check(await ask(service, { account, body }), { status: 200, body: "1000000" });
      check(await ask(service, { account, body }), {
        status: 200,
        body: "1000000",
        replayed: true,
      });
      await service.close();
    });

    test("a handler whose lease is lost is answered for, and may run again", async () => {
      const account = newUser();
      const { handler, open, runs } = gated();
      const service = await start(client, handler, { log, leaseMs: 3000 });
      const { key, scope } = await service.nameOf(account, "k");
      await cluster.fault("steal", { op: "extend", scope, key });
      const first = await ask(service, { account });
      const lost = { status: 503, code: "lease_lost", outcome: "unknown", retryable: true };
      check(first, { problem: lost });
      open();
      await cluster.advance(24 * 60 * 60 * 1000);
      check(await ask(service, { account }), { status: 201, body: "paid 2" });
      assert.equal(runs.length, 2);
      await service.close();
    });

    test("handlers are bounded and drained", async () => {
      const account = newUser();
      const { handler, open, runs } = gated();
      const service = await start(client, handler, { log, runningLimit: 1 });
      const first = ask(service, { account });
      await until(() => runs.length === 1);
      const other = { account, keys: ["other"] };
      check(await ask(service, other), { problem: { status: 503, code: "too_many_running" } });
      const drained = service.drain();
      open();
      await drained;
      check(await ask(service, other), { problem: { status: 503, code: "shutting_down" } });
      check(await first, { status: 201, body: "paid 1" });
      await service.close();
    });
  });
}
