/** Decides whether a request is passed through, refused, replayed or run, and records its response. */

import type { Payload } from "../answers.js";
import type { Client } from "../client.js";
import { duration, type Log } from "../cluster.js";
import { sha256 } from "../codec.js";
import { LEASE_MS, RECORD_WITHIN_MS, WAIT_MS } from "../defaults.js";
import {
  AlreadyComplete,
  AlreadyInProgress,
  FingerprintMismatch,
  InvalidArgument,
  LeaseLost,
  PayloadTooLarge,
} from "../errors.js";
import type { Lease } from "../lease.js";
import { readKey } from "./key.js";
import { problem } from "./problem.js";
import { BODY_BYTES, type Head, type NotKept, type Reply, mark, read, write } from "./stored.js";

/** Default for the number of handlers that may run at a time. */
const RUNNING = 1024;
/**
 * Default for the longest `Retry-After`. The holder's lease may be much longer, but most handlers
 * end long before it.
 */
const RETRY_AFTER_MS = 1000;
/** The pause between two tries to record a response. */
const PAUSE_MS = 500;

export interface IdempotencyOptions {
  /**
   * The methods that are covered: POST and PATCH. Requests of other methods pass through as if the
   * middleware were not there, even if they have a key.
   */
  readonly methods?: readonly string[];
  /** Lets requests without a key pass through. By default they are refused. */
  readonly optional?: boolean;
  /**
   * Takes only keys in double quotes, as the IETF draft has them. By default a key without quotes is
   * taken, too. Both forms of a key are the same key.
   */
  readonly strict?: boolean;
  /**
   * Whether a response with this status is stored and replayed: by default each, except 408, 421,
   * 425, 429 and 5xx, which ask the client to retry. A response with another status is sent
   * unchanged and its record is released, so the next request with the key runs.
   *
   * Store every status that can follow an effect that must not come twice.
   */
  readonly stores?: (status: number) => boolean;
  /** How long a handler is protected without a heartbeat: 30 s. */
  readonly leaseMs?: number;
  /**
   * How long a response is kept after it was recorded: 24 h. Tell this to your clients, because a
   * later retry runs again.
   */
  readonly ttlMs?: number;
  /** How long a duplicate waits for the first response before it gets 409: not at all. */
  readonly waitMs?: number;
  /** The longest `Retry-After`: one second. */
  readonly retryAfterMs?: number;
  /** Largest body of a covered request, in bytes: 1 MiB. It is held in memory. */
  readonly requestLimit?: number;
  /**
   * Largest body of a response that is stored, in bytes: 1 MiB, which is also the maximum. A larger
   * one is sent but not stored, and its request does not run again.
   */
  readonly responseLimit?: number;
  /**
   * Header fields of responses that are not stored, in addition to those of one connection or
   * message: Set-Cookie. Hours later, a replay could bring back a session that has ended.
   */
  readonly unstoredHeaders?: readonly string[];
  /** Most handlers that run at a time, including those whose clients have disconnected: 1024. */
  readonly runningLimit?: number;
  /** Where failures go that no client hears of: `console`. */
  readonly log?: Pick<Log, "warn">;
}

/** A request, as the middleware of a framework sees it. */
export interface Incoming {
  readonly method: string;
  /** The path with its query, as received. */
  readonly target: string;
  /** The fields `Idempotency-Key`. */
  readonly keys: readonly string[];
  readonly principal: () => MaybePrincipal | Promise<MaybePrincipal>;
  readonly read: (limit: number) => Promise<Uint8Array | "too large" | "broken">;
  /** Is aborted when the client has disconnected. */
  readonly gone: AbortSignal;
}

/** The sender of a request. */
export type MaybePrincipal = string | null | undefined;

/** What all requests of a middleware share. */
export class Gate {
  readonly #client: Client;
  readonly #service: string;
  readonly #options: Required<Omit<IdempotencyOptions, "ttlMs">> & { readonly ttlMs?: number };
  readonly #idle = new Set<() => void>();
  #running = 0;
  #isClosed = false;

  constructor(client: Client, service: string, options: IdempotencyOptions) {
    if (!/^[^:\p{Cc}]{1,63}$/u.test(service) || service.trim() === "") {
      throw new InvalidArgument("must have 1 to 63 characters and no ':'", "service");
    }
    this.#client = client;
    this.#service = service;
    this.#options = {
      methods: ["POST", "PATCH"],
      optional: false,
      strict: false,
      stores: isLastWord,
      leaseMs: LEASE_MS,
      waitMs: WAIT_MS,
      retryAfterMs: RETRY_AFTER_MS,
      requestLimit: BODY_BYTES,
      responseLimit: BODY_BYTES,
      unstoredHeaders: ["set-cookie"],
      runningLimit: RUNNING,
      log: {
        warn: (message) => {
          console.warn(`tenure: ${message}`);
        },
      },
      ...options,
    };
    const { leaseMs, responseLimit, runningLimit, waitMs } = this.#options;
    duration(leaseMs, "leaseMs");
    duration(waitMs, "waitMs");
    if (!(responseLimit <= BODY_BYTES)) {
      throw new InvalidArgument(`must be at most ${String(BODY_BYTES)} bytes`, "responseLimit");
    }
    if (!(runningLimit >= 1)) {
      throw new InvalidArgument("must be at least 1", "runningLimit");
    }
  }

  get responseLimit(): number {
    return this.#options.responseLimit;
  }

  /** Whether a response with this status is stored. */
  stores(status: number): boolean {
    return this.#options.stores(status);
  }

  /** The name of the record of a principal's key. */
  async nameOf(principal: string, key: string): Promise<{ scope: string; key: string }> {
    return { scope: `${this.#service}.${await sha256(principal)}`, key };
  }

  /** Starts no more handlers. Resolves when all running ones have ended and are recorded. */
  async drain(): Promise<void> {
    this.#isClosed = true;
    if (this.#running > 0) {
      await new Promise<void>((resolve) => {
        this.#idle.add(resolve);
      });
    }
  }

  /**
   * Admits a request. No handler has run when this resolves. "pass" means that the request is not
   * covered.
   */
  async admit(incoming: Incoming): Promise<"pass" | Reply | Running> {
    const { methods, optional, requestLimit, strict } = this.#options;
    if (!methods.some((method) => method.toUpperCase() === incoming.method)) {
      return "pass";
    }
    const found = readKey(incoming.keys, strict);
    if (found === undefined) {
      return optional ? "pass" : problem("key_missing");
    }
    if ("malformed" in found) {
      return problem("key_malformed", { detail: found.malformed });
    }
    const principal = await incoming.principal();
    if (principal === undefined || principal === null) {
      return problem("no_principal");
    }
    const body = await incoming.read(requestLimit);
    if (body === "too large") {
      const detail = `nothing was run: the limit is ${String(requestLimit)} bytes`;
      return problem("body_too_large", { detail });
    }
    if (body === "broken") {
      return problem("body_broken");
    }
    const print = await fingerprintOf(incoming, body);
    const retryAfterS = this.#retryAfterS();
    if (this.#isClosed) {
      return problem("shutting_down", { retryAfterS });
    }
    if (this.#running >= this.#options.runningLimit) {
      return problem("too_many_running", { retryAfterS });
    }
    this.#running += 1;
    const admitted = await this.#acquire(await this.nameOf(principal, found.key), print, incoming);
    if (!(admitted instanceof Running)) {
      this.#leave();
    }
    return admitted;
  }

  async #acquire(
    { key, scope }: { scope: string; key: string },
    fingerprint: string,
    { gone }: Incoming,
  ): Promise<Reply | Running> {
    const { leaseMs, log, ttlMs, unstoredHeaders, waitMs } = this.#options;
    // An acquire that is cut off may leave the record held. Only a wait is worth that.
    const signal = waitMs > 0 ? gone : undefined;
    const retryAfterS = this.#retryAfterS();
    try {
      const options = { leaseMs, ttlMs, waitMs, fingerprint, signal };
      const lease = await this.#client.lease(scope, key, options);
      if (gone.aborted) {
        await lease.end();
        return problem("store_unreachable", { retryAfterS });
      }
      const leave = () => {
        this.#leave();
      };
      return new Running({ lease, leave, log, retryAfterS, unstoredHeaders });
    } catch (error) {
      if (error instanceof AlreadyComplete) {
        return replayed(error.replay.payload);
      }
      const isBusy = error instanceof AlreadyInProgress;
      if (error instanceof FingerprintMismatch || (isBusy && error.fingerprintDiffers)) {
        return problem("key_reused");
      }
      if (isBusy) {
        return problem("in_progress", { retryAfterS: this.#retryAfterS(error.retryAfterMs) });
      }
      if (!gone.aborted) {
        log.warn(`no lease, nothing was run: ${String(error)}`);
      }
      return error instanceof InvalidArgument
        ? problem("internal")
        : problem("store_unreachable", { retryAfterS });
    }
  }

  #leave(): void {
    this.#running -= 1;
    if (this.#running === 0) {
      this.#idle.forEach((resolve) => {
        resolve();
      });
      this.#idle.clear();
    }
  }

  /** What is left of the holder's lease, but at most the limit that is set, in whole seconds. */
  #retryAfterS(leftMs = Infinity): number {
    return Math.max(1, Math.ceil(Math.min(leftMs, this.#options.retryAfterMs) / 1000));
  }
}

interface Admission {
  readonly lease: Lease;
  readonly leave: () => void;
  readonly log: Pick<Log, "warn">;
  readonly retryAfterS: number;
  readonly unstoredHeaders: readonly string[];
}

/** A request that holds its record. Its handler may run. */
export class Running {
  readonly lease: Lease;
  readonly #admission: Admission;

  constructor(admission: Admission) {
    this.lease = admission.lease;
    this.#admission = admission;
  }

  /**
   * Calls `notify` if the cluster says the token holds nothing. A lease that has only expired is
   * no reason to give up: nothing stops the handler, and its response may still be recorded.
   */
  whenTaken(notify: () => void): void {
    const { lost } = this.lease;
    lost.addEventListener("abort", () => {
      if ((lost.reason as LeaseLost).reason !== "expired") {
        notify();
      }
    });
  }

  /** The answer after the lease was lost. The handler goes on, and its response is dropped. */
  lost(): Reply {
    const { leave, log, retryAfterS } = this.#admission;
    log.warn(
      `${this.lease.scope}: the lease of a handler was lost, token ${String(this.lease.token)}`,
    );
    void this.lease.end().then(leave);
    return problem("lease_lost", { retryAfterS });
  }

  /** Releases the record, after a response that asks for a retry. */
  async release(): Promise<void> {
    await this.lease.end();
    this.#admission.leave();
  }

  /** Lets the lease run out: the handler may have had its effect, and will not answer any more. */
  abandon(): void {
    this.lease.keep();
    this.lease.close();
    void this.lease.end().then(this.#admission.leave);
  }

  /**
   * Records a response, or why it is not kept. Resolves when this is done, or takes longer than the
   * client's timeout. Returns the header fields that say so.
   */
  async record(response: Reply | (Head & { readonly notKept: NotKept })): Promise<Head["fields"]> {
    const { leave, unstoredHeaders } = this.#admission;
    const payload =
      "notKept" in response
        ? mark(response.status, response.notKept)
        : write(response, unstoredHeaders);
    const until = performance.now() + RECORD_WITHIN_MS;
    this.lease.keep();
    const first = await this.#complete(payload);
    if (first === "later") {
      void this.#goOn(payload, until).then(leave);
    } else {
      await this.lease.end();
      leave();
    }
    return first === "recorded" ? [] : [["idempotency-recorded", "false"]];
  }

  async #goOn(payload: Payload, until: number): Promise<void> {
    for (let left = RECORD_WITHIN_MS; left > 0; left = until - performance.now()) {
      await new Promise((resolve) => setTimeout(resolve, Math.min(PAUSE_MS, left)));
      if ((await this.#complete(payload, Math.max(1, until - performance.now()))) !== "later") {
        break;
      }
    }
    await this.lease.end();
  }

  async #complete(payload: Payload, timeoutMs?: number): Promise<"recorded" | "later" | "never"> {
    try {
      await this.lease.complete(payload, { timeoutMs });
      return "recorded";
    } catch (error) {
      const { log } = this.#admission;
      const isOver = [LeaseLost, InvalidArgument, PayloadTooLarge].some(
        (kind) => error instanceof kind,
      );
      const what = isOver ? "never recorded, it may run again" : "not recorded so far";
      log.warn(`${this.lease.scope}: a request was run, and ${what}: ${String(error)}`);
      return isOver ? "never" : "later";
    }
  }
}

function replayed(payload: Payload | null): Reply {
  const stored = read(payload);
  if (stored === undefined) {
    return problem("record_unreadable");
  }
  if ("notKept" in stored) {
    const status = String(stored.notKept);
    const detail = `it was answered with ${status} and is not run again: read what it made by other means`;
    return problem("response_not_kept", { detail, responseStatus: stored.notKept });
  }
  return { ...stored, fields: [...stored.fields, ["idempotent-replayed", "true"]] };
}

/**
 * Whether a status is final for its request. Any other status, if it were stored, would be the
 * answer to all retries.
 */
function isLastWord(status: number): boolean {
  return ![408, 421, 425, 429].includes(status) && status >= 200 && status < 500;
}

/**
 * The hash of a request's method, path, query and body, as received. It must never change, and is
 * that of the Rust layer. Otherwise a retry after an upgrade would look like another request.
 */
export async function fingerprintOf(
  { method, target }: Pick<Incoming, "method" | "target">,
  body: Uint8Array,
): Promise<string> {
  const parts = [new TextEncoder().encode(method), new TextEncoder().encode(target), body];
  const whole = new Uint8Array(parts.reduce((size, part) => size + 8 + part.length, 0));
  let place = 0;
  // Each part follows its length, so that different requests never give the same bytes.
  for (const part of parts) {
    new DataView(whole.buffer).setBigUint64(place, BigInt(part.length));
    whole.set(part, place + 8);
    place += 8 + part.length;
  }
  return sha256(whole);
}
