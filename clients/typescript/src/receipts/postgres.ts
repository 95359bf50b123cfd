/** The adapter for `pg`. The package is never imported, so its types are restated. */

import { InvalidArgument, ReceiptError } from "../value/errors.js";
import {
  type AdapterOptions,
  type Isolation,
  type QueryGuard,
  type ReceiptAdapter,
  poolSize,
} from "./adapter.js";
import { textOf } from "./sql/effects.js";

export interface QueryResult {
  readonly command: string;
  readonly rowCount: number | null;
  readonly rows: unknown[];
}

/**
 * The part of a `pg.Client` that Tenure uses to write receipts (the rows that record committed
 * transactions).
 */
export interface PgClient {
  query(text: string, values?: unknown[]): Promise<QueryResult>;
  on(event: "error", listener: (error: Error) => void): unknown;
  off(event: "error", listener: (error: Error) => void): unknown;
  getTransactionStatus?(): string | null;
}

/**
 * The part of a `pg.Pool` that Tenure uses to write receipts (the rows that record committed
 * transactions).
 */
export interface PgPool<C extends PgClient = PgClient> {
  readonly totalCount: number;
  connect(): Promise<C>;
  /**
   * Never called. This overload mirrors that of `pg`, so that TypeScript can infer the client type
   * `C`.
   */
  connect(callback: never): void;
}

/**
 * Creates an adapter that writes receipts (the rows that record committed transactions) through a
 * `pg.Pool`, or through a connected `pg` client that is not in a transaction. Such a client must
 * have `getTransactionStatus()`, which older versions of `pg` lack.
 */
export function pgAdapter<C extends PgClient = PgClient>(
  db: PgPool<C> | C,
  { schema }: AdapterOptions = {},
): ReceiptAdapter<C> {
  const transactionAt = (isolation: Isolation | undefined, fn: (tx: C) => Promise<void>) =>
    Session.use(db, async (session: Session<C>) => {
      await session.begin(isolation);
      await fn(session.client);
      await session.commit();
    });
  return {
    dialect: "postgresql",
    schema,
    transaction: (fn) => transactionAt(undefined, fn),
    transactionAt,
    query: async (tx, sql, values) => (await (busy.get(tx) ?? tx).query(sql, values)).rows,
    // A client that the program has passed remains the program's to use.
    guardQueries: (tx, guard) =>
      tx === db ? tx : busy.has(tx) ? guardClient(tx, guard) : undefined,
    poolInfo: {
      pool: db,
      size: isPool(db) ? poolSize((db as { options?: { max?: unknown } }).options?.max) : 1,
    },
  };
}

function guardClient<C extends PgClient>(client: C, guard: QueryGuard): C {
  const query = (...given: unknown[]): unknown => {
    const send = () => client.query(...(given as [string]));
    // A cursor or a stream is returned as it is.
    if ("submit" in (Object(given[0]) as object)) {
      guard.check(textOf(given[0]));
      return send();
    }
    const [sent, callback] = [guard.run(send, textOf(given[0])), given.at(-1)];
    return typeof callback === "function" ? void sent.catch(callback as () => void) : sent;
  };
  // If the body replaces `query`, that must not outlive it on the pooled client.
  const own = { query };
  return new Proxy(client, {
    get: (_, name): unknown => Reflect.get(name === "query" ? own : client, name),
    set: (_, name, value) => Reflect.set(name === "query" ? own : client, name, value),
  });
}

/** The clients that are in use. Two calls on one would share a transaction. */
const busy = new WeakMap<PgClient, Session<PgClient>>();

class Session<C extends PgClient> {
  #isInTransaction = false;
  /** Whether the connection must not go back into its pool. */
  #isBroken = false;
  /** Why the server has closed the connection. `pg` fails later queries without that reason. */
  #closedBy: Error | undefined;

  private constructor(readonly client: C) {}

  /** Runs `work` on a connection that is in no transaction, and rolls back what it leaves open. */
  static async use<C extends PgClient, T>(
    db: PgPool<C> | C,
    work: (session: Session<C>) => Promise<T>,
  ): Promise<T> {
    const client = isPool(db) ? await db.connect() : checkClient(db);
    const session = new Session(client);
    // Without a listener, the database's idle timeout would end the process.
    const onError = (error: Error) => (session.#closedBy ??= error);
    client.on("error", onError);
    busy.set(client, session);
    try {
      await session.#checkIdle();
      return await work(session);
    } finally {
      await session.rollback().catch(() => (session.#isBroken = true));
      busy.delete(client);
      // A closed connection may emit a second error.
      if (session.#closedBy === undefined && !session.#isInTransaction) {
        client.off("error", onError);
      }
      if (client !== db) {
        (client as C & { release(destroy: boolean): void }).release(session.#isBroken);
      }
    }
  }

  async query(text: string, values?: unknown[]): Promise<QueryResult> {
    if (this.#closedBy !== undefined) {
      throw this.#closedBy;
    }
    return this.client.query(text, values);
  }

  async begin(isolation: string | undefined): Promise<void> {
    this.#isInTransaction = true;
    await this.query(isolation === undefined ? "BEGIN" : `BEGIN ISOLATION LEVEL ${isolation}`);
  }

  async commit(): Promise<void> {
    const { command } = await this.query("COMMIT");
    this.#isInTransaction = false;
    if (command !== "COMMIT") {
      throw new ReceiptError("rolled back, because a query that the body did not await has failed");
    }
  }

  async rollback(): Promise<void> {
    if (this.#isInTransaction) {
      await this.query("ROLLBACK");
      this.#isInTransaction = false;
    }
  }

  async #checkIdle(): Promise<void> {
    // The status is out of date while queries are pending.
    if ("readyForQuery" in this.client && this.client.readyForQuery === false) {
      await this.query(";");
    }
    if ((this.client.getTransactionStatus?.() ?? "I") !== "I") {
      this.#isBroken = true;
      throw new InvalidArgument("the connection is already in a transaction", "db");
    }
  }
}

function isPool<C extends PgClient>(db: PgPool<C> | C): db is PgPool<C> {
  return "totalCount" in (Object(db) as object);
}

function checkClient<C extends PgClient>(db: C): C {
  if (typeof (db as C | undefined)?.getTransactionStatus?.() !== "string") {
    const detail =
      "must be an adapter, a pg.Pool, or a connected pg.Client that has getTransactionStatus()";
    throw new InvalidArgument(detail, "db");
  }
  if (busy.has(db)) {
    throw new InvalidArgument("the connection is already in a transaction: pass a pool", "db");
  }
  return db;
}
