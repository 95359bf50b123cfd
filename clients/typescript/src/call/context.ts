/** A value that follows the running code across `await`. */

import { builtin, isNode } from "../value/platform.js";

const hooks = builtin("node:async_hooks");

/** The first `run` slows down all promises of Node.js 20, so a plain `once` uses no context. */
export class Context<T> {
  static readonly isSupported = hooks !== undefined;
  readonly #storage = hooks && new hooks.AsyncLocalStorage<T>();

  get current(): T | undefined {
    return this.#storage?.getStore();
  }

  run<R>(value: T, work: () => R): R {
    return this.#storage === undefined ? work() : this.#storage.run(value, work);
  }

  /** Ends the slowdown until the next `run`. Code that is still running loses its value. */
  pause(): void {
    // Some runtimes throw instead.
    if (isNode) {
      this.#storage?.disable();
    }
  }
}
