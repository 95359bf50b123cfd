/** A logical call. It has one deadline and is retried until then. */

import { PAUSE_MAX_MS, PAUSE_MIN_MS, REQUEST_WAIT_MAX_MS, WAIT_MAX_MS } from "../value/defaults.js";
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
} from "../value/errors.js";
import type { Body } from "../value/reading.js";
import type { Cluster, LaneName, Limits } from "./cluster.js";
import type { Lane, Send, Sent } from "./lanes.js";
import { denialIn, denied } from "./outage.js";
import { encode } from "./request-body.js";
import type { Turn } from "./rotation.js";
import type { Address } from "./route.js";
import { type Answered, type Failed, LATE, OLD_LEADER, SILENT, isGatewayLimit } from "./send.js";
import { attend, sleep } from "./timers.js";
import type { Trace } from "./trace.js";

/** Longest pause between two looks of a call that waits without a connection of its own. */
const POLL_MAX_MS = 1000;
/**
 * An extend waits for the node of the region for at most this part of its lease, the search
 * included. The rest must last for a new connection to a far leader.
 */
const HOME_PART = 5;

/**
 * Whether a request may be sent again.
 *
 * - "read": always, because it changes nothing.
 * - "named": always, because it carries attempts or tokens. After an unknown outcome, the call is
 *   unsettled.
 * - "nameless": not after an unknown outcome, because it carries neither.
 */
export type Repeat = "read" | "named" | "nameless";

/** A request. */
export interface Call {
  readonly method: "GET" | "POST";
  readonly path: string;
  /** Makes the HTTP body from how long this send may wait, and the call may still take. */
  readonly body?: (waitMs: number, leftMs: number) => Body;
  /** The lane of the sends that do not wait. */
  readonly lane: LaneName;
  /** The call's command name in a batch, if it may share one. Its first send then does not wait. */
  readonly command?: string | undefined;
  /** Whether a send that is on its way, and does not wait, gets its answer in spite of an abort. */
  readonly lingers?: boolean;
  /** Whether the call waits for a lock or its holder. */
  readonly isOfLock?: boolean;
  readonly repeat: Repeat;
  /**
   * Whether an overdue request stays at its node. This is for an acquire that nobody will withdraw,
   * whose first copy could take the record after its release.
   */
  readonly noEarlyResend?: boolean;
  /** Is called with what became of each send. */
  readonly onSent?: (event: Answered | Failed) => void;
  /** The shortest lease that it extends. */
  readonly leaseMs?: number | undefined;
  /** An operator's request is not for the node of the client's region. */
  readonly ofOperator?: boolean;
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
/** Codes of one command in a batch that may be the fault of the batch, or name a field of it. */
const OF_THE_BATCH: unknown[] = ["payload_too_large", "overloaded", "invalid_argument"];

/** A gateway does not tell its limit, only that it is below the size of the request. */
export class GatewayLimit extends PayloadTooLarge {
  constructor(size: number, detail: string) {
    super(size - 1, size);
    this.message = detail;
  }
}

/** Whether the rules of a record have decided an answer. */
export function isDecided(status: number, body: Body): boolean {
  return status === 200 || ANSWERS.includes(body["code"]);
}

/** Sends a request, with retries, until an answer settles the call or the deadline passes. */
export function deliver(call: Call, cluster: Cluster, limits: Limits): Promise<Reply> {
  const delivery = new Delivery(call, cluster, limits);
  return call.isOfLock === true && limits.waitMs > 0
    ? cluster.lockTurns.count(delivery.start.bind(delivery))
    : delivery.start();
}

class Delivery implements Send {
  readonly method: string;
  readonly path: string;
  readonly signal: AbortSignal | undefined;
  command: string | undefined;
  to: Address | undefined;
  budgetMs = 0;
  deadline: number;
  lingers = false;
  waits = false;
  readonly trace: Trace | undefined;
  readonly #call: Call;
  readonly #cluster: Cluster;
  readonly #limits: Limits;
  readonly #waitsUntil: number;
  /** How long the present send may wait at the node. */
  #waitMs = 0;
  /** Whether the record was found held, or the call is for nothing but the wait. */
  #mustWait: boolean;
  /** Whether a node has said that the record is held. */
  #wasHeld = false;
  /** Whether the call has left a node, and no other has decided since. */
  #hasLeft = false;
  #mayShare = true;
  #unsettled = false;
  #pauseMs = PAUSE_MIN_MS;
  /** The latest failure at each address. That of one node would hide the cause at another. */
  #obstacles: Map<Address, string> | undefined;
  /** The lane of an acquire that goes to the home node alone. */
  #singles: Lane | undefined;
  /** Whether a send has ended without an answer. */
  #isRetry = false;
  /** The leader that the home node had named when the call began. */
  #homeLeader: string | undefined;
  /** How long the call has waited for the home node. */
  #homeCostMs = 0;
  #mayRetryAtHome = true;
  /** The credential before the present send. */
  #credential: string | undefined;
  /** Why a response has refused this caller, if one has. */
  #denial: string | undefined;
  /** When to warn that an endless wait gets no response. */
  #warnAt: number | undefined;

  constructor(call: Call, cluster: Cluster, limits: Limits) {
    this.method = call.method;
    this.path = call.path;
    this.signal = limits.signal;
    // Heartbeats run in the context of whichever call started their timer.
    this.trace = call.leaseMs === undefined ? cluster.telemetry?.trace() : undefined;
    this.#call = call;
    this.#cluster = cluster;
    this.#limits = limits;
    this.#waitsUntil = performance.now() + limits.waitMs;
    this.deadline = this.#waitsUntil + limits.timeoutMs;
    this.#mustWait = call.command === undefined;
  }

  /** Most calls end with their first send. They are spared the large frame of the loop. */
  start(): Promise<Reply> {
    const { home, route } = this.#cluster;
    if (home !== undefined || this.#mustWait || route.restMs(route.pick()) > 0) {
      return this.#run();
    }
    return this.#prepare(0)
      .send(this)
      .then((sent) => {
        const { event, sentAt } = sent;
        this.#call.onSent?.(event);
        return event.kind === "answered" && event.status === 200
          ? { status: 200, body: event.body, unsettled: false, sentAt }
          : this.#run(sent);
      });
  }

  /** `first` is what became of the first send, if that was made already. */
  async #run(first?: Sent): Promise<Reply> {
    const { route, triage } = this.#cluster;
    const region = this.#call.ofOperator === true ? undefined : this.#cluster.home;
    const { timeoutMs, signal, waitMs } = this.#limits;
    const { command, leaseMs } = this.#call;
    const homeMs = Math.min(timeoutMs / 2, (leaseMs ?? Infinity) / HOME_PART);
    const homeUntil = leaseMs === undefined ? Infinity : performance.now() + homeMs;
    const found = region && (region.current ?? (await attend(region.node(homeMs), signal)));
    const home = found !== undefined && performance.now() < homeUntil ? found : undefined;
    this.#homeLeader = home && region?.leaderOf(home);
    if (triage !== undefined && command === "acquire") {
      if (home !== undefined && !triage.singles.isFull) {
        this.#singles = triage.singles;
      } else {
        const known = await triage.lookUp(this, timeoutMs / 4);
        if (known?.event.kind === "answered") {
          const { body, status } = known.event;
          return { status, body, unsettled: false, sentAt: known.sentAt };
        }
      }
    }
    for (;;) {
      this.to = this.#isRetry ? undefined : home;
      let restMs = this.to === undefined && first === undefined ? route.restMs(route.pick()) : 0;
      if (restMs === 0) {
        const turn = first === undefined && this.#mayTakeTurn ? await this.#takeTurn() : undefined;
        const waitLeftMs = first ? waitMs : this.#waitLeftMs;
        const reserveMs = this.to === undefined ? 0 : Math.max(0, this.deadline - homeUntil);
        this.deadline -= reserveMs;
        const began = performance.now();
        let sent: Sent;
        try {
          sent = first ?? (await this.#prepare(waitLeftMs, turn).send(this));
        } finally {
          turn?.end();
        }
        if (first === undefined) {
          this.#call.onSent?.(sent.event);
        }
        first = undefined;
        this.deadline += reserveMs;
        if (this.to !== undefined) {
          this.#homeCostMs = Math.max(0, performance.now() - began - this.#waitMs);
        }
        const { address, event, sentAt } = sent;
        if (event.kind === "failed") {
          await this.#moveOn(address, event);
        } else if (!isDecided(event.status, event.body)) {
          if (this.#goesAlone(event, sent.of)) {
            continue;
          }
          if (this.#retriesAtHome(address, event)) {
            continue;
          }
          restMs = this.#refused(address, event);
        } else if (this.#call.goesOn?.(event.body, waitLeftMs > this.#waitMs) === true) {
          this.#note(address, describeAnswer(event));
          this.#warnAt = undefined;
          this.#hasLeft = false;
          await this.#poll(waitLeftMs);
          continue;
        } else {
          // A refusal alone is no reason: a region that is cut off answers duplicates.
          if (home !== undefined && home !== address) {
            this.#leaveHome(home);
          }
          return { status: event.status, body: event.body, unsettled: this.#unsettled, sentAt };
        }
        this.#isRetry = true;
      } else if (this.#obstacles === undefined) {
        this.#note(route.pick(), "it has no leader or is shutting down, and asked for a pause");
      }
      // With so little time left, the leader may never get to show that it answers.
      if (this.to !== undefined && this.deadline - performance.now() < timeoutMs / 2) {
        this.#leaveHome(this.to);
      }
      if (this.#unsettled && this.#call.repeat === "nameless") {
        throw this.#failure();
      }
      restMs = Math.max(restMs, this.#pause(PAUSE_MAX_MS));
      if (performance.now() + restMs >= this.deadline) {
        throw this.#failure();
      }
      this.#warnIfEndless();
      this.#limits.onRetry?.(this.#failure.bind(this));
      await sleep(restMs, signal);
      if (this.#hasLeft && this.#mustWait && this.#waitLeftMs > 0) {
        await attend(this.#cluster.http.probes.avoidSilent(), signal);
      }
    }
  }

  get isUnrepeatable(): boolean {
    return this.#call.repeat === "nameless" || this.#call.noEarlyResend === true;
  }

  get #waitLeftMs(): number {
    return Math.max(0, this.#waitsUntil - performance.now());
  }

  /** Whether the call has a position in a lock's queue to keep, and no connection for a long wait. */
  get #needsTurn(): boolean {
    return this.#call.repeat !== "read" && this.#mayTakeTurn;
  }

  get #mayTakeTurn(): boolean {
    const { isOfLock, repeat } = this.#call;
    const isEligible =
      isOfLock === true && (repeat !== "read" || !this.#cluster.lockTurns.isCrowded);
    return isEligible && this.#waits.isFull && this.#waitLeftMs > 0;
  }

  /** The lock may be free, so a waiter queues for a connection only after a try without a wait. */
  #takeTurn(): Promise<Turn | undefined> {
    const queues = this.#wasHeld && this.#needsTurn;
    return this.#cluster.lockTurns.take(queues ? this.#waitLeftMs : 0, this.signal);
  }

  encode(): string | undefined {
    const body = this.#call.body?.(Math.floor(this.#waitMs), this.deadline - performance.now());
    return body && encode(body);
  }

  /** A call that waits for ever would hide a wrong endpoint or an outage. */
  #warnIfEndless(): void {
    const { timeoutMs, waitMs } = this.#limits;
    if (
      waitMs > WAIT_MAX_MS &&
      performance.now() >= (this.#warnAt ??= performance.now() + timeoutMs)
    ) {
      this.#warnAt = Infinity;
      this.#cluster.log.warn(`a lock keeps waiting, although ${this.#failure().message}`);
    }
  }

  /** Sets up the next send, and returns its lane. */
  #prepare(waitLeftMs: number, turn?: Turn): Lane {
    const { command, lane, lingers } = this.#call;
    const { lanes, lockTurns, homeLanes, secrets } = this.#cluster;
    this.#credential = secrets.current.credential;
    // The polls of a held record need the leader, as first attempts do.
    const chosen = this.#mustWait ? undefined : this.#singles;
    const usual = this.to === undefined ? lanes[lane] : (chosen ?? homeLanes[lane]);
    const waits = this.#mustWait && waitLeftMs > 0 && (turn !== undefined || !this.#waits.isFull);
    this.waits = waits;
    this.#waitMs = waits ? Math.min(waitLeftMs, turn?.ms ?? REQUEST_WAIT_MAX_MS) : 0;
    this.budgetMs = this.#waitMs + this.#limits.sendTimeoutMs;
    this.command = this.#mayShare && !waits && usual !== this.#singles ? command : undefined;
    this.lingers = lingers === true && !waits;
    return waits ? (turn ? lockTurns.lane : this.#waits) : usual;
  }

  get #waits(): Lane {
    return this.#call.isOfLock === true ? this.#cluster.lockWaits : this.#cluster.waits;
  }

  /** Pauses before a further look at a held record, unless a node can do the waiting. */
  async #poll(waitLeftMs: number): Promise<void> {
    const isFirst = !this.#mustWait;
    this.#mustWait = this.#wasHeld = true;
    if (this.#waitMs > 0 || this.#needsTurn) {
      this.#pauseMs = PAUSE_MIN_MS;
    } else if (!isFirst || this.#waits.isFull) {
      await sleep(Math.min(this.#pause(POLL_MAX_MS), waitLeftMs), this.signal);
    }
  }

  /** The next pause. They double, up to `mostMs`. */
  #pause(mostMs: number): number {
    const ms = Math.min(this.#pauseMs, mostMs);
    this.#pauseMs = ms * 2;
    return ms * (0.5 + Math.random() / 2);
  }

  /**
   * A command leaves the batches after a problem that may not be its own. Returns whether it is to
   * be sent again at once.
   */
  #goesAlone(answered: Answered, of: Sent["of"]): boolean {
    if (of === "batch" && isGatewayLimit(answered)) {
      // The lane makes smaller batches from now on.
      return true;
    }
    const { code, outcome } = answered.body;
    const isPassing = UNPROPOSED.includes(code) || code === "outcome_unknown";
    if (of === "request") {
      // So it was not the batch, and after an election many calls need theirs.
      this.#mayShare ||= isPassing;
      return false;
    }
    if (code === "unauthenticated" || (of === "place" && !OF_THE_BATCH.includes(code))) {
      return false;
    }
    this.#mayShare = false;
    const mustRest = code === "overloaded" && (of === "batch" || retryHintMs(answered) > 0);
    return outcome === "refused" && !isPassing && !mustRest;
  }

  /**
   * Whether the home node has given its leader up, and holds a retry for the next one. After its
   * own timeout it names the same leader, or none if it is cut off, and a retry would take as long
   * again.
   */
  #retriesAtHome(address: Address, answered: Answered): boolean {
    const { body, leader, timedOut } = answered;
    const hasLostLeader = leader === undefined ? timedOut !== true : leader !== this.#homeLeader;
    if (
      body["code"] !== "outcome_unknown" ||
      !hasLostLeader ||
      this.to === undefined ||
      !this.#mayRetryAtHome ||
      this.#call.repeat === "nameless"
    ) {
      return false;
    }
    this.#note(address, describeAnswer(answered));
    this.#unsettled ||= this.#call.repeat !== "read";
    this.#mayRetryAtHome = false;
    return true;
  }

  /** Avoids the home node, unless it follows a new leader: then the old one has failed. */
  #leaveHome(node: Address): void {
    const { home } = this.#cluster;
    if (home?.leaderOf(node) === this.#homeLeader) {
      home?.leave(node, this.#homeCostMs);
    }
  }

  /** Goes on after a refusal, or throws it if a retry would not change it. */
  #refused(address: Address, answered: Answered): number {
    const { body, retryAfterMs } = answered;
    const { code, outcome } = body;
    if (isGatewayLimit(answered)) {
      throw this.#tooLarge(address);
    }
    this.#note(address, describeAnswer(answered));
    this.#denial ??= denialIn(answered);
    if (UNPROPOSED.includes(code)) {
      this.#leave(address, retryAfterMs);
      return 0;
    }
    if (code === "overloaded") {
      this.#warnAt = undefined;
      return retryHintMs(answered);
    }
    if (
      code === "unauthenticated" &&
      this.#cluster.secrets.reload().credential !== this.#credential
    ) {
      return 0;
    }
    if (outcome === "refused" || code === "internal") {
      throw concludeRefusal(body, this.#unsettled, this.#call.repeat);
    }
    // An answer without an outcome does not come from a node, but from a gateway or proxy.
    this.#unsettled ||= this.#call.repeat !== "read";
    this.#leave(address);
    return 0;
  }

  #tooLarge(address: Address): TenureError {
    const size = new TextEncoder().encode(this.encode()).length;
    const detail = `the gateway at ${address} refused a request of ${String(size)} bytes with 413`;
    const error = ["/v1/complete", "/v1/batch"].includes(this.path)
      ? new GatewayLimit(size, detail)
      : new Refused(detail, "payload_too_large");
    return this.#unsettled ? new OutcomeUnknown(detail, { seen: error }) : error;
  }

  /**
   * Finds the HTTP port of the node if `address` is its RPC port. Otherwise goes on with another
   * endpoint.
   */
  async #moveOn(address: Address, failed: Failed): Promise<void> {
    const { http, route } = this.#cluster;
    this.#unsettled ||= failed.sent && this.#call.repeat !== "read";
    if (failed.why === OLD_LEADER) {
      // The route has left the old leader, and this node may be the new one.
      this.#note(address, failed.why);
      return;
    }
    if (!failed.sent || failed.why === SILENT) {
      this.#cluster.home?.leave(address, this.#homeCostMs);
    }
    if (failed.why.includes(SILENT)) {
      this.#warnAt ??= performance.now();
    }
    const isSilent = !failed.sent && failed.why === LATE.why;
    let why = isSilent ? "unreachable: timed out before the request was sent" : failed.why;
    if (failed.isNoHttp === true && route.mayBeRpc(address)) {
      const left = this.deadline - performance.now();
      const dialled = await attend(http.shakeHands(address, left), this.#limits.signal);
      if ("http" in dialled && route.introduce(address, dialled.http)) {
        this.#note(address, `it is an RPC port, whose HTTP address is ${dialled.http}`);
        return;
      }
      why = "why" in dialled ? dialled.why : `it names ${dialled.http} as its HTTP address`;
    }
    this.#leave(address);
    // The last send may have had no time. Then an earlier obstacle says more.
    if (this.#obstacles?.has(address) !== true || performance.now() < this.deadline) {
      this.#note(address, why);
    }
  }

  #leave(address: Address, restMs?: number): void {
    this.#hasLeft = true;
    this.#cluster.route.leave(address, restMs);
  }

  #note(address: Address, obstacle: string): void {
    (this.#obstacles ??= new Map()).set(address, obstacle);
  }

  #failure(): TenureError {
    const causes = [...(this.#obstacles ?? [])].map((cause) => cause.join(": ")).join("; ");
    const error = this.#unsettled
      ? new OutcomeUnknown(causes)
      : new Unavailable(`no node accepted the request in time: ${causes}`);
    return denied(error, this.#denial);
  }
}

/** The body's hint is more exact than `Retry-After`, which a command in a batch does not have. */
function retryHintMs({ body, retryAfterMs }: Answered): number {
  const hint = body["retry_after_ms"];
  return typeof hint === "number" && hint >= 0 ? hint : retryAfterMs;
}

function describeAnswer({ body, status }: Answered): string {
  const detail = textOr(body["detail"], "").replace(/\p{Cc}/gu, " ");
  const code = textOr(body["code"], "without a code");
  return `it answered ${String(status)} ${code}${detail && ` (${detail})`}`;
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
