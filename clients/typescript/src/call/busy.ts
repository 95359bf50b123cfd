/** Tells a request that a call in its handler has found a record busy, even if the error is caught. */

import { AlreadyInProgress } from "../value/errors.js";
import { Context } from "./context.js";

interface Handler {
  hasMetBusy: boolean;
}

const handlers = new Context<Handler>();
const watched = new Set<Handler>();

/** Watches the calls in `work` until {@link stopWatching}. */
export function watchForBusy<R>(handler: Handler, work: () => R): R {
  watched.add(handler);
  return handlers.run(handler, work);
}

/** Between deduplicated requests, the other requests do not pay for the context. */
export function stopWatching(handler: Handler): void {
  if (watched.delete(handler) && watched.size === 0) {
    handlers.pause();
  }
}

export function rethrowNoted(error: unknown): never {
  const handler = handlers.current;
  if (handler !== undefined && error instanceof AlreadyInProgress) {
    handler.hasMetBusy = true;
  }
  throw error;
}
