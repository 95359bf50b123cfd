/** Cleans up after an acquire that was given up while its outcome was unknown. */

import { OutcomeUnknown } from "../value/errors.js";
import { type Call, deliver } from "./client.js";
import type { Cluster } from "./cluster.js";
import { isOutage } from "./outage.js";
import type { Answered, Failed } from "./send.js";
import { inBackground } from "./timers.js";

/**
 * Who can know the id of an attempt, and so may send it again and use its lease.
 *
 * - "caller": the caller has supplied it.
 * - "error": a caller that gets an {@link OutcomeUnknown} can read it there.
 * - "nobody": it never leaves this package.
 */
export type KnownTo = "caller" | "error" | "nobody";

/** The first try is short, so that `close` has time for another node if this one has stalled. */
const FIRST_TRY_MS = 1000;
const LINGER_MS = 500;

interface Target {
  readonly scope: string;
  readonly key: string;
  readonly attempt: string;
  readonly limit?: number | undefined;
}

export class Withdrawal {
  /** When the requests that may have been sent can no longer arrive. 0 if there was none. */
  #arrivesUntil = 0;
  /** When the request that is on its way can no longer arrive. 0 if there is none. */
  #flyingUntil = 0;
  /** When the requests without a response can no longer arrive. 0 if there was none. */
  #inDoubtUntil = 0;
  /** Set once the withdrawal has begun, or is not wanted any more. */
  #stopped: AbortController | undefined;

  constructor(
    private readonly cluster: Cluster,
    private readonly target: Target,
    private readonly knownTo: KnownTo,
  ) {}

  /** A request is being sent, and a node may act on it for `ms`. */
  sending(ms: number): void {
    this.#flyingUntil = Math.max(this.#flyingUntil, performance.now() + ms);
  }

  /** The request that {@link sending} announced has ended. */
  sent(event: Answered | Failed): void {
    if (event.kind === "answered" || event.sent) {
      this.#arrivesUntil = Math.max(this.#arrivesUntil, this.#flyingUntil);
      if (
        event.kind === "failed" ||
        (event.status !== 200 && event.body["outcome"] !== "refused")
      ) {
        this.#inDoubtUntil = this.#arrivesUntil;
      }
    }
    this.#flyingUntil = 0;
  }

  /**
   * The attempt has no lease any more, and a late copy of its acquire must not take the record. To
   * withdraw a lease that is still held would delete its record, even in a manual scope.
   *
   * A result protects the record until `expiresAt`. Each withdrawal costs a commit.
   */
  retire(expiresAt = 0): void {
    if (this.#inDoubtUntil > Math.max(0, expiresAt) && this.knownTo !== "caller") {
      this.#start();
    }
  }

  /** Withdraws a cancelled acquire whose response is still awaited, unless that arrives soon. */
  unlessAnswered(): void {
    if (this.#flyingUntil > 0 && this.knownTo !== "caller") {
      inBackground(() => {
        if (this.#flyingUntil > 0) {
          this.#start();
        }
      }, LINGER_MS);
    }
  }

  stop(): void {
    (this.#stopped ??= new AbortController()).abort();
  }

  /** The acquire has failed. Withdraws it if that is needed and safe, and returns what to throw. */
  giveUp(error: unknown, signal: AbortSignal | undefined): unknown {
    const isAborted = signal?.aborted === true && this.knownTo !== "caller";
    const isUnknown = error instanceof OutcomeUnknown;
    if (isUnknown && !isAborted && this.knownTo !== "nobody") {
      return error.of(this.target.attempt);
    }
    if (isUnknown || isAborted || (this.#inDoubtUntil > 0 && this.knownTo === "nobody")) {
      this.#start();
    }
    return isAborted ? signal.reason : error;
  }

  #start(): void {
    const repeatAt = Math.max(this.#arrivesUntil, this.#flyingUntil);
    if (repeatAt === 0 || this.#stopped !== undefined) {
      return;
    }
    const stopped = (this.#stopped = new AbortController());
    inBackground(() => void this.#send(), repeatAt - performance.now());
    const done = this.#send(stopped.signal);
    this.cluster.recordings.add({ done, stop: this.stop.bind(this), isCleanup: true });
  }

  /** After any failure, the lease expires by itself. */
  async #send(signal?: AbortSignal): Promise<void> {
    const { attempt, key, limit, scope } = this.target;
    const call: Call = {
      method: "POST",
      path: "/v1/withdraw",
      body: () => ({ scope, key, attempt, limit }),
      lane: "others",
      repeat: "named",
    };
    try {
      const limits = this.cluster.limits({ signal });
      await deliver(call, this.cluster, { ...limits, timeoutMs: FIRST_TRY_MS }).catch(
        (error: unknown) => {
          if (!isOutage(error)) {
            throw error;
          }
          return deliver(call, this.cluster, limits);
        },
      );
    } catch (error) {
      this.cluster.log.info(`an acquire in ${scope} was not withdrawn: ${String(error)}`);
    }
  }
}
