/** A FIFO semaphore within this process. */

import { within } from "./timers.js";

interface Ticket {
  readonly limit: number;
  admit(): void;
}

export class Semaphore {
  readonly #waiting = new Set<Ticket>();
  readonly #admitted = new Set<Ticket>();

  /** How many callers wait or are admitted. */
  get size(): number {
    return this.#waiting.size + this.#admitted.size;
  }

  get isIdle(): boolean {
    return this.size === 0;
  }

  /**
   * Waits until fewer than `limit` callers are admitted. Returns the function that leaves, which may
   * be called twice, or undefined after `ms`. An abort throws its reason.
   */
  async enter(limit: number, ms: number, signal?: AbortSignal): Promise<(() => void) | undefined> {
    const { promise: admitted, resolve: admit }: PromiseWithResolvers<void> =
      Promise.withResolvers();
    const ticket: Ticket = { limit, admit };
    const leave = () => {
      this.#waiting.delete(ticket);
      this.#admitted.delete(ticket);
      this.#advance();
    };
    this.#waiting.add(ticket);
    this.#advance();
    let isAdmitted = this.#admitted.has(ticket);
    try {
      isAdmitted ||= await within(
        admitted.then(() => true),
        ms,
        false,
        signal,
      );
      return isAdmitted ? leave : undefined;
    } finally {
      if (!isAdmitted) {
        leave();
      }
    }
  }

  #advance(): void {
    for (const ticket of this.#waiting) {
      if (this.#admitted.size >= ticket.limit) {
        return;
      }
      this.#waiting.delete(ticket);
      this.#admitted.add(ticket);
      ticket.admit();
    }
  }
}
