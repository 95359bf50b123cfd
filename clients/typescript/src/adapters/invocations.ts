/**
 * Tells which invocation of a Powertools function has ended.
 *
 * At the end, the utility hands its store nothing but the data. Duplicates, and other functions on
 * the same store, may have the same data, even the same object. So an invocation is followed through
 * its asynchronous context. Under Middy, that does not always reach the end; then the data decides.
 */

import { AsyncLocalStorage, AsyncResource, createHook, executionAsyncId } from "node:async_hooks";

/** How many invocations a context remembers. That of a loop of calls would grow for ever. */
const REMEMBERED = 64;

export interface Invocation<State> {
  readonly data: unknown;
  readonly state: State;
  key?: string | undefined;
  phase: "asking" | "holding" | "refused" | "ended";
  /** An async id from the time of its answer. Later continuations have larger ones. */
  answeredAt: number;
}

/**
 * The invocations that began in this context, the last first. It also has those that a function has
 * started before its first `await`, and those that its caller has started before.
 */
const context = new AsyncLocalStorage<readonly Invocation<unknown>[]>();
/** Promises only have async ids while there is a hook. */
const hook = createHook({ init: () => undefined });

export class Invocations<State> {
  readonly #own = new WeakSet<Invocation<unknown>>();
  /** By their data: those that ask or hold, and the duplicates of these that were refused. */
  readonly #byObject = new WeakMap<object, Invocation<State>[]>();
  readonly #byValue = new Map<unknown, Invocation<State>[]>();

  /** Must be called synchronously by the invocation. */
  begin(data: unknown, state: State): Invocation<State> {
    const invocation: Invocation<State> = { data, state, phase: "asking", answeredAt: Infinity };
    const earlier = context.getStore()?.filter(({ phase }) => phase !== "ended") ?? [];
    hook.enable();
    context.enterWith([invocation, ...earlier.slice(0, REMEMBERED)]);
    this.#own.add(invocation);
    this.#store(data, [...this.#open(data), invocation]);
    return invocation;
  }

  /** The invocation has its answer. */
  settle(invocation: Invocation<State>, key: string | undefined, holds: boolean): void {
    invocation.key = key;
    invocation.phase = holds ? "holding" : "refused";
    invocation.answeredAt = new AsyncResource("tenure").asyncId();
    this.#store(invocation.data, this.#open(invocation.data));
  }

  /** The invocation that ends here, if that is certain. It is found only once. */
  find(data: unknown, how: "returned" | "failed"): Invocation<State> | undefined {
    const open = this.#open(data);
    const here = executionAsyncId();
    // A function begins after its answer, and so does the wait for its end. But Middy reports a
    // refused duplicate as failed, which must not be taken for its holder.
    const isDuplicate = (one: Invocation<State>) =>
      how === "failed" && one.phase === "refused" && open.includes(one);
    const mayEnd = (one: Invocation<State>) => one.phase !== "ended" && one.answeredAt < here;
    const near = (context.getStore() ?? []).filter(
      (one): one is Invocation<State> => this.#own.has(one) && one.data === data,
    );
    const holders = (near.length > 0 ? near.slice(0, 1) : open).filter(
      ({ phase }) => phase === "holding",
    );
    const found =
      near.find((one) => isDuplicate(one) || mayEnd(one)) ??
      open.find(isDuplicate) ??
      (holders.length === 1 ? holders[0] : undefined);
    if (found !== undefined) {
      found.phase = "ended";
      this.#store(data, open);
    }
    return found;
  }

  /** The innermost invocation that holds a record in this context. */
  running(): Invocation<State> | undefined {
    return context
      .getStore()
      ?.find((one): one is Invocation<State> => this.#own.has(one) && one.phase === "holding");
  }

  #open(data: unknown): Invocation<State>[] {
    return this.#mapOf(data).get(data) ?? [];
  }

  #store(data: unknown, all: readonly Invocation<State>[]): void {
    const mayHold = (key: string | undefined) =>
      all.some((one) => one.phase === "asking" || (one.phase === "holding" && one.key === key));
    const open = all.filter(({ key, phase }) => phase !== "ended" && mayHold(key));
    if (open.length > 0) {
      this.#mapOf(data).set(data, open);
    } else {
      this.#mapOf(data).delete(data);
    }
  }

  #mapOf(data: unknown): Pick<Map<unknown, Invocation<State>[]>, "get" | "set" | "delete"> {
    const isObject = typeof data === "object" && data !== null;
    return isObject ? (this.#byObject as Map<object, Invocation<State>[]>) : this.#byValue;
  }
}
