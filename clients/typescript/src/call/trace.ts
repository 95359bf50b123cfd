/** The hooks that `tenure/opentelemetry` implements. None throws an error of its own. */

import type { Key } from "../value/commands.js";

/** A lock, or a lease. Reading a lease's `tookOver` would change how it ends. */
export interface Holding {
  readonly tookOver: unknown;
  readonly isTakeover?: boolean;
}

export interface Telemetry {
  /** Watches a `once` or a `lock`. `run` makes the call with the action that it gets. */
  call<Held extends Holding, T, R>(
    name: { operation: "once" | "lock"; scope: string; key: Key },
    action: (held: Held) => T | Promise<T>,
    run: (action: (held: Held) => Promise<T>) => Promise<R>,
  ): Promise<R>;
  /** Whether {@link call} has made this action. */
  owns(action: object): boolean;
  /** Watches the admission of a request. */
  request<R>(service: string, admit: (watch: Watch) => Promise<R>): Promise<R>;
  /** Notes the error code of a middleware's response. */
  refused(reply: object, code: string): void;
  /** The trace of a request to a node that begins now. */
  trace(): Trace | undefined;
}

/** One call or keyed request. */
export interface Watch {
  /** The request is for the route with this template, if that is known. */
  route(template: string | undefined): void;
  /** The call begins to acquire its key. */
  wait(key: Key): void;
  /** Runs code in the call's current span. */
  enter<T>(work: () => T): T;
  /** The action has ended. The first outcome counts. */
  acted(outcome: string): void;
  /** If `reply` is one of the middleware's own errors, its code replaces the outcome. */
  responded(reply: unknown): void;
  end(): void;
}

/** The span that sends a command. */
export interface Trace {
  /** The header of W3C Trace Context. */
  readonly traceparent: string;
  /** Joins a batch whose trace so far is `first`, and returns the trace of the batch. */
  join(first: Trace | undefined): Trace;
  /** Calls `send`, whose request an instrumentation of `fetch` then gives no second header. */
  uninstrumented<T>(send: () => T): T;
}
