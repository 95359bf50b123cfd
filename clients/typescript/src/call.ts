/** A logical call. It has one deadline and is retried until then. */

import type { Cluster, Limits } from "./cluster.js";
import { now } from "./clock.js";
import { PAUSE_MAX_MS, PAUSE_MIN_MS, REQUEST_WAIT_MAX_MS } from "./defaults.js";
import {
  Forbidden,
  InvalidArgument,
  OutcomeUnknown,
  PayloadTooLarge,
  PermissionDenied,
  Refused,
  StorageFull,
  type TenureError,
  Unauthenticated,
  Unavailable,
} from "./errors.js";
import { type Answered, type Failed, attend } from "./http.js";
import type { Body } from "./reading.js";
import type { Address } from "./route.js";

/** Most bytes of a request's body. A node does not read more, and closes the connection. */
const BODY_BYTES = 8 * 1024 * 1024;

/**
 * Whether a request may be sent again.
 *
 * - "read": always, because it changes nothing.
 * - "named": always, because it carries attempts or tokens. After an unknown outcome, the call is
 *   unsettled.
 * - "nameless": not after an unknown outcome, because it carries neither.
 */
export type Repeat = "read" | "named" | "nameless";

/** A request. `body` makes the HTTP body from how long this send may wait. */
export interface Call {
  readonly method: "GET" | "POST";
  readonly path: string;
  readonly body?: (waitMs: number) => Body;
  readonly repeat: Repeat;
  /** Whether a node that does not lead may know the answer. */
  readonly near?: boolean;
  /**
   * Whether the call must go on after this answer. `waits` tells whether it may still wait after
   * this send.
   */
  readonly goesOn?: (answer: Body, waits: boolean) => boolean;
}

/** The answer that ends a call: an outcome, or a refusal by a record's rules. */
export interface Reply {
  readonly status: number;
  readonly body: Body;
  /** An earlier send may have committed, or still may. */
  readonly unsettled: boolean;
  /** The time before the send that was answered, on the clock of leases. */
  readonly sentAt: number;
}

/** Codes that the rules of a record decide. They are answers, not errors. */
const ANSWERS: unknown[] = [
  "in_progress",
  "too_late",
  "lease_lost",
  "fingerprint_mismatch",
  "absent",
];
/** Codes of a node that has proposed nothing. Another node may accept the request. */
const UNPROPOSED: unknown[] = ["no_leader", "shutting_down", "not_leader"];

/** Whether the rules of a record have decided an answer. */
export function isDecided(status: number, body: Body): boolean {
  return status === 200 || ANSWERS.includes(body["code"]);
}

/** Sends a request, with retries, until an answer settles the call or the deadline passes. */
export async function deliver(call: Call, cluster: Cluster, limits: Limits): Promise<Reply> {
  return new Delivery(call, cluster, limits).run();
}

class Delivery {
  readonly #call: Call;
  readonly #cluster: Cluster;
  readonly #limits: Limits;
  readonly #waitsUntil: number;
  readonly #deadline: number;
  #unsettled = false;
  #pauseMs = PAUSE_MIN_MS;
  #obstacle: string | undefined;
  /** Whether a send has ended without an answer. */
  #isRetry = false;

  constructor(call: Call, cluster: Cluster, limits: Limits) {
    this.#call = call;
    this.#cluster = cluster;
    this.#limits = limits;
    this.#waitsUntil = performance.now() + limits.waitMs;
    this.#deadline = this.#waitsUntil + limits.timeoutMs;
  }

  async run(): Promise<Reply> {
    const region = this.#call.near === true ? this.#cluster.near : undefined;
    const { timeoutMs, signal } = this.#limits;
    const near = region && (await attend(region.node(timeoutMs / 2), signal));
    for (;;) {
      const isNear = near !== undefined && !this.#isRetry;
      let { address, restMs } = isNear ? { address: near, restMs: 0 } : this.#cluster.route.pick();
      if (restMs === 0) {
        const sent = await this.#send(address);
        if (typeof sent === "object") {
          // A refusal alone is no reason: a region that is cut off answers duplicates.
          if (near !== undefined && near !== address) {
            region?.leave(near);
          }
          return sent;
        }
        restMs = sent;
      }
      // With so little time left, the leader may never get to show that it answers.
      if (isNear && this.#isRetry && this.#deadline - performance.now() < timeoutMs / 2) {
        region?.leave(address);
      }
      if (this.#unsettled && this.#call.repeat === "nameless") {
        throw this.#failure();
      }
      restMs = Math.max(restMs, this.#pauseMs * (0.5 + Math.random() / 2));
      if (performance.now() + restMs >= this.#deadline) {
        throw this.#failure();
      }
      await sleep(restMs, this.#limits.signal);
      this.#pauseMs = Math.min(this.#pauseMs * 2, PAUSE_MAX_MS);
    }
  }

  /** Sends once. Returns the reply that ends the call, or how long the node wants a pause. */
  async #send(address: Address): Promise<Reply | number> {
    const time = performance.now();
    const wholeWait = Math.max(0, this.#waitsUntil - time);
    const wait = Math.min(wholeWait, REQUEST_WAIT_MAX_MS);
    const budget = Math.min(wait + this.#limits.sendTimeoutMs, this.#deadline - time);
    if (budget <= 0) {
      throw this.#failure();
    }
    const { body: makeBody, goesOn, method, path } = this.#call;
    const request = { method, path, body: makeBody && encode(makeBody(Math.floor(wait))) };
    const sentAt = now();
    const event = await this.#cluster.http.send(address, request, budget, this.#limits.signal);
    this.#isRetry ||= event.kind === "failed" || !isDecided(event.status, event.body);
    if (event.kind === "failed") {
      await this.#moveOn(address, event);
      return 0;
    }
    const { body, leader, status } = event;
    this.#cluster.route.heard(leader);
    if (!isDecided(status, body)) {
      return this.#refused(address, event);
    }
    if (goesOn?.(body, wholeWait > wait) !== true) {
      return { status, body, unsettled: this.#unsettled, sentAt };
    }
    this.#obstacle = describeAnswer(address, event);
    this.#pauseMs = PAUSE_MIN_MS;
    return 0;
  }

  /** Goes on after a refusal, or throws it if a retry would not change it. */
  #refused(address: Address, answered: Answered): number {
    const { body, retryAfterMs } = answered;
    const { code, outcome } = body;
    const { route } = this.#cluster;
    this.#obstacle = describeAnswer(address, answered);
    if (UNPROPOSED.includes(code)) {
      route.leave(address, retryAfterMs);
      return 0;
    }
    if (code === "overloaded") {
      return retryAfterMs;
    }
    if (outcome === "refused" || code === "internal") {
      throw concludeRefusal(body, this.#unsettled, this.#call.repeat);
    }
    // An answer without an outcome does not come from a node, but from a gateway or proxy.
    this.#unsettled ||= this.#call.repeat !== "read";
    route.leave(address);
    return 0;
  }

  /**
   * Finds the HTTP port of the node if `address` is its RPC port. Otherwise goes on with another
   * endpoint.
   */
  async #moveOn(address: Address, failed: Failed): Promise<void> {
    const { http, route } = this.#cluster;
    this.#unsettled ||= failed.sent && this.#call.repeat !== "read";
    if (!failed.sent) {
      this.#cluster.near?.leave(address);
    }
    let { why } = failed;
    if (failed.isNoHttp === true && route.mayBeRpc(address)) {
      const left = this.#deadline - performance.now();
      const greeted = await attend(http.greet(address, left), this.#limits.signal);
      if ("http" in greeted && route.introduce(address, greeted.http)) {
        this.#obstacle = `${address} is an RPC port`;
        return;
      }
      why = "why" in greeted ? greeted.why : `it names ${greeted.http} as its HTTP address`;
    }
    route.leave(address);
    // The last send may have had no time. Then an earlier obstacle says more.
    if (this.#obstacle === undefined || performance.now() < this.#deadline) {
      this.#obstacle = `${address}: ${why}`;
    }
  }

  #failure(): TenureError {
    const obstacle = this.#obstacle ?? "the deadline had passed before the first send";
    return this.#unsettled
      ? new OutcomeUnknown(obstacle)
      : new Unavailable(`no node took the request in time; the last obstacle: ${obstacle}`);
  }
}

function describeAnswer(address: Address, { body, status }: Answered): string {
  const { code } = body;
  const named = typeof code === "string" ? code : "without a code";
  return `${address} answered ${String(status)} ${named}`;
}

/** The error of a call after a problem that a retry would not change. */
export function concludeRefusal(
  problem: Body,
  unsettled: boolean,
  repeat: Repeat = "named",
): TenureError {
  const error = refusal(problem);
  const isOpen = unsettled || problem["outcome"] !== "refused";
  return repeat !== "read" && isOpen ? new OutcomeUnknown(error.message, { seen: error }) : error;
}

function refusal(problem: Body): TenureError {
  const { field, limit, size, verb } = problem;
  const code = textOr(problem["code"], "without a code");
  const detail = textOr(problem["detail"], textOr(problem["title"], code));
  switch (code) {
    case "invalid_argument":
      return new InvalidArgument(detail, typeof field === "string" ? field : undefined);
    case "payload_too_large":
      return typeof limit === "number" && typeof size === "number"
        ? new PayloadTooLarge(limit, size)
        : new Refused(detail, code);
    case "unauthenticated":
      return new Unauthenticated(detail);
    case "permission_denied":
      return new PermissionDenied(detail, typeof verb === "string" ? verb : undefined);
    case "forbidden":
      return new Forbidden(detail);
    case "storage_full":
      return new StorageFull(detail);
    default:
      return new Refused(detail, code);
  }
}

function textOr(value: unknown, other: string): string {
  return typeof value === "string" && value !== "" ? value : other;
}

function encode(body: Body): string {
  const encoded = JSON.stringify(body, (field, value: unknown) => {
    // JSON would make null of it, and a node would take its default.
    if (typeof value === "number" && !Number.isFinite(value)) {
      throw new InvalidArgument("must be a finite number", field);
    }
    return value;
  });
  // Most bodies are far below the limit, whatever their characters.
  const size = encoded.length * 3 <= BODY_BYTES ? 0 : new TextEncoder().encode(encoded).length;
  if (size > BODY_BYTES) {
    throw new PayloadTooLarge(BODY_BYTES, size);
  }
  return encoded;
}

/** Does nothing for a while. An abort throws its reason. */
async function sleep(ms: number, signal: AbortSignal | undefined): Promise<void> {
  let timer: ReturnType<typeof setTimeout> | undefined;
  try {
    await attend(
      new Promise<void>((resolve) => {
        timer = setTimeout(resolve, ms);
      }),
      signal,
    );
  } finally {
    clearTimeout(timer);
  }
}
