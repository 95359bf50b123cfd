/**
 * Receipts with Prisma. The package is never imported.
 *
 *     const db = prismaAdapter(prisma);
 *     await lease.transaction(db, (tx) => tx.order.create({ data }));
 *
 * An array that you pass to `tx.$transaction` runs in a savepoint, and rolls back with the receipt.
 * Await it, and do not run it concurrently with the callback form.
 */

import { guardPrisma } from "./adapters/prisma-guard.js";
import {
  type AdapterOptions,
  type Dialect,
  type PoolInfo,
  type ReceiptAdapter,
  poolSize,
} from "./receipts/adapter.js";
import { Lifetime } from "./receipts/lifetime.js";
import { InvalidArgument } from "./value/errors.js";

/**
 * The part of Prisma's transaction client that Tenure uses to write receipts (the rows that record
 * committed transactions).
 */
export interface PrismaTransaction {
  $queryRawUnsafe(sql: string, ...values: unknown[]): PromiseLike<unknown>;
}

/**
 * The part of a `PrismaClient` that Tenure uses to write receipts (the rows that record committed
 * transactions).
 */
export interface PrismaClientLike<Tx> {
  $connect(): unknown;
  $transaction(fn: (tx: Tx) => Promise<unknown>, options?: never): PromiseLike<unknown>;
}

export interface PrismaAdapterOptions extends AdapterOptions {
  /** The SQL dialect of the database. The default is "postgresql". */
  readonly dialect?: Dialect | undefined;
  /**
   * Prisma's time limit for the whole transaction, in milliseconds. The default is the
   * `PrismaClient`'s setting, or else 5 s.
   */
  readonly timeout?: number;
  /**
   * Prisma's time limit for getting a connection, in milliseconds. The default is the
   * `PrismaClient`'s setting, or else 2 s.
   */
  readonly maxWait?: number;
}

const PG_POOL_SIZE = 10;
const CONFLICTS = { postgresql: "40001", mysql: "1213" };
const LEVELS = {
  "read committed": "ReadCommitted",
  "repeatable read": "RepeatableRead",
  serializable: "Serializable",
};

/** Where Prisma keeps the code of the database, with a driver adapter and with its own engine. */
interface PrismaError {
  readonly code?: string;
  readonly originalCode?: string;
  readonly meta?: { code?: string; driverAdapterError?: { cause?: PrismaError } };
}

/**
 * Creates an adapter that writes receipts (the rows that record committed transactions) through a
 * `PrismaClient`. Throws `InvalidArgument` for a transaction client.
 */
export function prismaAdapter<Tx extends PrismaTransaction>(
  prisma: PrismaClientLike<Tx>,
  { dialect = "postgresql", schema, ...limits }: PrismaAdapterOptions = {},
): ReceiptAdapter<Tx> {
  // A nested transaction is only a savepoint: its success says nothing of the commit.
  if (typeof (prisma as Partial<typeof prisma> | undefined)?.$connect !== "function") {
    throw new InvalidArgument("must be a PrismaClient, and not a transaction", "prisma");
  }
  return {
    dialect,
    schema,
    transaction: (fn) => prisma.$transaction(fn, limits as never),
    transactionAt: (isolation, fn) =>
      prisma.$transaction(fn, { ...limits, isolationLevel: LEVELS[isolation] } as never),
    query: (tx, sql, values) => tx.$queryRawUnsafe(sql, ...values),
    errorCode: (error) => {
      const { code, meta, originalCode } = Object(error) as PrismaError;
      const conflict = code === "P2034" ? CONFLICTS[dialect] : undefined;
      return (
        originalCode ?? meta?.driverAdapterError?.cause?.originalCode ?? meta?.code ?? conflict
      );
    },
    guardQueries: (tx, guard) => (guard instanceof Lifetime ? guardPrisma(tx, guard) : undefined),
    poolInfo: poolOf(prisma, limits.timeout),
  };
}

/** Prisma has no public way to read its configuration. */
interface Internals {
  readonly _engineConfig?: {
    readonly adapter?: { adapterName?: string; externalPool?: object; config?: { max?: unknown } };
    readonly transactionOptions?: { timeout?: number };
  };
}

function poolOf(prisma: object, timeout: number | undefined): PoolInfo {
  const { adapter, transactionOptions } = (prisma as Internals)._engineConfig ?? {};
  const config = adapter?.adapterName === "@prisma/adapter-pg" ? adapter.config : undefined;
  return {
    pool: adapter?.externalPool ?? adapter ?? prisma,
    size: config && (poolSize(config.max) ?? PG_POOL_SIZE),
    timeoutMs: timeout ?? transactionOptions?.timeout,
  };
}
