/** A held lock. It lasts until the transactions that its blocks have written to have ended. */

import { type Cause, causeOf } from "../lease/ending.js";
import type { Lease } from "../lease/hold.js";
import { isGenerator } from "../once/run.js";
import { Block } from "../receipts/block.js";
import type { Joinable } from "../receipts/request.js";

/** A call that waits for a lock inside a transaction. */
interface Waiter {
  readonly around: readonly Joinable[];
  wake(): void;
}

/** The locks of one name whose blocks have finished, and the calls that may enter them again. */
export class Finished {
  readonly locks = new Set<Tenancy>();
  readonly waiters = new Set<Waiter>();

  find(around: readonly Joinable[]): Tenancy | undefined {
    return [...this.locks].find((lock) => lock.admits(around));
  }

  wakeOne(): void {
    [...this.waiters].find(({ around }) => this.find(around) !== undefined)?.wake();
  }
}

/** The finished locks of a client, by name. */
export class FinishedLocks {
  readonly #byName = new Map<string, Finished>();

  /** Reads or changes the entry of a name, which exists only while it has content. */
  use<T>(name: string, work: (finished: Finished) => T): T {
    const finished = this.#byName.get(name) ?? new Finished();
    const value = work(finished);
    if (finished.locks.size + finished.waiters.size === 0) {
      this.#byName.delete(name);
    } else {
      this.#byName.set(name, finished);
    }
    return value;
  }
}

export class Tenancy {
  readonly #transactions = new Set<Joinable>();
  /** The transactions whose snapshot is older than the lock. */
  #stale: Joinable[] | undefined;
  #isInBlock = true;
  #cause: Cause = "left";

  constructor(
    readonly lease: Lease,
    private readonly name: string,
    private readonly finished: FinishedLocks,
  ) {}

  /** Whether the lock waits for the end of a transaction. */
  get isJoined(): boolean {
    return this.#open.length > 0;
  }

  get #open(): Joinable[] {
    return [...this.#transactions].filter(({ isOpen }) => isOpen);
  }

  /** Only code that sees the earlier blocks' writes may enter again. */
  admits(around: readonly Joinable[]): boolean {
    return this.isJoined && this.#open.every((transaction) => around.includes(transaction));
  }

  reenter(): this {
    this.#isInBlock = true;
    this.finished.use(this.name, ({ locks }) => locks.delete(this));
    return this;
  }

  /** Runs a block. {@link leave} must follow. */
  async perform<T>(
    around: readonly Joinable[],
    block: () => Promise<T>,
    signal: AbortSignal | undefined,
  ): Promise<T> {
    const { lease } = this;
    const isFirst = this.#transactions.size === 0;
    let hasBegun = !isFirst;
    try {
      signal?.throwIfAborted();
      lease.check();
      if (isFirst) {
        lease.begin();
      }
      hasBegun = true;
      const value = await lease.enter(() => this.#watch(around, block));
      if (isGenerator(value)) {
        hasBegun = !isFirst;
        throw new TypeError("a generator function does not run when it is called");
      }
      return value;
    } catch (error) {
      this.#cause = hasBegun ? causeOf(error, signal) : "not_begun";
      if (this.#cause === "unsure") {
        lease.keep();
      }
      throw error;
    }
  }

  /** Joins the transactions that a block writes to. */
  async #watch<T>(around: readonly Joinable[], work: () => Promise<T>): Promise<T> {
    if (around.length === 0) {
      return work();
    }
    if (this.#stale === undefined) {
      const areStale = await Promise.all(around.map(({ lifetime }) => lifetime.hasFixedSnapshot()));
      this.#stale = around.filter((_, place) => areStale[place]);
    }
    const block = new Block(around, this.#stale);
    try {
      return await block.run(work);
    } finally {
      for (const join of block.join()) {
        const { transaction } = join;
        transaction.lifetime.beforeCommit.push(() => {
          if (!join.isUndone) {
            this.lease.check();
          }
        });
        if (!this.#transactions.has(transaction)) {
          this.#transactions.add(transaction);
          transaction.lifetime.hasLocks = true;
          transaction.releases.push(() => this.#endIfDue());
        }
      }
    }
  }

  /** Ends a block, and with it the lock, unless that waits for a transaction. */
  async leave(): Promise<void> {
    this.#isInBlock = false;
    if (this.isJoined) {
      this.finished.use(this.name, (finished) => {
        finished.locks.add(this);
        finished.wakeOne();
      });
    }
    await this.#endIfDue();
  }

  async #endIfDue(): Promise<void> {
    if (!this.#isInBlock && !this.isJoined) {
      this.finished.use(this.name, ({ locks }) => locks.delete(this));
      await this.lease.endAfter(this.#cause);
    }
  }
}
