/** Routes the queries of Drizzle's transaction through a guard. Drizzle has no public hook for that. */

import type { QueryGuard } from "../receipts/adapter.js";
import { Lifetime, guardMethods } from "../receipts/lifetime.js";
import { textOf } from "../receipts/sql/effects.js";

type Method = (...given: unknown[]) => unknown;

interface Session {
  prepareQuery(...given: unknown[]): { execute(...given: unknown[]): Promise<unknown> };
}

interface Transaction {
  readonly session?: Session;
  readonly query?: Record<string, object>;
  transaction(work: (tx: object) => unknown, config?: { isolationLevel?: string }): unknown;
}

const BEGINS_BUILDER = /^(select.*|insert|update|delete|\$?with)$/;
const SENDS = /^(then|catch|finally|execute|iterator)$/;

const guarded = new WeakSet<Session>();

/** Every query builder sends through its session, so this also covers a builder that is awaited late. */
export function guardDrizzle<Tx extends object>(given: Tx, guard: QueryGuard): Tx | undefined {
  const tx = given as Transaction;
  if (typeof tx.session?.prepareQuery !== "function") {
    return undefined;
  }
  if (guard instanceof Lifetime) {
    guard.requestHandle = (handle) => requestHandle(handle as object, guard);
  }
  const session = guarded.has(tx.session) ? tx.session : guardSession(tx.session, guard);
  const tables = Object.entries(tx.query ?? {});
  const handle: Transaction = copyOf(tx, {
    session,
    query: Object.fromEntries(tables.map(([name, table]) => [name, copyOf(table, { session })])),
    transaction: async (work, config) => {
      if (config?.isolationLevel !== undefined) {
        await guard.requireIsolation(config.isolationLevel);
      }
      return guard.nested(() =>
        tx.transaction.call(handle, (inner) => work(guardDrizzle(inner, guard) ?? inner)),
      );
    },
  });
  return handle as Tx;
}

/** Late calls throw, except that a builder throws only when it is sent, so that `toSQL` still works. */
function requestHandle(tx: object, lifetime: Lifetime): object {
  return new Proxy(guardMethods(tx, lifetime), {
    get: (checked, name): unknown =>
      lifetime.span.hasEnded && BEGINS_BUILDER.test(String(name))
        ? Reflect.get(throwingWhenSent(tx, lifetime), name)
        : Reflect.get(checked, name),
  });
}

function throwingWhenSent(builder: object, lifetime: Lifetime): object {
  return new Proxy(builder, {
    get: (_, name) => {
      const value: unknown = Reflect.get(builder, name);
      if (typeof value !== "function" || name === "constructor") {
        return value;
      }
      return (...given: unknown[]) => {
        if (SENDS.test(String(name))) {
          lifetime.checkOpen();
        }
        const next = (value as Method).apply(builder, given);
        return typeof next === "object" && next !== null ? throwingWhenSent(next, lifetime) : next;
      };
    },
  });
}

function guardSession(session: Session, guard: QueryGuard): Session {
  const copy = copyOf(session, {
    prepareQuery: (...given) => {
      const prepared = session.prepareQuery(...given);
      const execute = prepared.execute.bind(prepared);
      prepared.execute = (...values) => guard.run(() => execute(...values), textOf(given[0]));
      return prepared;
    },
  });
  guarded.add(copy);
  return copy;
}

function copyOf<T extends object>(original: T, changes: Partial<T>): T {
  return Object.assign(Object.create(Reflect.getPrototypeOf(original)) as T, original, changes);
}
