/** Tests of what takes a process of its own: its end, its descriptors, its runtime, its packaging. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, describe, test } from "node:test";
import { promisify } from "node:util";

import { build } from "esbuild";

import { NoResult } from "../src/index.js";
import { startTestCluster } from "../src/testing.js";

const cluster = await startTestCluster();
after(() => cluster.stop());
const fail = () => assert.fail("it must not run");

/** Runs a program that has a `client`, with 256 descriptors. Returns what it prints. */
async function run(program: string, before = ""): Promise<string> {
  const source = `${before}
    const { Client } = await import("tenure");
    const client = new Client("${cluster.endpoints.join()}");
    ${program}`;
  const node = [process.execPath, "--input-type=module", "--eval", source];
  const args = ["-c", 'ulimit -n 256 && exec "$@"', "sh", ...node];
  const { stderr, stdout } = await promisify(execFile)("sh", args, { timeout: 240_000 });
  assert.equal(stderr, "");
  return stdout.trim();
}

const burst = (scope: string, count: number) => `
  const { signal } = new AbortController();
  const calls = Array.from({ length: ${String(count)} }, (_, key) =>
    client.once("${scope}", key, () => key, { signal }));
  console.log((await Promise.all(calls)).filter(({ outcome }) => outcome === "ran").length);`;

test("20 000 calls at once succeed with 256 descriptors", async () => {
  assert.equal(await run(burst("burst", 20_000)), "20000");
});

test("a runtime that has only fetch shares batches, too", async () => {
  const before = `process.getBuiltinModule = undefined;
    const [real, paths] = [fetch, []];
    globalThis.fetch = (url, init) => (paths.push(url), real(url, init));`;
  assert.equal(
    await run(`${burst("fetch", 500)} console.log(paths.length < 30);`, before),
    "500\ntrue",
  );
});

test("a runtime that isolates its requests shares nothing", async () => {
  const before = `Object.defineProperty(globalThis, "navigator", { value: { userAgent: "Cloudflare-Workers" } });
    const [real, paths] = [fetch, []];
    globalThis.fetch = (url, init) => (paths.push(url), real(url, init));`;
  const count = 'console.log(paths.filter((url) => url.endsWith("/acquire")).length);';
  assert.equal(await run(burst("isolated", 5) + count, before), "5\n5");
});

test("a normal exit records a result that was returned early", async () => {
  await cluster.fault({ answer: "no_leader" }, { op: "complete", scope: "early", times: 3 });
  await run('await client.once("early", "k", () => 1, { returnEarly: true });');
  assert.equal((await cluster.client().once("early", "k", fail)).value, 1);
});

/** Blocks for longer than its lease, and prints whether that was lost. */
const block = (key: string, leaseMs: number) => `client.once("blocked", "${key}", (lease) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${String(leaseMs)});
    console.log(lease.lost.aborted);
  }, { leaseMs: ${String(leaseMs)} })`;

/** Makes the thread start late, as on a busy machine. */
const startingAfter = (ms: number) => `
  const threads = process.getBuiltinModule("node:worker_threads");
  threads.Worker = class extends threads.Worker {
    constructor(source, options) {
      super("Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${String(ms)});" + source, options);
    }
  };`;

describe("an action may block for longer than its lease", { concurrency: true }, () => {
  test("if the thread needs as long to start", async () => {
    assert.equal(await run(`await ${block("late", 5000)}`, startingAfter(4500)), "false");
  });

  test("after a lease that ended before the thread saw it", async () => {
    const program = `
      await client.once("blocked", "brief", () => 1, { leaseMs: 10_000 });
      await new Promise((resolve) => setTimeout(resolve, 2000));
      await ${block("second", 7000)}`;
    assert.equal(await run(program, startingAfter(500)), "false");
  });

  for (const [name, options] of Object.entries({
    lowered: { target: "es2017", format: "cjs" },
    minified: { target: "es2015", format: "esm", minify: true, keepNames: true },
  } as const)) {
    test(`in a bundle that is ${name}`, async () => {
      const contents = `import { Client } from "tenure";
        const client = new Client("${cluster.endpoints.join()}");
        ${block(name, 6000)}`;
      const outfile = `build/bundles/${name}.${options.format === "cjs" ? "cjs" : "mjs"}`;
      const stdin = { contents, resolveDir: "." };
      await build({ stdin, outfile, bundle: true, platform: "node", ...options });
      const printed = await promisify(execFile)(process.execPath, [outfile]);
      assert.deepEqual({ ...printed }, { stdout: "false\n", stderr: "" });
    });
  }
});

test("a process that ends after a result that is too large writes the mark first", async () => {
  const options = "{ leaseMs: 3_600_000 }";
  await run(
    `await client.once("large", "k", () => "x".repeat(2 << 20), ${options}).catch(() => 0);`,
  );
  await assert.rejects(cluster.client().once("large", "k", fail), NoResult);
});

test("a process ends although it has not stopped its test cluster, nor ended a lease", async () => {
  const program = `const { startTestCluster } = await import("tenure/testing");
    const own = await startTestCluster();
    console.log((await own.client().lease("s", "k")).key);`;
  assert.equal(await run(program), "k");
});

test("many clients that record at once cause no warning", async () => {
  const program = `const large = "x".repeat(2 << 20);
    await Promise.allSettled(Array.from({ length: 12 }, (_, key) =>
      new Client("${cluster.endpoints.join()}").once("clients", key, () => large)));`;
  assert.equal(await run(program), "");
});
