/**
 * Commands as values, for `client.batch`.
 *
 * If a command has no lease or ttl, the cluster uses its defaults: a lease of 30 s, and a ttl of
 * 24 h.
 */

import type { Payload } from "./answers.js";
import { type Body, toBase64 } from "./reading.js";

/** Acquires a record. With an `attempt`, it is safe to send the command again. */
export interface Acquire {
  readonly do: "acquire";
  readonly scope: string;
  readonly key: string;
  readonly leaseMs?: number | undefined;
  readonly ttlMs?: number | undefined;
  readonly holder?: string | undefined;
  readonly fingerprint?: string | undefined;
  /** A new one by default: see {@link newAttempt}. */
  readonly attempt?: string | undefined;
  readonly notAfterMs?: number | undefined;
}

/** Completes a record with the result of its action. */
export interface Complete {
  readonly do: "complete";
  readonly scope: string;
  readonly key: string;
  readonly token: number;
  readonly payload?: Payload | null | undefined;
  readonly ttlMs?: number | undefined;
  readonly notAfterMs?: number | undefined;
}

/** Releases a record without a result. */
export interface Release {
  readonly do: "release";
  readonly scope: string;
  readonly key: string;
  readonly token: number;
  readonly notAfterMs?: number | undefined;
}

/** Extends a lease. This is the holder's heartbeat. */
export interface Extend {
  readonly do: "extend";
  readonly scope: string;
  readonly key: string;
  readonly token: number;
  readonly leaseMs: number;
  readonly notAfterMs?: number | undefined;
}

export type Command = Acquire | Complete | Release | Extend;

/** Makes an attempt: a random UUID. Use one for each logical call, with all its retries. */
export function newAttempt(): string {
  return crypto.randomUUID();
}

/** The body of a command in the HTTP API. JSON leaves out what is undefined. */
export function bodyOf(command: Command): Body {
  const { key, notAfterMs, scope } = command;
  const common = { scope, key, not_after_ms: notAfterMs };
  switch (command.do) {
    case "acquire": {
      const { attempt, fingerprint, holder, leaseMs, ttlMs } = command;
      return { ...common, attempt, holder, lease_ms: leaseMs, ttl_ms: ttlMs, fingerprint };
    }
    case "complete": {
      const { payload, token, ttlMs } = command;
      return { ...common, token, ttl_ms: ttlMs, payload: payload ? encoded(payload) : undefined };
    }
    case "release":
      return { ...common, token: command.token };
    case "extend":
      return { ...common, token: command.token, lease_ms: command.leaseMs };
  }
}

function encoded({ attributes, body, type }: Payload): Body {
  return { type: type ?? undefined, body: toBase64(body), attributes };
}
