/** A cluster of `tenure dev`: real processes, which tests can kill. */

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

/** Base ports to try. */
const [FIRST, LAST] = [21_900, 22_700];

export interface Ready {
  readonly leader: number;
  readonly nodes: { id: number; http: string; rpc: string; pid: number }[];
  /** Of a secured cluster. */
  readonly ca?: string;
  readonly credential_file?: string;
}

export class Dev implements AsyncDisposable {
  readonly ready: Ready;
  readonly #child: ChildProcess;
  readonly #folder: string;

  private constructor(ready: Ready, child: ChildProcess, folder: string) {
    this.ready = ready;
    this.#child = child;
    this.#folder = folder;
  }

  static async start(nodes: number, ...flags: string[]): Promise<Dev> {
    const folder = mkdtempSync(join(tmpdir(), "tenure-dev-"));
    const base = await freeBase(nodes);
    const where = ["--base-port", String(base), "--data-dir", join(folder, "data")];
    const args = ["dev", "-o", "json", "--nodes", String(nodes), ...where, ...flags];
    const child = spawn(process.env["TENURE_BIN"] ?? "tenure", args, {
      stdio: ["ignore", "pipe", "ignore"],
    });
    const [line] = (await once(createInterface(child.stdout), "line")) as [string];
    return new Dev(JSON.parse(line) as Ready, child, folder);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const ended = once(this.#child, "exit");
    this.#child.kill("SIGINT");
    await ended;
    rmSync(this.#folder, { recursive: true });
  }
}

/** A base port whose ports are free: base + id for HTTP, base + 100 + id for RPC. */
async function freeBase(nodes: number): Promise<number> {
  for (;;) {
    const base = FIRST + Math.floor(Math.random() * (LAST - FIRST));
    const ids = Array.from({ length: nodes }, (_, place) => place + 1);
    const free = await Promise.all(
      ids.flatMap((id) => [isFree(base + id), isFree(base + 100 + id)]),
    );
    if (free.every(Boolean)) {
      return base;
    }
  }
}

async function isFree(port: number): Promise<boolean> {
  const server = createServer().listen(port, "127.0.0.1");
  try {
    await once(server, "listening");
    server.close();
    await once(server, "close");
    return true;
  } catch {
    return false;
  }
}
