/**
 * What Node.js, Deno and Bun have beyond the web's standards. Elsewhere these modules are missing,
 * and the client does without.
 */

interface Builtins {
  "node:async_hooks": typeof import("node:async_hooks");
  "node:buffer": typeof import("node:buffer");
  "node:crypto": typeof import("node:crypto");
  "node:diagnostics_channel": typeof import("node:diagnostics_channel");
  "node:dns": typeof import("node:dns");
  "node:fs": typeof import("node:fs");
  "node:net": typeof import("node:net");
  "node:os": typeof import("node:os");
  "node:path": typeof import("node:path");
  "node:timers": typeof import("node:timers");
  "node:tls": typeof import("node:tls");
  "node:zlib": typeof import("node:zlib");
}

const globals = globalThis as {
  process?: Partial<NodeJS.Process>;
  navigator?: { userAgent?: string };
};

/** A built-in module, without an `import` that a bundler for browsers and edges would follow. */
export function builtin<Name extends keyof Builtins>(name: Name): Builtins[Name] | undefined {
  return globals.process?.getBuiltinModule?.(name);
}

/** Whether timers and requests end with the request that began them. Calls then share nothing. */
export const isolatesRequests = globals.navigator?.userAgent === "Cloudflare-Workers";

/** Whether this is Node.js itself, and no runtime that has some of its modules. */
export const isNode =
  builtin("node:net") !== undefined &&
  !isolatesRequests &&
  !["bun", "deno"].some((name) => name in (globals.process?.versions ?? {}));

/** A variable of the environment. An empty one counts as missing. */
export function variable(name: string): string | undefined {
  return globals.process?.env?.[name]?.trim() || undefined;
}

/** The name of this process, for people: its host and process id. */
export function processName(): string {
  const host = builtin("node:os")?.hostname() ?? "javascript";
  const id = globals.process?.pid;
  return id === undefined ? host : `${host}:${String(id)}`;
}

let atExit: Set<() => void> | undefined;

/** Calls `run` when the process has nothing more to do. Returns a function that cancels this. */
export function beforeExit(run: () => void): () => void {
  if (atExit === undefined) {
    atExit = new Set();
    globals.process?.on?.("beforeExit", () => {
      atExit?.forEach((one) => {
        one();
      });
    });
  }
  atExit.add(run);
  return () => atExit?.delete(run);
}
