/**
 * Receipts with TypeORM, also in NestJS. No package is imported.
 *
 *     const db = typeormAdapter(dataSource);
 *     await lease.transaction(db, (manager) => manager.save(order));
 */

import { guardTypeorm } from "./adapters/typeorm-guard.js";
import { watchStrayWrites } from "./adapters/typeorm-strays.js";
import { Context } from "./call/context.js";
import {
  type AdapterOptions,
  type Dialect,
  type Isolation,
  type ReceiptAdapter,
  poolSize,
} from "./receipts/adapter.js";
import { joinOrBegin, requestsTransaction } from "./receipts/ambient.js";
import type { Database } from "./receipts/database.js";
import { Lifetime } from "./receipts/lifetime.js";
import { InvalidArgument } from "./value/errors.js";

/**
 * The part of TypeORM's `EntityManager` that Tenure uses to write receipts (the rows that record
 * committed transactions).
 */
export interface TypeormManager {
  query(sql: string, values?: never): Promise<unknown>;
}

/**
 * The part of TypeORM's `DataSource` that Tenure uses to write receipts (the rows that record
 * committed transactions).
 */
export interface TypeormDataSource<Manager> {
  readonly manager: Manager;
  readonly options: { readonly type: string; readonly poolSize?: number; readonly extra?: unknown };
}

/**
 * The options of `@Transactional()` with {@link TypeormClsAdapter}. In a request's transaction,
 * `isolationLevel` cannot change the level: set the middleware's option `isolation` instead. A
 * higher level throws `ReceiptError`.
 */
export interface TypeormTransactionOptions {
  readonly isolationLevel?: "READ COMMITTED" | "REPEATABLE READ" | "SERIALIZABLE";
}

type Wrap<Manager, More extends unknown[] = []> = (
  options: TypeormTransactionOptions,
  run: () => Promise<unknown>,
  setTx: (tx?: Manager) => void,
  ...more: More
) => Promise<unknown>;

interface Transactor<Manager> {
  transaction<T>(isolation: string | undefined, fn: (tx: Manager) => Promise<T>): Promise<T>;
  transaction<T>(fn: (tx: Manager) => Promise<T>): Promise<T>;
}

const DIALECTS: Record<string, Dialect | undefined> = {
  postgres: "postgresql",
  mysql: "mysql",
  mariadb: "mysql",
};
/** The default of both pg and mysql2. */
const POOL_SIZE = 10;

/**
 * Creates an adapter that writes receipts (the rows that record committed transactions) through a
 * TypeORM `DataSource` of the type `postgres`, `mysql` or `mariadb`.
 */
export function typeormAdapter<Manager extends TypeormManager>(
  dataSource: TypeormDataSource<Manager>,
  { schema }: AdapterOptions = {},
): ReceiptAdapter<Manager> {
  const { options } = Object(dataSource) as Partial<typeof dataSource>;
  const dialect = DIALECTS[options?.type ?? ""];
  if (options === undefined || dialect === undefined) {
    throw new InvalidArgument("must be a DataSource on postgres, mysql or mariadb", "dataSource");
  }
  const { connectionLimit, max } = Object(options.extra) as Record<string, unknown>;
  const root = () => dataSource.manager as Manager & Transactor<Manager>;
  const own = (fn: (tx: Manager) => Promise<void>) => (tx: Manager) => {
    watchStrayWrites(dataSource, dialect, tx);
    return fn(tx);
  };
  return {
    dialect,
    schema,
    transaction: (fn) => root().transaction(own(fn)),
    transactionAt: (isolation, fn) => root().transaction(isolation.toUpperCase(), own(fn)),
    query: (tx, sql, values) => tx.query(sql, values as never),
    guardQueries: (tx, guard) =>
      guard instanceof Lifetime ? guardTypeorm(dataSource, tx, guard) : undefined,
    poolInfo: {
      pool: dataSource,
      size: poolSize(max ?? connectionLimit ?? options.poolSize) ?? POOL_SIZE,
    },
  };
}

/**
 * The adapter for `ClsPluginTransactional` of `nestjs-cls`, in place of
 * `TransactionalAdapterTypeOrm`. In a deduplicated request whose middleware has the option
 * `receipt` on the same `DataSource`, `txHost.tx` is the request's transaction, and the outermost
 * `@Transactional()` is a savepoint in it. Inside that savepoint, the propagation `RequiresNew`
 * leaves the request's transaction, so its writes commit even if the request fails. Any other write
 * beside the request's transaction is refused. Outside such a request, `@Transactional()` uses an ordinary transaction.
 *
 * Inside `@Transactional()`, `commitTransaction()` and `rollbackTransaction()` of
 * `txHost.tx.queryRunner` act on a savepoint.
 */
export class TypeormClsAdapter<Manager extends TypeormManager> {
  readonly connectionToken: unknown;
  readonly defaultTxOptions: TypeormTransactionOptions;

  constructor(options: {
    /** The injection token of the `DataSource`: that class, or `getDataSourceToken(name)`. */
    readonly dataSourceToken: unknown;
    readonly defaultTxOptions?: TypeormTransactionOptions;
  }) {
    this.connectionToken = options.dataSourceToken;
    this.defaultTxOptions = options.defaultTxOptions ?? {};
  }

  readonly optionsFactory = (
    dataSource: TypeormDataSource<Manager>,
  ): {
    wrapWithTransaction: Wrap<Manager>;
    wrapWithNestedTransaction: Wrap<Manager, [tx: Manager]>;
    getFallbackInstance: () => Manager;
  } => {
    // Inside a transaction, nestjs-cls calls the adapter only for RequiresNew and NotSupported.
    const inside = new Context<boolean>();
    const fits = ({ adapter }: Database) =>
      inside.current !== true && adapter.poolInfo?.pool === dataSource;
    const begin: Wrap<Manager, [tx: Manager]> = ({ isolationLevel }, run, setTx, outer) => {
      const body = (tx: Manager) => (setTx(tx), inside.run(true, run));
      const transactor = outer as Manager & Transactor<Manager>;
      return isolationLevel
        ? transactor.transaction(isolationLevel, body)
        : transactor.transaction(body);
    };
    // An application's tests may use another database, such as SQLite.
    const db = DIALECTS[dataSource.options.type] && typeormAdapter(dataSource);
    return {
      wrapWithTransaction: (options, run, setTx) => {
        const isolation = options.isolationLevel?.toLowerCase() as Isolation | undefined;
        const body = (tx: Manager) => (setTx(tx), inside.run(true, run));
        return db
          ? joinOrBegin(db, fits, body, { isolation })
          : begin(options, run, setTx, dataSource.manager);
      },
      wrapWithNestedTransaction: begin,
      getFallbackInstance: () =>
        (requestsTransaction(fits)?.handle as Manager | undefined) ?? dataSource.manager,
    };
  };
}
