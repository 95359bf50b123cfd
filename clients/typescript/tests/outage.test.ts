/**
 * Express on Prisma keeps serving while its workers die, and while the whole cluster is killed, frozen
 * and restarted. For the full size, set TENURE_TEST_OUTAGE_KEYS=1000.
 */

import assert from "node:assert/strict";
import { type ChildProcess, fork, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { setTimeout } from "node:timers/promises";

import { idempotency } from "../src/express.js";
import { Client } from "../src/index.js";
import { latch } from "./conditions.js";
import { useDatabase } from "./database.js";
import { ITEMS } from "./prisma.js";
import { ask } from "./services.js";

const KEYS = Number(process.env["TENURE_TEST_OUTAGE_KEYS"] ?? 40);
/** One in this many keys kills its worker. */
const KILL_EVERY = Math.min(50, Math.ceil(KEYS / 4));
const CALLERS = 6;

const pool = await useDatabase();
await pool.query(ITEMS);
const folder = mkdtempSync(join(tmpdir(), "tenure-outage-"));
const addresses = await freeAddresses(6);
const endpoints = addresses.slice(0, 3);
let nodes: ChildProcess[] = [];
const workers: { child: ChildProcess; address?: AddressInfo }[] = [];
let [deaths, isOver] = [0, false];

after(async () => {
  isOver = true;
  await Promise.all([kill([...nodes, ...workers.map(({ child }) => child)]), pool.end()]);
  rmSync(folder, { recursive: true });
});

/** They are below the ephemeral ports, so that no connection takes one while its node is down. */
async function freeAddresses(count: number): Promise<string[]> {
  const found: string[] = [];
  for (let port = 31_000 + 8 * (process.pid % 200); found.length < count; port += 1) {
    const server = createServer().listen(port, "127.0.0.1");
    if (await once(server, "listening").catch(() => false)) {
      await once(server.close(), "close");
      found.push(`127.0.0.1:${String(port)}`);
    }
  }
  return found;
}

async function startNodes(): Promise<void> {
  const members = endpoints.map((http, at) => ({
    id: String(at + 1),
    http,
    rpc: addresses[at + 3] ?? "",
  }));
  const bootstrap = members.map(({ http, id, rpc }) => `--bootstrap=${id}=${http},${rpc}`);
  nodes = members.map(({ http, id, rpc }) => {
    const own = [`--id=${id}`, `--http=${http}`, `--rpc=${rpc}`, `--data-dir=${join(folder, id)}`];
    return spawn(process.env["TENURE_BIN"] ?? "tenure", ["server", ...own, ...bootstrap], {
      stdio: "ignore",
    });
  });
  await new Client(endpoints, { timeoutMs: 60_000 }).get("s", "k");
}

function kill(children: ChildProcess[]): Promise<unknown> {
  return Promise.all(
    children.filter((child) => child.kill("SIGKILL")).map((child) => once(child, "exit")),
  );
}

function startWorker(place: number): void {
  const env = { ...process.env, TENURE_ENDPOINTS: endpoints.join() };
  // Optimizing Prisma's WebAssembly would cost more than the worker's short life.
  const child = fork(new URL("outage-shop.js", import.meta.url), {
    env,
    execArgv: ["--liftoff-only"],
  });
  workers[place] = { child };
  child.once("message", (address) => (workers[place] = { child, address: address as AddressInfo }));
  child.once("exit", (_, signal) => {
    assert.equal(signal, "SIGKILL", "a worker has crashed");
    if (!isOver) {
      deaths += 1;
      startWorker(place);
    }
  });
}

/** Retries as the manual tells an API's clients to, on alternating workers. Returns the body of the 201. */
async function order(key: string, firstWorker: number, die = ""): Promise<string> {
  const deathsBefore = deaths;
  for (let turn = firstWorker; !isOver; turn += 1) {
    const address = workers[turn % workers.length]?.address;
    const asked = {
      keys: [key],
      body: key,
      headers: [["x-die", deaths === deathsBefore ? die : ""]],
    } as const;
    const response = address && (await ask(address, asked).catch(() => undefined));
    if (response?.status === 201) {
      return response.body;
    }
    if (response !== undefined) {
      assert.match(response.body, /"code":"(in_progress|too_many_running)"/);
    }
    await setTimeout(100);
  }
  throw new Error("the test has ended");
}

test(
  "each key has one row, and every success matches it",
  { timeout: 240_000 + 500 * KEYS },
  async (t) => {
    [0, 1].forEach(startWorker);
    await startNodes();
    const successes = new Map<string, string[]>();
    const signal = (name: NodeJS.Signals) => () => nodes.map((node) => node.kill(name));
    const faults = [() => kill(nodes), startNodes, signal("SIGSTOP"), signal("SIGCONT")];
    let next = 0;
    for (const [phase, fault] of faults.entries()) {
      const [first, end] = [next, ((phase + 1) * KEYS) / faults.length];
      const begun = latch();
      // A fault begins among running requests, and lasts until the rest of its keys have succeeded.
      const call = async () => {
        while (next < end) {
          const number = next++;
          await (number >= first + CALLERS && begun.opened);
          const key = `order-${String(number)}`;
          const when =
            Math.floor(number / KILL_EVERY) % 3 === 2 ? "before the commit" : "after the commit";
          const orders =
            (number + 1) % KILL_EVERY === 0
              ? [order(key, number, when)]
              : [order(key, 0), order(key, 1)];
          successes.set(key, await Promise.all(orders));
          if (number === first) {
            await fault();
            begun.open();
          }
        }
      };
      await Promise.all(Array.from({ length: CALLERS }, call));
      await order("order-0", phase);
    }

    const { rows } = await pool.query<{ id: number; key: string }>('SELECT id, key FROM "Item"');
    assert.deepEqual([rows.length, new Set(rows.map(({ key }) => key)).size], [KEYS, KEYS]);
    for (const row of rows) {
      const bodies = [...(successes.get(row.key) ?? assert.fail()), await order(row.key, row.id)];
      assert.deepEqual(new Set(bodies), new Set([JSON.stringify(row)]));
    }
    assert.ok(deaths > 0);
    t.diagnostic(`${String(KEYS)} keys, ${String(deaths)} worker kills`);

    // The workers return to the cluster.
    const client = new Client(endpoints, { timeoutMs: 60_000 });
    const { key, scope } = await idempotency(client, "shop", String).nameOf("ada", "last");
    while ((await client.get(scope, key)).state !== "complete") {
      await order(key, 0);
    }
  },
);
