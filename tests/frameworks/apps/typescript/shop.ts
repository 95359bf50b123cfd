/** What the applications on both frameworks share: see `tests/frameworks/README.md`. */

import { appendFileSync, existsSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";

import type { Client, Lease } from "tenure";

/** Starts an application. Gives a function that stops accepting, and drains. */
export type Start = (client: Client, port: number) => Promise<() => Promise<void>>;

export const version = process.env["VERSION"];
export const LARGE = "x".repeat(800_000);
export const FILE = join(process.env["EFFECTS"] ?? "", "file.txt");

type Request = Pick<IncomingMessage, "headers">;

function fileOf({ headers }: Request): string {
  return join(process.env["EFFECTS"] ?? "", String(headers["idempotency-key"]));
}

export function haveEffect(request: Request, lease: Lease | undefined): void {
  // After a read of `mayHaveRun`, every error would abandon the lease.
  appendFileSync(fileOf(request), lease?.acquired.tookOver ? "told\n" : "ran\n");
}

export async function awaitGo(request: Request): Promise<void> {
  while (!existsSync(`${fileOf(request)}.go`)) {
    await setTimeout(10);
  }
}

/** Yields each part in a turn of its own, so that it is flushed. An error is thrown. */
export async function* parts(...all: (string | Error)[]): AsyncGenerator<string> {
  for (const part of all) {
    if (part instanceof Error) {
      throw part;
    }
    yield part;
    await setTimeout(1);
  }
}

export function failure(statusCode = 500): Error {
  return Object.assign(new Error("the handler failed"), { statusCode });
}
