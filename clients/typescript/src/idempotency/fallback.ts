/** Lets requests run on their receipts alone while the cluster is unavailable. */

import type { Acquired } from "../answers.js";
import { type Cluster, count, duration } from "../cluster.js";
import { InvalidArgument, Unavailable } from "../errors.js";
import { definiteLoss } from "../heartbeats.js";
import { type Grant, Lease } from "../lease.js";
import type { Log } from "../log.js";
import { isOutage } from "../outage.js";
import type { Database } from "../receipts/database.js";
import type { Row } from "../receipts/dialect.js";
import { within } from "../timers.js";
import type { FallbackOptions } from "./options.js";
import { REQUEST_STEP } from "./receipt.js";

/** A call gets this long after its own timeout, because its error names the cause. */
const GRACE_MS = 50;

type Terms = Pick<Grant, "scope" | "key" | "fingerprint" | "codec">;

/** The fallbacks and receipt reads that are running, by the names of their records. */
interface Load {
  readonly running: Set<string>;
  readonly reads: Map<string, Promise<Row | undefined>>;
}

/** The middlewares of a client share one, because each route may have its own middleware. */
const loads = new WeakMap<Cluster, Load>();

export class Fallback {
  readonly timeoutMs: number;
  readonly #limit: number;
  readonly #cooldownMs: number;
  readonly #load: Load;
  /** When a request may probe the cluster. Undefined while the circuit breaker is closed. */
  #probeAt: number | undefined;
  #isProbing = false;
  /** The fallbacks since the circuit breaker opened. */
  #count = 0;

  constructor(
    private readonly cluster: Cluster,
    private readonly database: Database,
    private readonly log: Pick<Log, "warn">,
    { cooldownMs = 5000, limit = 32, timeoutMs = 1000 }: FallbackOptions,
  ) {
    this.#load = loads.get(cluster) ?? { running: new Set(), reads: new Map() };
    loads.set(cluster, this.#load);
    this.timeoutMs = duration(timeoutMs, "fallback.timeoutMs");
    this.#cooldownMs = duration(cooldownMs, "fallback.cooldownMs");
    this.#limit = count(limit, "fallback.limit");
    if (timeoutMs === 0) {
      throw new InvalidArgument("must be above 0", "fallback.timeoutMs");
    }
  }

  /** Returns undefined if the request must fall back. Throws any refusal of the cluster. */
  async acquire(send: () => Promise<Lease>, waitMs: number): Promise<Lease | undefined> {
    const isProbe = this.#probeAt !== undefined;
    if (isProbe && (this.#isProbing || performance.now() < (this.#probeAt ?? 0))) {
      return undefined;
    }
    this.#isProbing ||= isProbe;
    try {
      const sent = send();
      const lease = await within(sent, waitMs + this.timeoutMs + GRACE_MS, undefined);
      if (lease === undefined) {
        const done = sent.then((late) => late.endAfter("not_begun"));
        this.cluster.recordings.add({ done, isCleanup: true });
        throw this.#timedOut();
      }
      this.#close();
      return lease;
    } catch (error) {
      if (isOutage(error)) {
        this.#open(error, isProbe);
        return undefined;
      }
      // After a wait, the error may be the disconnect of the request's client.
      if (waitMs === 0) {
        this.#close();
      }
      if (definiteLoss(error) !== undefined) {
        return undefined;
      }
      throw error;
    } finally {
      this.#isProbing &&= !isProbe;
    }
  }

  /** Waits briefly for the end of a lease, which then continues in the background. */
  async attend(ending: Promise<unknown>): Promise<void> {
    const ended = ending.then(
      () => undefined,
      (error: unknown) => error,
    );
    if (this.#probeAt === undefined) {
      const error = await within(ended, this.timeoutMs, "late");
      if (error === "late" || isOutage(error)) {
        this.#open(error === "late" ? this.#timedOut() : error, false);
      }
    }
  }

  /** Admits a request without the cluster. Undefined if its key is running, or the limit is reached. */
  admit(terms: Terms): Lease | undefined {
    const name = nameOf(terms);
    if (this.#isFull || this.#load.running.has(name)) {
      return undefined;
    }
    this.#load.running.add(name);
    this.#count += 1;
    this.cluster.fallbacks += 1;
    return new FallbackLease(this.cluster, terms, () => this.#load.running.delete(name));
  }

  /** Reads a request's finished receipt. Undefined if there is none, or it cannot be read now. */
  async read(terms: Terms): Promise<Row | undefined> {
    const name = nameOf(terms);
    let reading = this.#load.reads.get(name);
    if (reading === undefined && !this.#isFull) {
      reading = this.database
        .finished({ ...terms, step: REQUEST_STEP })
        .catch(() => undefined)
        .finally(() => this.#load.reads.delete(name));
      this.#load.reads.set(name, reading);
    }
    return reading && within(reading, this.timeoutMs, undefined);
  }

  get #isFull(): boolean {
    return this.#load.running.size + this.#load.reads.size >= this.#limit;
  }

  #timedOut(): Unavailable {
    return new Unavailable(`no response within ${String(this.timeoutMs)} ms`);
  }

  #open(cause: unknown, isProbe: boolean): void {
    if (isProbe || this.#probeAt === undefined) {
      this.#probeAt = performance.now() + this.#cooldownMs;
      this.log.warn(
        `the cluster is unavailable, so requests fall back to receipts: ${String(cause)}`,
      );
    }
  }

  #close(): void {
    if (this.#probeAt !== undefined) {
      this.log.warn(`the cluster responds again; requests that fell back: ${String(this.#count)}`);
      this.#probeAt = undefined;
      this.#count = 0;
    }
  }
}

function nameOf({ key, scope }: Terms): string {
  return `${scope}:${key}`;
}

function unavailable(): never {
  throw new Unavailable("this request runs on its receipt alone, so its lease has no token");
}

/** The lease of a request that the cluster does not know. It never sends anything. */
export class FallbackLease extends Lease {
  constructor(
    cluster: Cluster,
    terms: Terms,
    /** Frees the request's place among the fallbacks. */
    readonly leave: () => void,
  ) {
    const acquired = { token: 0, resumed: false, tookOver: null } as Acquired;
    super(cluster, { ...terms, acquired, leaseMs: 1, sentAt: 0, isFixed: true, hidesLoss: true });
    Object.defineProperty(this, "acquired", { enumerable: false, get: unavailable });
  }

  override get mayHaveRun(): boolean {
    return true;
  }

  override async complete(): Promise<never> {
    return unavailable();
  }

  override async release(): Promise<never> {
    return unavailable();
  }

  override async endAfter(): Promise<void> {
    this.seal();
  }
}
