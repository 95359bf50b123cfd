/** Express and Fastify hide a handler's error from middleware, but have hooks on diagnostics channels. */

import { builtin } from "../value/platform.js";
import { runningOf } from "./requests.js";

const subscribed = new Set<string>();

function subscribeOnce(name: string, listener: (message: never) => void): void {
  if (!subscribed.has(name)) {
    subscribed.add(name);
    builtin("node:diagnostics_channel")?.subscribe(name, listener as (message: unknown) => void);
  }
}

interface Layer {
  readonly req: object;
  readonly error?: unknown;
  readonly errorHandler?: boolean;
}

export function watchExpressErrors(): void {
  subscribeOnce("tracing:express.router.request:error", ({ error, req }: Layer) => {
    runningOf(req)?.noteError(error);
  });
  subscribeOnce("tracing:express.router.request:start", ({ errorHandler, req }: Layer) => {
    if (errorHandler !== true) {
      runningOf(req)?.noteRecovery();
    }
  });
}

interface Fastify {
  addHook(
    name: "onError",
    hook: (request: object, reply: unknown, error: unknown, done: () => void) => void,
  ): unknown;
}

/**
 * Applies to the applications that are created from now on. Fastify's tracing channel would not do,
 * because a subscriber changes the default status of every error handler's response.
 */
export function watchFastifyErrors(): void {
  subscribeOnce("fastify.initialization", ({ fastify }: { fastify: Fastify }) => {
    fastify.addHook("onError", (request, _reply, error, done) => {
      runningOf(request)?.noteError(error ?? new Error("a handler has thrown no value"));
      done();
    });
  });
}
