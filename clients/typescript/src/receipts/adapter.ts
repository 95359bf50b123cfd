/** What receipts need of a database library. The library owns the transaction. */

import { InvalidArgument } from "../value/errors.js";

export type Dialect = "postgresql" | "mysql";
export type Isolation = "read committed" | "repeatable read" | "serializable";

/**
 * Lets receipts (the rows that record committed transactions) use a database library. `Tx` is the
 * library's own transaction object. Test an adapter with `checkAdapter`.
 */
export interface ReceiptAdapter<Tx = unknown> {
  /** The SQL dialect of the database. Use "mysql" for MariaDB. */
  readonly dialect: Dialect;
  /**
   * The PostgreSQL schema or MySQL database that contains `tenure_receipts`. The default is the
   * connection's.
   */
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
   * Calls `fn` once, in a new transaction at the given isolation level. Commits if `fn` resolves,
   * and otherwise rolls back. This method is optional for both dialects. Without it, the client
   * sets the level with a statement on PostgreSQL, and cannot set it on MySQL.
   */
  transactionAt?(isolation: Isolation, fn: (tx: Tx) => Promise<void>): PromiseLike<unknown>;
  /**
   * Returns an error's SQLSTATE on PostgreSQL, or its error number on MySQL. The default reads
   * `code` or `errno` from the error or its causes. The outcome of a failed commit counts as
   * unknown unless its code shows a serialization failure, a deadlock or a constraint violation.
   */
  errorCode?(error: unknown): string | number | undefined;
  /**
   * Wraps `tx` so that every query goes through `guard`, which refuses queries after the
   * transaction's callback has ended. The callback gets the wrapper. If this method is absent or
   * returns undefined, the callback gets a proxy of `tx`. Its direct methods throw once the callback
   * has ended, except those whose names show that they send no query, such as `isCompleted`, `off`
   * and `escape`. Implement this if queries can bypass the methods of `tx`, or run concurrently on
   * MySQL.
   */
  guardQueries?(tx: Tx, guard: QueryGuard): Tx | undefined;
  /**
   * Calls `listener` with the text of each statement of `tx`, before it is sent. If the listener
   * throws, the statement must fail. Implement this if `tx` has query builders and the adapter has
   * no `guardQueries`. Otherwise each use of a builder counts as a write.
   */
  watchStatements?(tx: Tx, listener: (sql: string) => void): unknown;
  /**
   * Describes the connection pool. The middleware's default `transactionLimit` is the pool's size
   * minus one, and at least 1.
   */
  readonly poolInfo?: PoolInfo | undefined;
}

/**
 * Stops queries that are sent after a receipt transaction's callback has ended, because they would
 * commit without the receipt (the row that records the transaction).
 */
export interface QueryGuard {
  /**
   * Calls `send` to run one query, or rejects if the transaction's callback has ended. The commit
   * or rollback waits for the query. Without its text `sql`, the query counts as a write.
   */
  run<T>(send: () => PromiseLike<T>, sql?: string): Promise<T>;
  /** As `run`, for a query that you send yourself: throws if the transaction's callback has ended. */
  check(sql?: string): void;
  /** Rejects unless the transaction has at least this isolation level. */
  requireIsolation(level: string): Promise<void>;
  /**
   * Calls `run`, which must run a nested transaction (a savepoint) of the database library. If it
   * rejects, the `once` calls in it that joined the transaction (see their option `join`)
   * do not store their results.
   */
  nested<T>(run: () => T | PromiseLike<T>): Promise<T>;
}

export interface PoolInfo {
  /**
   * The connection pool's identity. Adapters with the same object share one limit on request
   * transactions.
   */
  readonly pool: object;
  /** The maximum number of connections, if it is known. */
  readonly size?: number | undefined;
  /**
   * The library's time limit for a transaction in milliseconds, after which it ends the transaction
   * and frees the connection. The request then stops counting toward the middleware's
   * `transactionLimit`.
   */
  readonly timeoutMs?: number | undefined;
}

/** Reads the size of a pool from its configuration, where it may be an environment variable's text. */
export function poolSize(configured: unknown): number | undefined {
  return Number(configured) >= 1 ? Number(configured) : undefined;
}

export interface AdapterOptions {
  /**
   * The PostgreSQL schema or MySQL database that contains `tenure_receipts`. The default is the
   * connection's.
   */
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
