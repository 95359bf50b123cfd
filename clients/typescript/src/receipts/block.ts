/** What the block of a lock, or the action of a `once`, does in the transactions around it. */

import { Context } from "../call/context.js";
import { StaleSnapshot } from "../value/errors.js";
import type { Watcher } from "./lifetime.js";
import { type Join, Joinable } from "./request.js";
import { mayWrite } from "./sql/effects.js";

const running = new Context<readonly Block[]>();

export class Block {
  /** The transactions that it has written to, and whether any such write was bare. */
  readonly #written = new Map<Joinable, boolean>();

  constructor(
    private readonly around: readonly Joinable[],
    /** The transactions whose snapshot is older than the block's lock. */
    private readonly stale: readonly Joinable[] = [],
  ) {}

  async run<T>(work: () => T | Promise<T>): Promise<T> {
    const stops = this.around.map((transaction) => {
      const watcher = this.#watcherOf(transaction);
      transaction.lifetime.watchers.add(watcher);
      return () => transaction.lifetime.watchers.delete(watcher);
    });
    try {
      // A query builder that is returned must be sent inside the context.
      return await running.run([this, ...(running.current ?? [])], async () => await work());
    } finally {
      stops.forEach((stop) => stop());
    }
  }

  /** Joins the transactions that the block has written to, and also those in `forced`. */
  join(forced: readonly Joinable[] = []): Join[] {
    return [...new Set([...this.#written.keys(), ...forced])].map((transaction) =>
      transaction.join({ isBare: this.#written.get(transaction) ?? true }),
    );
  }

  #watcherOf(transaction: Joinable): Watcher {
    let hasReadStale = false;
    return (effect, span) => {
      // A callback may have lost its async context. Its statement can then be that of any block.
      if (running.current?.includes(this) !== true && Joinable.around.includes(transaction)) {
        return;
      }
      if (mayWrite(effect)) {
        if (hasReadStale) {
          throw new StaleSnapshot();
        }
        this.#written.set(transaction, this.#written.get(transaction) === true || span.isBare);
      }
      hasReadStale ||= (effect === "read" || effect === "call") && this.stale.includes(transaction);
    };
  }
}
