/**
 * Receipts with Drizzle, on a pool of `pg` or `mysql2`, or on `postgres`.
 *
 *     const db = drizzleAdapter(drizzle(pool));
 *     await lease.transaction(db, (tx) => tx.insert(orders).values(order).returning());
 */

import { sql } from "drizzle-orm";

import { guardDrizzle } from "./adapters/drizzle-guard.js";
import { type AdapterOptions, type ReceiptAdapter, poolSize } from "./receipts/adapter.js";
import { InvalidArgument } from "./value/errors.js";

/**
 * The part of Drizzle's transaction that Tenure uses to write receipts (the rows that record
 * committed transactions).
 */
export interface DrizzleTransaction {
  execute(query: never): PromiseLike<unknown>;
}

/**
 * The part of Drizzle's database that Tenure uses to write receipts (the rows that record committed
 * transactions).
 */
export interface DrizzleDatabase<Tx> {
  transaction(fn: (tx: Tx) => Promise<unknown>, config?: never): PromiseLike<unknown>;
}

interface Emitter {
  on(event: string, listener: (client: Emitter) => void): unknown;
  off(event: string, listener: (client: Emitter) => void): unknown;
}

/** The pools of pg and postgres have `options`. A promise pool of mysql2 wraps one with `config`. */
interface Pool extends Emitter {
  readonly options?: { max?: unknown };
  readonly config?: { connectionLimit?: unknown };
  readonly pool?: Pool;
}

const ignore = () => undefined;

/** Without a listener, a connection that the database closes would end the process. Its queries fail. */
function listenForErrors(client: Emitter): void {
  client.off("error", ignore);
  client.on("error", ignore);
}

/** Drizzle's message lists the parameters, which would put the key and the result into logs. */
function throwWithoutParams(error: unknown): never {
  if (error instanceof Error && "params" in error) {
    const message = `Failed query of a receipt: ${String(error.cause)}`;
    const stack = error.stack?.replace(error.message, () => message);
    Object.assign(error, { message, params: [], stack });
  }
  throw error;
}

/**
 * Creates an adapter that writes receipts (the rows that record committed transactions) through a
 * Drizzle database on a pool of `pg`, `mysql2` or `postgres`. Throws `InvalidArgument` for a
 * transaction or a single connection.
 */
export function drizzleAdapter<Tx extends DrizzleTransaction>(
  db: DrizzleDatabase<Tx>,
  { schema }: AdapterOptions = {},
): ReceiptAdapter<Tx> {
  // A nested transaction is only a savepoint, and calls on one connection would share a transaction.
  const { $client } = Object(db) as { $client: Pool };
  const has = (member: string) => member in (Object($client) as object);
  const [isPg, isMySql, isPostgresJs] = [has("totalCount"), has("getConnection"), has("reserve")];
  if (!isPg && !isMySql && !isPostgresJs) {
    const detail =
      "must be a Drizzle database on a pool of pg, mysql2 or postgres, not a transaction";
    throw new InvalidArgument(detail, "db");
  }
  if (isPg) {
    $client.off("acquire", listenForErrors);
    $client.on("acquire", listenForErrors);
  }
  const pool = $client.pool ?? $client;
  return {
    dialect: isMySql ? "mysql" : "postgresql",
    schema,
    guardQueries: guardDrizzle,
    poolInfo: { pool, size: poolSize(pool.options?.max ?? pool.config?.connectionLimit) },
    transaction: (fn) => db.transaction(fn),
    transactionAt: (isolationLevel, fn) => db.transaction(fn, { isolationLevel } as never),
    query: async (tx, _, values, parts) => {
      const result = await tx
        .execute(sql(Object.assign(parts, { raw: parts }), ...values) as never)
        .then(undefined, throwWithoutParams);
      if (isPg) {
        return (result as { rows: unknown }).rows;
      }
      return isMySql ? (result as unknown[])[0] : [...(result as unknown[])];
    },
  };
}
