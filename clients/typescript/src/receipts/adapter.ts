/** What receipts need of a database library. The library owns the transaction. */

import { InvalidArgument } from "../errors.js";

export type Dialect = "postgresql" | "mysql";
export type Isolation = "read committed" | "repeatable read" | "serializable";

/**
 * Lets receipts use a database library. `Tx` is the library's own transaction object. Test an
 * adapter with `checkAdapter`.
 */
export interface ReceiptAdapter<Tx = unknown> {
  /** MariaDB is "mysql". */
  readonly dialect: Dialect;
  /** The schema of the table `tenure_receipts`, or its database on MySQL. By default the connection's. */
  readonly schema?: string | undefined;
  /**
   * Calls `fn` once, in a new transaction on a connection of its own. Commits if `fn` resolves, and
   * otherwise rolls back. Rejects if the commit fails.
   */
  transaction(fn: (tx: Tx) => Promise<void>): PromiseLike<unknown>;
  /**
   * Runs one statement, and returns its rows as objects. The placeholders in `sql` are `$1`, `$2`, …
   * for PostgreSQL, and `?` for MySQL. Each occurs once, in order. `parts` is the text around them,
   * for a tagged template.
   */
  query(tx: Tx, sql: string, values: (string | null)[], parts: string[]): PromiseLike<unknown>;
  /**
   * Calls `fn` in a new transaction at an isolation level, by the rules of `transaction`. Without this
   * method, the level is set by a statement on PostgreSQL, and cannot be chosen on MySQL.
   */
  transactionAt?(isolation: Isolation, fn: (tx: Tx) => Promise<void>): PromiseLike<unknown>;
  /**
   * The SQLSTATE of an error on PostgreSQL, or its number on MySQL. By default that is `code` or
   * `errno`, of the error or of a cause. A commit whose error has none counts as unknown.
   */
  errorCode?(error: unknown): string | number | undefined;
  /**
   * Returns the object that the body gets in place of `tx`, which sends each query through `guard`.
   * By default that is a proxy, whose methods throw once the body has ended, except those that by
   * their names send no query, such as `isCompleted`, `off` and `escape`.
   */
  guardQueries?(tx: Tx, guard: QueryGuard): Tx | undefined;
  /** Lets whole-request receipts keep one connection of the pool free. */
  readonly poolInfo?: PoolInfo | undefined;
}

/** Confines queries to the body of a receipt. */
export interface QueryGuard {
  /** Sends one query, or rejects if the body has ended. The commit or rollback waits for it. */
  run<T>(send: () => PromiseLike<T>): Promise<T>;
  /** Throws if the body has ended. */
  check(): void;
  /** Reports that the transaction has a lower level: by rejecting, or in the log if none was chosen. */
  requireIsolation(level: string): Promise<void>;
  /** Runs a savepoint of the library. If it rejects, the calls that joined in it are not completed. */
  nested<T>(run: () => T | PromiseLike<T>): Promise<T>;
}

export interface PoolInfo {
  /** Adapters with the same object share one queue of requests. */
  readonly pool: object;
  /** The maximum number of connections, if it is known. */
  readonly size?: number | undefined;
  /** After this long, the library ends a transaction and returns its connection. */
  readonly timeoutMs?: number | undefined;
}

/** Reads the size of a pool from its configuration, where it may be an environment variable's text. */
export function poolSize(configured: unknown): number | undefined {
  return Number(configured) >= 1 ? Number(configured) : undefined;
}

export interface AdapterOptions {
  /** The schema of the table `tenure_receipts`, or its database on MySQL. By default the connection's. */
  readonly schema?: string | undefined;
}

const ISOLATIONS: unknown[] = [undefined, "read committed", "repeatable read", "serializable"];

export function checkIsolation(isolation: unknown, adapter: ReceiptAdapter): void {
  if (!ISOLATIONS.includes(isolation)) {
    const detail = 'must be "read committed", "repeatable read" or "serializable"';
    throw new InvalidArgument(detail, "isolation");
  }
  if (isolation !== undefined && adapter.dialect === "mysql" && !("transactionAt" in adapter)) {
    throw new InvalidArgument("on MySQL, it needs an adapter with transactionAt", "isolation");
  }
}
