/** Tells a request that a call in its handler has found a record busy, even if the error is caught. */

import { AlreadyInProgress } from "../value/errors.js";
import { Context } from "./context.js";

interface Handler {
  hasMetBusy: boolean;
}

const handlers = new Context<Handler>();

/** Watches the calls in `work`. */
export function watchForBusy<R>(handler: Handler, work: () => R): R {
  return handlers.run(handler, work);
}

export function rethrowNoted(error: unknown): never {
  const handler = handlers.current;
  if (handler !== undefined && error instanceof AlreadyInProgress) {
    handler.hasMetBusy = true;
  }
  throw error;
}
