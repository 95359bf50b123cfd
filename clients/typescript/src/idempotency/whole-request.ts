/** The receipt of a whole request: the handler runs in the transaction, and its response is the result. */

import type { Lease } from "../lease/hold.js";
import type { Database } from "../receipts/database.js";
import type { Lifetime } from "../receipts/lifetime.js";
import { enterPool } from "../receipts/pool.js";
import { type Conclusion, Receipt, type ReceiptTerms } from "../receipts/protocol.js";
import { Joinable } from "../receipts/request.js";
import type { Payload } from "../value/answers.js";
import { ReceiptError } from "../value/errors.js";
import type { Identity } from "./identity.js";
import type { Settings } from "./options.js";

/** `lease.transaction` refuses control characters, so no handler can use this step. */
export const REQUEST_STEP = "\x1frequest";

type Outcome = Awaited<ReturnType<Receipt<unknown>["write"]>>;

export class RequestReceipt {
  /** Undefined until the receipt is claimed. */
  transaction: Joinable | undefined;
  readonly #terms: ReceiptTerms;
  /** Ends the body of the open transaction. Without a payload, it rolls back. */
  #finish: ((conclusion?: Conclusion) => void) | undefined;
  #outcome: Promise<Outcome> = Promise.resolve("written");
  #leavePool: (() => void) | undefined;

  constructor(
    private readonly database: Database,
    private readonly lease: Lease,
    private readonly settings: Settings<never>,
    { accepts }: Identity,
  ) {
    const { fingerprint, key, scope } = lease;
    const { isolation } = settings;
    this.#terms = { scope, key, step: REQUEST_STEP, fingerprint, accepts, isolation };
  }

  /** Claims the receipt and leaves the transaction open, or returns the receipt that exists. */
  async open(gone: AbortSignal): Promise<"open" | Outcome> {
    const { adapter } = this.database;
    this.#leavePool = await enterPool(adapter.poolInfo ?? { pool: adapter }, this.settings, gone);
    return new Promise((opened, failed) => {
      const body = (tx: unknown, lifetime: Lifetime) =>
        new Promise<Conclusion>((resolve, reject) => {
          const committed = this.#outcome.then(
            () => true,
            () => false,
          );
          lifetime.trackCommits();
          this.transaction = new Joinable(lifetime, tx, committed, "request", this.lease);
          this.#finish = (payload) => {
            this.#finish = undefined;
            if (payload === undefined) {
              reject(new ReceiptError("the request is rolled back"));
            } else {
              resolve(payload);
            }
          };
          opened("open");
        });
      this.#outcome = new Receipt(this.database, this.#terms).write(body);
      this.#outcome.then(opened, failed);
    });
  }

  /** Commits a success together with the handler's work. */
  async commit(payload: Payload): Promise<Outcome> {
    this.#finish?.(payload);
    return this.#outcome;
  }

  /** Commits a 4xx together with the handler's own commits. */
  async commitRejection(payload: Payload): Promise<Outcome> {
    const hasCommits = await this.transaction?.keepOnlyCommits();
    return hasCommits === true ? this.commit(payload) : this.commitAlone(payload);
  }

  /** Commits the handler's own commits, and leaves no receipt. */
  async commitUnstored(): Promise<void> {
    if ((await this.transaction?.keepOnlyCommits()) === true) {
      this.#finish?.("no receipt");
      await this.#outcome;
    }
  }

  /** Commits an error response without the handler's work. Another holder may get in between. */
  async commitAlone(payload: Payload): Promise<Outcome> {
    await this.#rollback();
    return new Receipt(this.database, this.#terms).write(async () => payload);
  }

  /** Rolls back unless it has committed, and lets the next request have the connection. */
  async close(): Promise<void> {
    await this.#rollback();
    this.#leavePool?.();
  }

  async #rollback(): Promise<void> {
    this.#finish?.();
    await this.#outcome.catch(() => undefined);
  }
}
