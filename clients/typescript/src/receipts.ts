/** Receipts without a lease, adapters, and the upkeep of the table `tenure_receipts`. */

import type { ReceiptAdapter } from "./receipts/adapter.js";
import type { Db } from "./receipts/database.js";
import type { PgClient, PgPool } from "./receipts/postgres.js";
import { Steps } from "./receipts/steps.js";
import { type TransactionOptions, transact } from "./receipts/transaction.js";
import { type Codec, json } from "./value/codec.js";
import { type Key, keyText } from "./value/commands.js";
import { InvalidArgument } from "./value/errors.js";
import type { Returned } from "./value/json-form.js";
import { refusePlaceholder } from "./value/placeholders.js";

export type {
  AdapterOptions,
  Dialect,
  Isolation,
  PoolInfo,
  QueryGuard,
  ReceiptAdapter,
} from "./receipts/adapter.js";
export { type WithTransactionOptions, withTransaction } from "./receipts/ambient.js";
export { pgAdapter } from "./receipts/postgres.js";
export { type SweepOptions, schema, sweep } from "./receipts/table.js";

export interface ReceiptOptions extends TransactionOptions {
  /**
   * A hash of the request: see `portableFingerprint`. The call throws `FingerprintMismatch` if the
   * key's receipt has a different hash.
   */
  readonly fingerprint?: string | undefined;
}

/**
 * Runs `body` in a database transaction, and commits its result in that transaction as a receipt
 * row. It needs no cluster. If the scope and key already have a receipt for this `step`, even one
 * from `lease.transaction`, returns its result without running `body`. The default codec is `json`.
 */
export function transaction<T, Tx, Own extends Codec | undefined = undefined>(
  db: ReceiptAdapter<Tx>,
  scope: string,
  key: Key,
  body: (tx: Tx) => T | Promise<T>,
  options?: ReceiptOptions & { readonly codec?: Own },
): Promise<Returned<T, Own>>;
export function transaction<
  T,
  C extends PgClient = PgClient,
  Own extends Codec | undefined = undefined,
>(
  db: PgPool<C> | C,
  scope: string,
  key: Key,
  body: (tx: C) => T | Promise<T>,
  options?: ReceiptOptions & { readonly codec?: Own },
): Promise<Returned<T, Own>>;
/**
 * Runs `body` in a savepoint of `tx`, the request's transaction from `transactionOf`, and writes
 * its result there as a receipt. If the scope and key already have a receipt for this `step`,
 * returns its result without running `body`. The writes commit when the request commits.
 */
export function transaction<T, Tx extends object, Own extends Codec | undefined = undefined>(
  tx: Tx,
  scope: string,
  key: Key,
  body: (tx: Tx) => T | Promise<T>,
  options?: ReceiptOptions & { readonly codec?: Own },
): Promise<Returned<T, Own>>;
export async function transaction<T, Tx>(
  db: Db<Tx>,
  scope: string,
  key: Key,
  body: (tx: Tx) => T | Promise<T>,
  options: ReceiptOptions = {},
): Promise<T> {
  const { fingerprint } = options;
  checkName(scope, "scope", /^[^:]{1,128}$/u, "1 to 128 characters, and no ':'");
  checkName(keyText(key), "key", /^.{1,255}$/su, "1 to 255 characters");
  if (fingerprint !== undefined) {
    checkName(fingerprint, "fingerprint", /^[\da-f]{16,128}$/i, "16 to 128 hex digits");
  }
  const owner = { scope, key: refusePlaceholder(keyText(key)), fingerprint, codec: json };
  return transact(owner, new Steps(), db, body, options);
}

/** Applies the cluster's rules. MySQL would truncate a long key, and so merge it with another. */
function checkName(text: unknown, field: string, form: RegExp, rule: string): void {
  if (typeof text !== "string" || !form.test(text)) {
    throw new InvalidArgument(`must have ${rule}`, field);
  }
  if (/^\p{White_Space}+$|[\p{Cc}\p{Cs}]/u.test(text)) {
    throw new InvalidArgument(
      "must be valid Unicode, not blank, and without control characters",
      field,
    );
  }
}
