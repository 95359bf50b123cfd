/**
 * What Node.js, Deno and Bun have beyond the web's standards. Elsewhere these modules are missing,
 * and the client does without.
 */

interface Builtins {
  "node:fs": typeof import("node:fs");
  "node:https": typeof import("node:https");
  "node:net": typeof import("node:net");
  "node:os": typeof import("node:os");
  "node:stream": typeof import("node:stream");
  "node:tls": typeof import("node:tls");
}

/** A built-in module, without an `import` that a bundler for browsers and edges would follow. */
export function builtin<Name extends keyof Builtins>(name: Name): Builtins[Name] | undefined {
  const host = (globalThis as { process?: Partial<NodeJS.Process> }).process;
  return host?.getBuiltinModule?.(name);
}

/** A variable of the environment. An empty one counts as missing. */
export function variable(name: string): string | undefined {
  const host = (globalThis as { process?: Partial<NodeJS.Process> }).process;
  return host?.env?.[name] || undefined;
}

/** The name of this process, for people: its host and process id. */
export function processName(): string {
  const host = builtin("node:os")?.hostname() ?? "javascript";
  const id = (globalThis as { process?: Partial<NodeJS.Process> }).process?.pid;
  return id === undefined ? host : `${host}:${String(id)}`;
}

/** Calls `run` after a while. Returns a function that cancels this. */
export function later(run: () => void, ms: number): () => void {
  const timer = setTimeout(run, ms);
  return () => {
    clearTimeout(timer);
  };
}

/** As {@link later}, but does not keep a process alive that has nothing else to do. */
export function inBackground(run: () => void, ms: number): () => void {
  const timer: unknown = setTimeout(run, ms);
  (timer as { unref?: () => void }).unref?.();
  return () => {
    clearTimeout(timer as NodeJS.Timeout);
  };
}
