/** The request's transaction, or an ordinary one: for code that runs with and without a key. */

import { Context } from "../call/context.js";
import { InvalidArgument } from "../value/errors.js";
import { type Isolation, type ReceiptAdapter, checkIsolation } from "./adapter.js";
import { Database, type Db } from "./database.js";
import { Lifetime } from "./lifetime.js";
import type { PgClient, PgPool } from "./postgres.js";
import { Joinable } from "./request.js";

export interface WithTransactionOptions {
  /**
   * The isolation level of the transaction. The default is the connection's level. A nested call
   * runs at the level of the outer transaction, and throws `ReceiptError` if that is lower. For a
   * request's transaction, set the middleware's option `isolation`.
   */
  readonly isolation?: Isolation | undefined;
}

/**
 * Runs `body` in the request's transaction if `db` is the same object as the middleware's option
 * `receipt`, and the request is deduplicated. Otherwise `body` gets an ordinary transaction, which
 * commits before this resolves. Either way, an error rolls back what `body` wrote, and a nested
 * call with the same `db` becomes a savepoint.
 *
 * While such a handler runs, a write through another adapter on the same pool is refused.
 *
 * After the request's transaction has committed, a later call gets an ordinary transaction. After a
 * rollback the call fails, because the request may run again.
 */
export function withTransaction<T, Tx>(
  db: ReceiptAdapter<Tx>,
  body: (tx: Tx) => T | Promise<T>,
  options?: WithTransactionOptions,
): Promise<T>;
export function withTransaction<T, C extends PgClient = PgClient>(
  db: PgPool<C>,
  body: (tx: C) => T | Promise<T>,
  options?: WithTransactionOptions,
): Promise<T>;
export function withTransaction<T>(
  db: Db,
  body: (tx: never) => T | Promise<T>,
  options: WithTransactionOptions = {},
): Promise<T> {
  return joinOrBegin(db, ({ given }) => given === db, body, options, refuseOnSamePool);
}

function refuseOnSamePool({ database, watchers }: Lifetime): void {
  const request = Joinable.ofHandler;
  const pool = database.adapter.poolInfo?.pool;
  if (pool !== undefined && request?.lifetime.database.adapter.poolInfo?.pool === pool) {
    watchers.add((effect) => {
      if (effect === "write") {
        request.refuseStrayWrite("a second adapter on the pool of the option receipt");
      }
    });
  }
}

/** Joins the transaction around the running code whose database `fits`, or begins one on `db`. */
export async function joinOrBegin<T>(
  db: Db,
  fits: (database: Database) => boolean,
  body: (tx: never) => T | Promise<T>,
  { isolation }: WithTransactionOptions,
  onBegin?: (lifetime: Lifetime) => void,
): Promise<T> {
  if (!Context.isSupported) {
    throw new InvalidArgument("it needs a runtime with AsyncLocalStorage", "withTransaction");
  }
  const database = new Database(db);
  checkIsolation(isolation, database.adapter);
  const ordinary = Joinable.around.find(
    ({ kind, lifetime }) => kind === "ordinary" && !lifetime.hasEnded && fits(lifetime.database),
  );
  const request = requestsTransaction(fits);
  // Work that follows the response is ordinary work, unless the request was rolled back and may rerun.
  const isOver = request?.lifetime.hasEnded === true && (await request.committed);
  const outer = ordinary ?? (isOver ? undefined : request);
  if (outer !== undefined) {
    await (isolation && outer.lifetime.requireIsolation(isolation));
    return inSession(outer.lifetime, outer.handle, body);
  }
  return Joinable.during("ordinary", (enter) =>
    database.transaction((_, tx) => {
      const lifetime = new Lifetime(database, tx, isolation);
      onBegin?.(lifetime);
      return lifetime.cover((handle) =>
        enter(lifetime, handle, () => inSession(lifetime, handle, body)),
      );
    }, isolation),
  );
}

/** Whether the running code is inside a transaction that the client can see. */
export function isInTransaction(): boolean {
  return Joinable.around.some(({ lifetime }) => !lifetime.hasEnded);
}

/** The transaction of the request that the running code is part of, unless it has committed. */
export function requestsTransaction(fits: (database: Database) => boolean): Joinable | undefined {
  const request = Joinable.ofHandler;
  return request?.hasCommitted === false && fits(request.lifetime.database) ? request : undefined;
}

async function inSession<T>(lifetime: Lifetime, tx: unknown, body: (tx: never) => T | Promise<T>) {
  let value: T | undefined;
  await lifetime.savepoint(async () => {
    lifetime.handOut();
    value = await body(tx as never);
  }, true);
  return value as T;
}
