/**
 * Tests that the README's examples run, and that each way to protect a side effect works: the holder
 * is killed at the worst moment, after the effect of its action and before the result is recorded.
 */

import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { after, test } from "node:test";

import { Payload } from "../src/index.js";
import { startTestCluster } from "../src/testing.js";
import { useDatabase } from "./database.js";

const FOLDER = "build/readme";
const ENDPOINTS = "127.0.0.1:7601,127.0.0.1:7602,127.0.0.1:7603";

const cluster = await startTestCluster();
const pool = await useDatabase();
after(() => Promise.all([cluster.stop(), pool.end()]));

const sinks = readFileSync("tests/sinks.ts", "utf8");
const blocks = [...readFileSync("README.md", "utf8").matchAll(/```ts\n(.*?)```/gs)].map(
  ([, block = ""]) => block.replace(ENDPOINTS, cluster.endpoints.join()),
);

mkdirSync(FOLDER, { recursive: true });
const blockWith = (words: string) =>
  blocks.find((block) => block.includes(words)) ?? assert.fail(words);
const connect = `import { Client } from "tenure";
const client = new Client("${cluster.endpoints.join()}");`;
writeFileSync(`${FOLDER}/batches.ts`, readFileSync("examples/batches.ts"));
const batches = 'import { consumeBatches } from "./batches.js";';
const recipes = [connect, blockWith("const addPoints ="), batches].join("\n");
const main = `
const pay = (order: string) =>
  client.once("payments", order, () => provider.charge(order, { idempotencyKey: order }));
const sendMail = (order: string) =>
  client.once("mails", order, async (lease) =>
    lease.mayHaveRun && (await mailbox.sent()).includes(order) ? "found" : mailbox.send(order),
  );
const without = (order: string) => client.once("without", order, () => mailbox.send(order));
const consumer = async () => ({ value: await consumeBatches(client, topic, mailbox) });
const runs = { pay, addPoints, sendMail, without, consumer };
const [run = "", order = ""] = process.argv.slice(2);
console.log((await runs[run as keyof typeof runs](order)).value);
`;
writeFileSync(`${FOLDER}/recipes.ts`, [sinks, recipes, main].join("\n"));
// All examples use the client of the first.
writeFileSync(`${FOLDER}/examples.ts`, [sinks, ...blocks, "await client.close();"].join("\n"));
const unsure = `
${connect}
const fail = (why: string): Promise<string[]> => Promise.reject(new Error(why));
const provider = {
  charge: (_order: string, _options: object) => fail("Charged"),
  charges: () => fail("Looked"),
};
${blockWith("the provider may have charged")}
await charge("unsure");
`;
writeFileSync(`${FOLDER}/unsure.ts`, unsure);
// With this target, syntax that Node.js lacks stays as it is, and fails.
const compilerOptions = { noEmit: false, noUnusedLocals: false, target: "ESNext" };
const config = { extends: "../../tsconfig.json", compilerOptions, include: ["*.ts"] };
writeFileSync(`${FOLDER}/tsconfig.json`, JSON.stringify(config));
execFileSync("node_modules/.bin/tsc", ["-p", FOLDER], { stdio: "inherit" });

function node(program: string, args: string[], env: Record<string, string>) {
  return spawnSync(process.execPath, [`${FOLDER}/${program}.js`, ...args], {
    env: { ...process.env, ...env },
    encoding: "utf8",
  });
}

test("the README's examples run", () => {
  assert.equal(blocks.length, 11);
  const { status, stderr, stdout } = node("examples", [], { FILE: `${FOLDER}/examples.json` });
  assert.equal(status, 0, stderr);
  const promised = [...blocks.join().matchAll(/^ *console\.log\(.*\); \/\/ (.*)$/gm)];
  assert.equal(promised.length, 5);
  for (const [, line = ""] of promised) {
    assert.ok(stdout.split("\n").includes(line), line);
  }
  assert.equal(stdout.match(/part \d/g)?.length, 3);
});

test("a look that fails after Unsure does not lead to a second charge", async () => {
  for (const failure of [/Error: Charged/, /Error: Looked/, /Error: Looked/]) {
    assert.match(node("unsure", [], {}).stderr, failure);
    await cluster.advance(31_000);
  }
});

for (const [run, effects, result] of [
  ["pay", 1, "charged"],
  ["addPoints", 1, "10"],
  ["sendMail", 1, "found"],
  // Without one of the ways, no lease store can help.
  ["without", 2, "sent"],
] as const) {
  test(`a holder of ${run} dies after the effect`, async () => {
    const file = `${FOLDER}/${run}-${String(process.pid)}.json`;
    writeFileSync(file, JSON.stringify({ mails: [], payments: [] }));
    await pool.query("DROP TABLE IF EXISTS account; CREATE TABLE account AS SELECT 0 AS points");
    const hold = (fate: string) => node("recipes", [run, "order-1"], { FATE: fate, FILE: file });
    assert.equal(hold("dies").signal, "SIGKILL");
    await cluster.advance(31_000);
    assert.match(hold("fails").stderr, /the sink is down/);
    await cluster.advance(31_000);
    for (let time = 0; time < 2; time += 1) {
      const lives = hold("lives");
      assert.equal(lives.stdout.trim(), result, lives.stderr);
    }
    const { mails, payments } = JSON.parse(readFileSync(file, "utf8")) as {
      mails: string[];
      payments: string[];
    };
    const { points } = (await pool.query("TABLE account")).rows[0] as { points: number };
    assert.equal(mails.length + payments.length + points / 10, effects);
  });
}

test("a consumer that dies after an effect, or after a commit, sends each mail once", async () => {
  const FILE = `${FOLDER}/consumer-${String(process.pid)}.json`;
  // The third life ends at the commit of the first poll.
  for (const LIVES of ["3", "4", "6"]) {
    assert.equal(node("recipes", ["consumer"], { FATE: "dies", FILE, LIVES }).signal, "SIGKILL");
    await cluster.advance(31_000);
  }
  const last = node("recipes", ["consumer"], { FILE });
  assert.equal(last.status, 0, last.stderr);
  const { mails, offset } = JSON.parse(readFileSync(FILE, "utf8")) as {
    mails: string[];
    offset: number;
  };
  assert.deepEqual([mails.length, new Set(mails).size, offset], [12, 12, 30]);
});

test("a consumer seeks back to a held message, and moves on after a permanent error", async (t) => {
  const FILE = `${FOLDER}/held-${String(process.pid)}.json`;
  const other = cluster.client();
  await other.acquire("orders", "held");
  const mark = { ...Payload.ofJson(0), type: "application/vnd.tenure.no-result" };
  await other.withLease("orders", "not kept", (lease) => lease.complete(mark));
  const MESSAGES = "a,a=other payload,not kept, ,held,b";
  const consumer = spawn(process.execPath, [`${FOLDER}/recipes.js`, "consumer"], {
    env: { ...process.env, FILE, MESSAGES },
    stdio: ["ignore", "ignore", "pipe"],
  });
  t.after(() => consumer.kill("SIGKILL"));
  const exited = once(consumer, "exit");
  assert.match(String(await once(consumer.stderr, "data")), /retrying 4/);
  await cluster.advance(31_000);
  assert.deepEqual(await exited, [0, null]);
  assert.deepEqual(JSON.parse(readFileSync(FILE, "utf8")), {
    payments: [],
    mails: ["a", "held", "b"],
    offset: 6,
    dead: [1, 3],
  });
});
