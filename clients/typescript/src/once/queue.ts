/** Concurrent calls of `once` in one process that share one run. */

import { rethrowNoted } from "../call/busy.js";
import { within } from "../call/timers.js";
import type { Payload } from "../value/answers.js";
import { AlreadyInProgress, TenureError } from "../value/errors.js";

/**
 * If the wait of a call is over, the call still waits for this part of its timeout while another
 * call of this process acquires the record. The answer may be for both.
 */
const SHARE_PART = 10;
/** Fewest calls that end between two copies of the map of {@link Queues}. */
const RENEW_AFTER = 256;

/** How long a call may wait, as {@link Queue} needs it. */
export interface WaitLimits {
  readonly began: number;
  readonly waitMs: number;
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
}

/** For how much longer a call waits for another holder. */
export function waitLeftMs({ began, waitMs }: WaitLimits): number {
  return waitMs && Math.max(0, began + waitMs - performance.now());
}

/**
 * The concurrent calls of this process for one name. The first call runs the action, or learns that
 * it ran. The other calls wait for its result.
 */
export class Queue {
  /** The attempt of the call that leads. */
  readonly attempt: string;
  #isAcquired = false;
  #hasEnded = false;
  /** The stored payload, after a success. Waiting calls decode it, like every other duplicate. */
  #payload: Payload | null | undefined;
  /**
   * The error that the waiting calls share. One that comes after the acquire belongs to the holder
   * alone. After that, each of them tries for itself.
   */
  #error: TenureError | undefined;
  /** Resolves when something happens. Most calls have no follower, and need none. */
  #moved: Promise<void> | undefined;
  #move: (() => void) | undefined;

  constructor(attempt: string) {
    this.attempt = attempt;
  }

  /** The record is held. This wakes the calls that only wait for the acquire. */
  acquired(): void {
    this.#isAcquired = true;
    this.#wake();
  }

  /** The result is recorded. */
  share(payload: Payload | null): void {
    this.#payload = payload;
  }

  /** The queue ends with an error. */
  fail(error: unknown): void {
    if (error instanceof TenureError && !this.#isAcquired) {
      this.#error = error;
    }
  }

  /** The queue is over. */
  end(): void {
    this.#hasEnded = true;
    this.#wake();
  }

  /** Waits for the queue. Returns whether it has ended before the wait was over. */
  async follow(limits: WaitLimits): Promise<boolean> {
    while (!this.#hasEnded) {
      const extra = this.#isAcquired ? 0 : limits.timeoutMs / SHARE_PART;
      const left = limits.began + limits.waitMs + extra - performance.now();
      if (left <= 0) {
        return false;
      }
      this.#moved ??= new Promise((resolve) => (this.#move = resolve));
      await within(this.#moved, left, undefined, limits.signal);
    }
    return true;
  }

  /** The stored payload for a waiting call. Undefined if it must try for itself. */
  result(limits: WaitLimits): Payload | null | undefined {
    const isBusy = this.#error instanceof AlreadyInProgress && waitLeftMs(limits) > 0;
    if (this.#payload === undefined && this.#error !== undefined && !isBusy) {
      rethrowNoted(this.#error);
    }
    return this.#payload;
  }

  #wake(): void {
    this.#move?.();
    this.#moved = undefined;
  }
}

/** The queues of a client, by name. */
export class Queues {
  #all = new Map<string, Queue>();
  #ended = 0;

  get(name: string): Queue | undefined {
    return this.#all.get(name);
  }

  set(name: string, queue: Queue): void {
    this.#all.set(name, queue);
  }

  delete(name: string): void {
    this.#all.delete(name);
    // In V8, the discarded tables of an old map keep their entries until a full collection.
    if (++this.#ended > RENEW_AFTER + this.#all.size) {
      this.#all = new Map(this.#all);
      this.#ended = 0;
    }
  }
}
