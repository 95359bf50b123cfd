/**
 * Times serial calls with results of 1 kB to 900 kB, beside the same requests written by hand.
 *
 * The plain side is the least that a program can do: `JSON` for the result, base64 because the API
 * needs it, and `node:http` to the leader. No JSON codec passes over the base64. The two sides take
 * turns call by call. A size is that of the stored JSON, where bytes are base64.
 */

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { request } from "node:http";

import type { Client } from "../src/index.js";
import { median } from "./median.js";

/** The number of keys for each size. The first fifth only warms up. */
const CALLS = new Map([
  [1000, 500],
  [100_000, 100],
  [900_000, 25],
]);
const LINE = 'The parcel left the depot at noon, and the driver noted "nobody at home".\n';
const BODY = '"body":"';

type Once = (key: string, value: unknown) => Promise<unknown>;

function row(number: number): object {
  return {
    id: number,
    customer: `customer-${String(number)}`,
    email: `user${String(number)}@example.com`,
    cents: (number * 37) % 100_000,
    weight: (number % 400) + 0.25,
    paid: number % 2 === 0,
    note: null,
    tags: ["retail", "priority"],
  };
}

function tree(number: number, depth = 6): object {
  const inner = depth > 0 ? tree(number + 1, depth - 1) : null;
  return { name: `Zürich 東京 ${String(number)}`, at: [Math.sqrt(number + 0.5)], inner };
}

function listed(make: (number: number) => object, size: number): object[] {
  const items = [];
  for (let left = size; left > 0; left -= Buffer.byteLength(JSON.stringify(items.at(-1))) + 1) {
    items.push(make(items.length));
  }
  return items;
}

const KINDS: Partial<Record<string, (size: number) => unknown>> = {
  rows: (size) => listed(row, size),
  text: (size) => LINE.repeat(size / (JSON.stringify(LINE).length - 2)),
  bytes: (size) => randomBytes((size * 3) / 4),
  nested: (size) => listed(tree, size),
};

function post(url: string, body: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const headers = { "content-type": "application/json" };
    const sent = request(url, { method: "POST", headers }, (response) => {
      const parts: Buffer[] = [];
      response.on("data", (part: Buffer) => parts.push(part));
      response.on("end", () => {
        const text = Buffer.concat(parts).toString();
        assert(response.statusCode === 200, text);
        resolve(text);
      });
    });
    sent.on("error", reject).end(body);
  });
}

/** `once` without retries, heartbeats, or any check of the value. */
async function plainOnce(leader: string, key: string, value: unknown): Promise<unknown> {
  const isBytes = Buffer.isBuffer(value);
  const name = `"scope":"bench","key":"${key}"`;
  const answer = await post(`http://${leader}/v1/acquire`, `{${name}}`);
  const start = answer.indexOf(BODY) + BODY.length;
  if (start >= BODY.length) {
    const body = Buffer.from(answer.slice(start, answer.indexOf('"', start)), "base64");
    const stored: unknown = JSON.parse(body.toString());
    return isBytes ? Buffer.from(stored as string, "base64") : stored;
  }
  const { token } = JSON.parse(answer) as { token: number };
  const body = Buffer.from(JSON.stringify(isBytes ? value.toString("base64") : value));
  const payload = `{"type":"application/json",${BODY}${body.toString("base64")}"}`;
  await post(
    `http://${leader}/v1/complete`,
    `{${name},"token":${String(token)},"payload":${payload}}`,
  );
  return value;
}

async function measure(ours: Once, plain: Once, value: unknown, calls: number) {
  const samples: { once: Once; call: string; ms: number; cpu: number }[] = [];
  for (let turn = 0; turn < calls; turn += 1) {
    const key = crypto.randomUUID();
    for (const call of ["first", "replay"]) {
      for (const once of turn % 2 === 0 ? [ours, plain] : [plain, ours]) {
        const [used, began] = [process.cpuUsage(), performance.now()];
        const returned = await once(once === ours ? key : `plain-${key}`, value);
        const [ms, { system, user }] = [performance.now() - began, process.cpuUsage(used)];
        if (turn === 0) {
          assert.deepEqual(returned, value);
        } else if (turn >= calls / 5) {
          samples.push({ once, call, ms, cpu: system + user });
        }
      }
    }
  }
  return (once: Once, call: string, figure: "ms" | "cpu") =>
    median(samples.filter((it) => it.once === once && it.call === call).map((it) => it[figure]));
}

export async function reportResults(
  client: Client,
  leader: string,
  kinds: readonly string[],
): Promise<void> {
  const ours: Once = async (key, value) => (await client.once("bench", key, () => value)).value;
  const plain: Once = (key, value) => plainOnce(leader, key, value);
  console.log("| Node.js, result | call | Tenure, ms | plain, ms | ratio | ratio of client CPU |");
  console.log("|---|---|---|---|---|---|");
  for (const kind of kinds) {
    const make = KINDS[kind] ?? assert.fail(`the kinds are ${Object.keys(KINDS).join(", ")}`);
    for (const [size, calls] of CALLS) {
      const of = await measure(ours, plain, make(size), calls);
      for (const call of ["first", "replay"]) {
        const [own, other] = [of(ours, call, "ms"), of(plain, call, "ms")];
        const cells = [own, other, own / other, of(ours, call, "cpu") / of(plain, call, "cpu")];
        const shown = cells.map((cell) => cell.toFixed(2)).join(" | ");
        console.log(`| ${kind}, ${String(size / 1000)} kB | ${call} | ${shown} |`);
      }
    }
  }
}
