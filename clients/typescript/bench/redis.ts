/** The same job on one Redis that syncs each write: two Lua scripts, through ioredis. */

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

import { Redis } from "ioredis";

const ACQUIRE = `
local state, result = unpack(redis.call("HMGET", KEYS[1], "state", "result"))
if state then return {state, result} end
redis.call("HSET", KEYS[1], "state", "in_progress", "attempt", ARGV[1])
redis.call("PEXPIRE", KEYS[1], 30000)
return {"acquired"}`;
const COMPLETE = `
if redis.call("HGET", KEYS[1], "attempt") ~= ARGV[1] then return 0 end
redis.call("HSET", KEYS[1], "state", "complete", "result", ARGV[2])
return redis.call("PEXPIRE", KEYS[1], 86400000)`;

/** Connects, and returns a function that runs an action once for each key. */
export async function connect(port: number) {
  const redis = new Redis(port, "127.0.0.1");
  const acquire = (await redis.script("LOAD", ACQUIRE)) as string;
  const complete = (await redis.script("LOAD", COMPLETE)) as string;
  const once = async (key: string, action: () => unknown): Promise<unknown> => {
    const attempt = crypto.randomUUID();
    const [state, result] = (await redis.evalsha(acquire, 1, key, attempt)) as [string, string];
    if (state !== "acquired") {
      return JSON.parse(result) as unknown;
    }
    const value = await action();
    await redis.evalsha(complete, 1, key, attempt, JSON.stringify(value));
    return value;
  };
  return {
    once,
    [Symbol.asyncDispose]: async () => {
      await redis.quit();
    },
  };
}

export class RedisServer implements AsyncDisposable {
  private constructor(
    readonly port: number,
    private readonly child: ChildProcess,
    private readonly folder: string,
  ) {}

  static async start(): Promise<RedisServer> {
    const probe = createServer().listen(0, "127.0.0.1");
    await once(probe, "listening");
    const { port } = probe.address() as AddressInfo;
    await once(probe.close(), "close");
    const folder = mkdtempSync(join(tmpdir(), "tenure-redis-"));
    const settings = { bind: "127.0.0.1", port, dir: folder, save: "" };
    const flags = Object.entries({ ...settings, appendonly: "yes", appendfsync: "always" });
    const args = flags.flatMap(([name, value]) => [`--${name}`, String(value)]);
    const child = spawn("redis-server", args, { stdio: ["ignore", "pipe", "inherit"] });
    await once(child, "spawn");
    for await (const line of createInterface(child.stdout)) {
      if (line.includes("Ready to accept connections")) {
        child.stdout.resume();
        return new RedisServer(port, child, folder);
      }
    }
    throw new Error("redis-server has ended before it was ready");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const ended = once(this.child, "exit");
    this.child.kill();
    await ended;
    rmSync(this.folder, { recursive: true });
  }
}
