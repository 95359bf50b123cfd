/** Confines a body's queries to its transaction. A later query would commit without a receipt. */

import { Context } from "../context.js";
import { ReceiptError } from "../errors.js";
import type { Log } from "../log.js";
import { soon } from "../timers.js";
import type { Isolation, QueryGuard } from "./adapter.js";
import type { Database } from "./database.js";

const LEVELS = ["readuncommitted", "readcommitted", "repeatableread", "serializable"];
const NOT_AWAITED = "a query that the body did not await has failed";

/** The body of a transaction, or of a savepoint in it. */
class Span {
  phase: "running" | "returned" | "ended" = "running";
  /** Why it must not commit. */
  failure: ReceiptError | undefined;
  readonly pending = new Set<Promise<unknown>>();
  queries = 0;
  /** The savepoints that are open or waiting. They run in turn. */
  savepoints = 0;
  lastSavepoint: Promise<unknown> = Promise.resolve();
  isRolledBack = false;

  constructor(
    readonly lifetime: object,
    readonly parent?: Span,
  ) {}

  get hasEnded(): boolean {
    return this.phase === "ended" || this.parent?.hasEnded === true;
  }

  get isUndone(): boolean {
    return this.isRolledBack || this.parent?.isUndone === true;
  }

  fail(why: string, cause?: unknown): void {
    this.failure ??= new ReceiptError(`rolled back, because ${why}`, { cause });
  }

  async cover<T>(body: () => Promise<T>): Promise<T> {
    let value: T;
    try {
      value = await body();
      this.phase = this.hasEnded ? "ended" : "returned";
      // Libraries send a query a few promises after the call.
      await new Promise<void>(soon);
    } finally {
      this.phase = "ended";
      if (this.pending.size > 0) {
        await Promise.allSettled(this.pending);
        // Their callers may continue with another query, which is now refused.
        await new Promise<void>(soon);
      }
    }
    if (this.savepoints > 0) {
      this.fail("the body did not await a receipt in its transaction");
    }
    if (this.failure !== undefined) {
      throw this.failure;
    }
    return value;
  }
}

const spans = new Context<Span>();
/** Set inside a serialized query, because a library's hook may send another query from there. */
const sending = new Context<object>();

export class Lifetime<Tx = unknown> implements QueryGuard {
  /** The calls that have joined the transaction, in order. */
  readonly joined: { isUndone: boolean }[] = [];
  readonly #root = new Span(this);
  #lastQuery: Promise<unknown> = Promise.resolve();
  /** Set once the transaction is over in the database. */
  #closed: ErrorOptions | undefined;

  constructor(
    readonly database: Database<Tx>,
    /** The library's own object, without a guard. */
    readonly tx: Tx,
    readonly isolation: Isolation | undefined,
    private readonly log: Pick<Log, "warn"> | undefined,
  ) {}

  /** The savepoint that the running code is in, or else the whole transaction. */
  get span(): Span {
    const { current } = spans;
    return current?.lifetime === this ? current : this.#root;
  }

  /** Runs the body. When this settles, none of its queries is in flight, and none can follow. */
  cover<T>(body: (tx: Tx) => Promise<T>): Promise<T> {
    const handle = this.database.adapter.guardQueries?.(this.tx, this);
    return this.#root.cover(() => body(handle ?? guardMethods(this.tx, this)));
  }

  /** The database or the library has ended the transaction, perhaps while the body still runs. */
  close(cause?: unknown): void {
    this.#closed ??= { cause };
    this.#root.phase = "ended";
    this.#root.fail("the database ended the transaction before the body returned", cause);
  }

  check(): void {
    const { span } = this;
    span.queries += 1;
    if (span.hasEnded) {
      const error = this.#ended();
      span.fail(NOT_AWAITED, error);
      throw error;
    }
  }

  async run<T>(send: () => PromiseLike<T>): Promise<T> {
    this.check();
    const mayAutocommit = "hasRolledBack" in this.database.statements;
    if (!mayAutocommit || !Context.isSupported || sending.current === this) {
      return this.watch(send());
    }
    // After a deadlock in MySQL, a query in the driver's own queue would commit by itself.
    const sent = this.#lastQuery.then(() => {
      if (this.#closed !== undefined) {
        throw this.#ended();
      }
      return sending.run(this, async () => send());
    });
    const watched = this.watch(sent);
    this.#lastQuery = watched.catch(() => undefined);
    return watched;
  }

  /** Makes the end of the body wait for a query that is in flight. */
  async watch<T>(query: PromiseLike<T>): Promise<T> {
    const { span } = this;
    const watched = Promise.resolve(query).catch(async (error: unknown) => {
      if (span.phase !== "running") {
        span.fail(NOT_AWAITED, error);
      }
      if (this.#closed === undefined && (await this.database.hasRolledBack(this.tx, error))) {
        this.close(error);
      }
      throw error;
    });
    span.pending.add(watched);
    return watched.finally(() => span.pending.delete(watched));
  }

  async requireIsolation(level: string, isStrict = this.isolation !== undefined): Promise<void> {
    const { database, tx } = this;
    const actual =
      this.isolation ?? (await this.run(() => database.statements.isolation(database.queryIn(tx))));
    const rank = (name: string) => LEVELS.indexOf(name.toLowerCase().replace(/[^a-z]/g, ""));
    if (rank(level) > rank(actual)) {
      const why = `a nested transaction needs ${level}, and the receipt's transaction is ${actual}`;
      const error = new ReceiptError(`${why}: set the option isolation`);
      if (isStrict || this.log === undefined) {
        throw error;
      }
      this.log.warn(error.message);
    }
  }

  async nested<T>(run: () => T | PromiseLike<T>): Promise<T> {
    this.check();
    const before = this.joined.length;
    try {
      return await run();
    } catch (error) {
      this.joined.slice(before).forEach((call) => (call.isUndone = true));
      throw error;
    }
  }

  /** Runs `work` in a savepoint, which is rolled back if `work` throws. */
  async savepoint(work: () => Promise<void>): Promise<void> {
    const parent = this.span;
    parent.savepoints += 1;
    const done = parent.lastSavepoint.then(() => this.#savepoint(parent, work));
    parent.lastSavepoint = done.catch(() => undefined);
    await done.finally(() => (parent.savepoints -= 1));
  }

  async #savepoint(parent: Span, work: () => Promise<void>): Promise<void> {
    const outer: Span[] = [];
    for (let one: Span | undefined = parent; one !== undefined; one = one.parent) {
      outer.push(one);
    }
    const query = this.database.queryIn(this.tx);
    const send = (verb: string) =>
      this.run(() => query`${{ sql: `${verb} tenure_${String(outer.length)}` }}`);
    const countOuter = () => outer.reduce((sum, { queries }) => sum + queries, 0);
    const span = new Span(this, parent);
    // This counts the two statements that set the savepoint and roll it back.
    const expected = countOuter() + 2;
    await Promise.allSettled(parent.pending);
    await send("SAVEPOINT");
    try {
      await spans.run(span, () => span.cover(work));
    } catch (error) {
      span.isRolledBack = true;
      const isUndone = await send("ROLLBACK TO SAVEPOINT").then(
        () => true,
        () => false,
      );
      if (!isUndone || countOuter() > expected) {
        this.#root.fail("a failed receipt could not be undone apart from the other queries", error);
      }
      throw error;
    }
    await send("RELEASE SAVEPOINT");
  }

  #ended(): ReceiptError {
    const remedy = "await each query before the body returns or the response ends";
    return new ReceiptError(`the receipt's transaction has ended: ${remedy}`, this.#closed);
  }
}

/** The guard for any library: the methods of `tx` throw once the body has ended. */
export function guardMethods<Tx>(tx: Tx, lifetime: Lifetime): Tx {
  const guard = (target: object, owner?: object): object =>
    new Proxy(target, {
      get: (_, name) => {
        const value: unknown = Reflect.get(target, name);
        if (typeof value !== "function" || owner !== undefined || name === "constructor") {
          return value;
        }
        // A proxy may not replace a frozen property.
        const { configurable, writable } = Reflect.getOwnPropertyDescriptor(target, name) ?? {};
        return configurable === false && writable === false ? value : guard(value, target);
      },
      set: (_, name, value) => Reflect.set(target, name, value),
      apply: (_, self, given: unknown[]) => {
        lifetime.check();
        const result: unknown = Reflect.apply(target as () => unknown, owner ?? self, given);
        // A callback is the program's own code, which a rollback must not wait for.
        const isQuery = isPlainPromise(result) && given.every((one) => typeof one !== "function");
        return isQuery ? lifetime.watch(result) : result;
      },
    });
  return Object(tx) === tx ? (guard(tx as object) as Tx) : tx;
}

/** Any other thenable may be a query builder, which `then` would send. */
function isPlainPromise(value: unknown): value is Promise<unknown> {
  return (
    value instanceof Promise && value.constructor === Promise && Object.keys(value).length === 0
  );
}
