/** A cluster of `tenure dev`: real processes, which tests can kill. */

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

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
    const where = ["--base-port", "0", "--data-dir", join(folder, "data")];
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
