/** A held record. Timers send its heartbeats. */

import type { Acquired, Completed, Payload, Released, TookOver } from "./answers.js";
import type { CallOptions, Cluster, Limits } from "./cluster.js";
import type { Complete } from "./commands.js";
import { LeaseLost, OutcomeUnknown, TenureError, Unsure } from "./errors.js";
import { checkSize, complete, extend, release } from "./operations.js";
import { inBackground } from "./platform.js";
import { Term } from "./term.js";

/** What a lease is made of. */
export interface Grant {
  readonly scope: string;
  readonly key: string;
  readonly leaseMs: number;
  readonly acquired: Acquired;
  readonly sentAt: number;
}

/** The options of a call that ends a lease. It cannot be aborted, because the action ran. */
export type EndOptions = Pick<CallOptions, "timeoutMs">;

/**
 * A record that this process holds. Heartbeats keep it until it is completed or released, or until
 * the end of the block that has it:
 *
 *     await using lease = await client.lease("import", "customers");
 *
 * Without a `complete`, the end of the block releases the record.
 */
export class Lease implements AsyncDisposable {
  readonly scope: string;
  readonly key: string;
  /** The answer that granted the lease. */
  readonly acquired: Acquired;
  readonly #cluster: Cluster;
  readonly #term: Term;
  /** Ends heartbeats that are on their way. */
  readonly #beats = new AbortController();
  #lost = new AbortController();
  #completing: Promise<unknown> | undefined;
  #hasEnded = false;
  #cancelBeat = (): void => undefined;
  #cancelAlarm = (): void => undefined;

  /** Made by `client.lease` and `client.once`. */
  constructor(cluster: Cluster, grant: Grant) {
    this.scope = grant.scope;
    this.key = grant.key;
    this.acquired = grant.acquired;
    this.#cluster = cluster;
    this.#term = new Term(grant.leaseMs, grant.sentAt);
    if (this.tookOver !== null) {
      cluster.happened("took_over", this.scope);
    }
    this.#nextBeat(this.#term.untilBeatMs());
    this.#setAlarm();
  }

  /** The fencing token. Pass it to a sink that refuses a token smaller than one it has seen. */
  get token(): number {
    return this.acquired.token;
  }

  /**
   * The previous holder, if it neither completed nor released the record. It may have had its
   * effect. See also {@link mayHaveRun}.
   */
  get tookOver(): TookOver | null {
    return this.acquired.tookOver;
  }

  /**
   * Whether the action may have had its effect before. Then look first, and {@link keep} the lease
   * if the look fails: after a release, the next holder would not know that it has to.
   *
   * This is so after the record was taken over from another holder. It is also so if this attempt
   * held the record already: either the caller has come back after a crash, or an answer was lost.
   * That answer may have reported another holder.
   */
  get mayHaveRun(): boolean {
    return this.tookOver !== null || this.acquired.resumed;
  }

  /**
   * A signal that is aborted, with a {@link LeaseLost}, when the lease counts as lost: before
   * another caller can hold the record. Give it to `fetch` and whatever else takes one.
   *
   * Nothing can abort a signal while the event loop is blocked or the machine sleeps. But a later
   * read of `lease.lost` returns an aborted one. If a complete was refused and the lease is
   * still held, it is a new signal.
   */
  get lost(): AbortSignal {
    this.#look();
    return this.#lost.signal;
  }

  /** Throws {@link LeaseLost} if the lease counts as lost. */
  check(): void {
    const over = this.#term.over(this.token);
    if (over !== undefined) {
      throw new LeaseLost(over.reason, over.currentToken);
    }
  }

  /**
   * From now on, the record is not released, however the block or the action ends. The lease runs
   * out, unless the record is completed.
   */
  keep(): void {
    this.#term.kept = true;
  }

  /**
   * Completes the record with the result of its action. When this resolves, a majority has it on
   * disk. `lost` is aborted before, because another caller may have the record at once.
   */
  async complete(
    payload: Payload | null = null,
    options: EndOptions & { readonly ttlMs?: number | undefined } = {},
  ): Promise<Completed> {
    const { key, scope, token } = this;
    const { ttlMs, ...others } = options;
    const command: Complete = { do: "complete", scope, key, token, payload, ttlMs };
    this.keep();
    checkSize(command);
    const completing = this.#complete(command, this.#cluster.limits(others));
    this.#completing = completing.catch(() => undefined);
    return completing;
  }

  /** Releases the record without a result. The next caller can acquire it. */
  async release(options: EndOptions = {}): Promise<Released> {
    const { key, scope, token } = this;
    const limits = this.#cluster.limits(options);
    this.#lose(new LeaseLost("released"));
    return release(this.#cluster, { do: "release", scope, key, token }, limits);
  }

  /** Stops the heartbeats, so that the lease runs out. None is sent after this. */
  close(): void {
    this.#beats.abort();
    this.#cancelBeat();
    // Work that has the signal must still hear when the lease runs out.
    if (this.#lost.signal.aborted) {
      this.#cancelAlarm();
    }
  }

  /**
   * Ends the lease: releases the record, unless it was completed, lost or kept. A failure is only
   * logged, because the lease then runs out.
   *
   * `error` is what the action has thrown, if it is known. After an {@link Unsure}, the record is
   * not released.
   */
  async end(error?: unknown): Promise<void> {
    if (this.#hasEnded) {
      return;
    }
    this.#hasEnded = true;
    if (this.#term.wasLost(this.token)) {
      this.#cluster.happened("lost", this.scope);
    }
    if (isUnsure(error)) {
      this.keep();
    }
    const timeoutMs = Math.min(this.#term.releaseWithinMs(), this.#cluster.timeoutMs);
    try {
      if (timeoutMs > 0) {
        await this.release({ timeoutMs });
      }
    } catch (failure) {
      this.#cluster.log.warn(
        `${this.scope} was not released, its lease runs out: ${String(failure)}`,
      );
    } finally {
      // A complete that no caller awaits still needs its heartbeats.
      void Promise.resolve(this.#completing).then(() => {
        this.close();
      });
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.end();
  }

  async #complete(command: Complete, limits: Limits): Promise<Completed> {
    const term = this.#term;
    term.completes += 1;
    this.#look();
    try {
      const completed = await complete(this.#cluster, command, limits);
      term.concluded = true;
      this.#cluster.happened("ran", this.scope);
      this.close();
      return completed;
    } catch (error) {
      if (error instanceof LeaseLost) {
        this.#lose(error);
      }
      const isRefused = error instanceof TenureError && !error.canCommit;
      term.completes -= isRefused ? 1 : 0;
      if (term.over(this.token) === undefined) {
        this.#lost = new AbortController();
      }
      throw error;
    }
  }

  #look(): void {
    const over = this.#term.over(this.token);
    if (over !== undefined && !this.#lost.signal.aborted) {
      this.#lost.abort(over);
    }
  }

  #nextBeat(ms: number): void {
    if (!this.#beats.signal.aborted) {
      this.#cancelBeat = inBackground(() => void this.#beat(), ms);
    }
  }

  async #beat(): Promise<void> {
    const { key, scope, token } = this;
    const term = this.#term;
    const limits = term.beatLimits(this.#cluster.sendTimeoutMs);
    if (limits === undefined) {
      this.#nextBeat(term.untilBeatMs());
      return;
    }
    const { signal } = this.#beats;
    try {
      const beat = { do: "extend", scope, key, token, leaseMs: term.leaseMs } as const;
      const { sentAt } = await extend(this.#cluster, beat, { ...limits, waitMs: 0, signal });
      term.renew(sentAt);
      this.#setAlarm();
      this.#nextBeat(term.untilBeatMs());
    } catch (error) {
      const lost = definiteLoss(error);
      if (signal.aborted) {
        return;
      }
      if (lost !== undefined) {
        this.#lose(lost);
        return;
      }
      this.#cluster.log.info(`no heartbeat for ${scope}: ${String(error)}`);
      this.#nextBeat(term.pauseAfterFailureMs());
    }
  }

  /** Aborts `lost` at the deadline of the lease. */
  #setAlarm(): void {
    this.#cancelAlarm();
    this.#cancelAlarm = inBackground(
      () => {
        if (!this.lost.aborted) {
          this.#setAlarm();
        }
      },
      Math.max(1, this.#term.leftMs()),
    );
  }

  #lose(lost: LeaseLost): void {
    this.#term.lose(lost);
    this.#look();
    this.close();
  }
}

/**
 * The loss, if a failed heartbeat shows for certain that the token holds nothing now. This is
 * certain even if the outcome of an earlier send is unknown.
 */
function definiteLoss(error: unknown): LeaseLost | undefined {
  const seen = error instanceof OutcomeUnknown ? error.seen : error;
  return seen instanceof LeaseLost ? seen : undefined;
}

/**
 * Whether an action has thrown {@link Unsure}, alone or inside another error. An `instanceof` is not
 * enough: a program that both imports and requires this package has two copies of the class.
 */
function isUnsure(thrown: unknown): boolean {
  const found = new Set([thrown]);
  for (const error of found) {
    if (error instanceof Unsure || (error instanceof Error && error.name === "Unsure")) {
      return true;
    }
    const { cause, errors, suppressed } = Object(error) as Record<string, unknown>;
    [cause, errors, suppressed].flat().forEach((inner) => found.add(inner));
  }
  return false;
}
