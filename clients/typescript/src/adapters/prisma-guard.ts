/** Routes the queries of Prisma's transaction client through a guard. */

import { type Lifetime, guardMethods } from "../receipts/lifetime.js";
import { type Effect, effectOf, textOf } from "../receipts/sql/effects.js";

type Method = (...given: unknown[]) => unknown;

const READS = /^(find(Unique|First)(OrThrow)?|findMany|count|aggregate|groupBy)$/;
const RAW = /^\$(query|execute)Raw(Unsafe|Typed)?$/;

/** The guard of each query that {@link lazy} has made. */
const guards = new WeakMap<object, Lifetime>();

export function guardPrisma<Tx extends object>(tx: Tx, guard: Lifetime): Tx {
  // A savepoint waits for the queries in flight, but must not for the method that sets it.
  guard.requestHandle = (handle) => guardMethods(handle, guard, "helpers");
  return new Proxy(tx, {
    get: (_, name) => {
      const value: unknown = Reflect.get(tx, name);
      if (name === "$transaction" && typeof value === "function") {
        return nested((value as Method).bind(tx), guard);
      }
      const isModel =
        isPublic(name) && typeof value === "object" && value !== null && "findMany" in value;
      return isModel
        ? new Proxy(value, { get: (model, method) => member(model, method, guard) })
        : member(tx, name, guard);
    },
  });
}

function isPublic(name: string | symbol): boolean {
  return typeof name === "string" && !/^(_|constructor$|requestTransaction$)/.test(name);
}

/**
 * A method keeps the proxy as `this`, so that the queries of an extension are guarded too. A method
 * that follows a relation has the `inherited` effect of its query.
 */
function member(
  owner: object,
  name: string | symbol,
  guard: Lifetime,
  inherited?: Effect,
): unknown {
  const value: unknown = Reflect.get(owner, name);
  if (typeof value !== "function" || !isPublic(name)) {
    return value;
  }
  return new Proxy(value, {
    apply: (method, self, given: unknown[]) => {
      const result = Reflect.apply(method, self, given) as Promise<unknown>;
      const isQuery = Reflect.get(Object(result) as object, Symbol.toStringTag) === "PrismaPromise";
      return isQuery && guards.get(result) !== guard
        ? lazy(result, guard, inherited ?? effectOfCall(String(name), given, guard))
        : result;
    },
  });
}

function effectOfCall(
  method: string,
  [first, ...values]: unknown[],
  { database }: Lifetime,
): Effect {
  if (!RAW.test(method)) {
    return READS.test(method) ? "read" : "write";
  }
  // A value in a template may be a fragment of SQL, such as a function call.
  const fragment = (value: unknown) => (typeof value === "object" && textOf(value)) || "?";
  const sql = Array.isArray(first)
    ? String.raw({ raw: first as string[] }, ...values.map(fragment))
    : textOf(first);
  return effectOf(sql, database.adapter.dialect);
}

/** Prisma sends a query when it is first awaited. Its other methods follow relations. */
function lazy(query: Promise<unknown>, guard: Lifetime, effect: Effect): unknown {
  let sent: Promise<unknown> | undefined;
  const send = () => (sent ??= guard.runAs(effect, () => query));
  const guarded = new Proxy(query, {
    get: (_, name) =>
      name === "then" || name === "catch" || name === "finally"
        ? (...given: unknown[]) => (send()[name] as Method)(...given)
        : member(query, name, guard, effect),
  });
  guards.set(guarded, guard);
  return guarded;
}

function nested(transaction: Method, guard: Lifetime) {
  return async (work: unknown, options?: { isolationLevel?: string }): Promise<unknown> => {
    if (options?.isolationLevel !== undefined) {
      await guard.requireIsolation(options.isolationLevel);
    }
    if (Array.isArray(work)) {
      if (!work.every((query: object) => guards.get(query) === guard || isModelRead(query))) {
        guard.refuse(
          "an array of $transaction has a query that was not made from tx, which would commit " +
            "outside the transaction. Make each of its queries from tx, or use a second client " +
            "for a write that must commit by itself",
        );
      }
      return inOrder(work as Promise<unknown>[], guard);
    }
    if (typeof work !== "function") {
      return guard.run(async () => transaction(work, options));
    }
    return guard.nested(() =>
      transaction((inner: object) => (work as Method)(guardPrisma(inner, guard)), options),
    );
  };
}

function isModelRead(query: unknown): boolean {
  return READS.test((Object(query) as { spec?: { action?: string } }).spec?.action ?? "");
}

/** Prisma would run an array in a new transaction, on another connection. */
async function inOrder(queries: Promise<unknown>[], lifetime: Lifetime): Promise<unknown[]> {
  const results: unknown[] = [];
  await lifetime.savepoint(async () => {
    for (const query of queries) {
      await query.then((result) => results.push(result));
    }
  });
  return results;
}
