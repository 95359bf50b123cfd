/** Express hides a handler's error from middleware, but its router publishes it on a channel. */

import { builtin } from "../value/platform.js";
import { runningOf } from "./requests.js";

/** Node.js may drop the subscribers of a channel that nothing refers to. */
let errors: { subscribe(listener: (message: unknown) => void): void } | undefined;

export function watchRouterErrors(): void {
  if (errors !== undefined) {
    return;
  }
  errors = builtin("node:diagnostics_channel")?.channel("tracing:express.router.request:error");
  errors?.subscribe((message) => {
    const { error, req } = message as { error: unknown; req: object };
    const running = runningOf(req);
    // An application may recover from an error that precedes its writes, as in an optional login.
    if (running?.hasWrites === true) {
      running.thrown = error;
    }
  });
}
