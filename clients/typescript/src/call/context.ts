/** A value that follows the running code across `await`. */

import { builtin } from "../value/platform.js";

const hooks = builtin("node:async_hooks");

export class Context<T> {
  static readonly isSupported = hooks !== undefined;
  readonly #storage = hooks && new hooks.AsyncLocalStorage<T>();

  get current(): T | undefined {
    return this.#storage?.getStore();
  }

  run<R>(value: T, work: () => R): R {
    return this.#storage === undefined ? work() : this.#storage.run(value, work);
  }
}
