/**
 * The commits of a handler: its outermost `withTransaction` calls that have written. A savepoint
 * follows each, so that a 4xx can keep them and still roll back later bare writes.
 */

import { within } from "../call/timers.js";
import type { Span } from "./span.js";

const KEPT = "tenure_kept";
/** A body that responds before it returns may wait for that response, so this wait has an end. */
const RETURN_MS = 1000;
const INSEPARABLE =
  "a 4xx cannot keep the handler's commits and undo its other work in the request's transaction: " +
  "make every write inside withTransaction";

type Send = (sql: string) => Promise<unknown>;

export class Commits {
  #hasAny = false;
  /** Whether a bare write came before a commit. No savepoint can undo only that write. */
  #isTangled = false;

  constructor(private readonly root: Span) {}

  /** Whether the transaction holds any write, committed or bare. */
  get hasWrites(): boolean {
    return this.#hasAny || this.root.hasWrites;
  }

  /** Releases the savepoint of a commit. */
  async add({ name }: Span, send: Send): Promise<void> {
    const { root } = this;
    // Releasing the previous savepoint also releases all later ones, which the handler may need.
    const replaces = this.#hasAny && !this.#isTangled && !root.hasOwnSavepoint && root.writes === 0;
    await send(`RELEASE SAVEPOINT ${replaces ? KEPT : name}`);
    this.#hasAny = true;
    if (!this.#isTangled) {
      await send(`SAVEPOINT ${KEPT}`);
      this.#isTangled = root.writes > 0;
    }
  }

  /**
   * Returns what to run before the commit so that only the handler's commits remain, or undefined
   * if there are none. With `autocommits`, each bare write counts as a commit.
   */
  async isolate(autocommits: boolean): Promise<((send: Send) => Promise<void>) | undefined> {
    const { root } = this;
    if (root.child?.isSession === true && root.child.hasWrites) {
      await within(root.lastSavepoint, RETURN_MS, undefined);
    }
    const keepsBare = autocommits && root.writes > 0;
    const isUnfinished = root.child?.isSession === true && root.child.hasWrites;
    if (!this.#hasAny && !keepsBare && !isUnfinished) {
      return undefined;
    }
    return async (send) => {
      if (keepsBare ? root.hasFailedQuery : this.#isTangled) {
        throw root.fail(INSEPARABLE);
      }
      if (!keepsBare) {
        await send(`ROLLBACK TO SAVEPOINT ${KEPT}`);
        for (const dependent of root.dependents.filter(({ isBare }) => isBare)) {
          dependent.undo();
        }
      }
    };
  }
}
