/** What a client still has to tell the cluster after the calls have returned. */

import { beforeExit } from "./platform.js";
import { within } from "./timers.js";

/** Work on one record. */
export interface Recording {
  readonly done: Promise<unknown>;
  /** Skips a delay that only serves the caller: it will not come back. */
  readonly hurry?: () => void;
  /** Gives up. */
  readonly stop?: () => void;
  /** Whether it is a release or an abandon. */
  readonly vacates?: boolean;
}

export class Recordings {
  readonly #running = new Map<Recording, number | undefined>();
  /** The completes that are on their way. Each action has one, so they are only counted. */
  #sending = 0;
  readonly #onSent: (() => void)[] = [];

  /** Makes {@link finish} wait for a complete, until {@link sent} is called. */
  sending(): void {
    this.#sending += 1;
  }

  sent(): void {
    this.#sending -= 1;
    while (this.#sending === 0 && this.#onSent.length > 0) {
      this.#onSent.pop()?.();
    }
  }

  /** Makes {@link finish} wait for a recording. `token` is that of its lease. */
  add(recording: Recording, token?: number): void {
    this.#running.set(recording, token);
    const unwatch = recording.hurry && beforeExit(recording.hurry);
    const remove = () => {
      this.#running.delete(recording);
      unwatch?.();
    };
    recording.done.then(remove, remove);
  }

  /** The program itself has ended the lease of this token. */
  supersede(token: number): void {
    for (const [recording, own] of this.#running) {
      if (own === token) {
        recording.stop?.();
      }
    }
  }

  /** An attempt holds this token again. The ending of its earlier lease must not end the new one. */
  resume(token: number): void {
    for (const [recording, own] of this.#running) {
      if (own === token && recording.vacates === true) {
        recording.stop?.();
      }
    }
  }

  /** Waits for all recordings, and gives up the rest after `timeoutMs`. Returns how many that were. */
  async finish(timeoutMs: number): Promise<number> {
    const end = performance.now() + timeoutMs;
    while (this.#running.size + this.#sending > 0 && performance.now() < end) {
      const all = [...this.#running.keys()].map((recording) => {
        recording.hurry?.();
        return recording.done;
      });
      if (this.#sending > 0) {
        all.push(new Promise<void>((resolve) => this.#onSent.push(resolve)));
      }
      await within<unknown>(Promise.allSettled(all), end - performance.now(), undefined);
    }
    this.#running.forEach((_, recording) => recording.stop?.());
    return this.#running.size + this.#sending;
  }
}
