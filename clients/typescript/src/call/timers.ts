/** Deadlines and waits. All deadlines of a process share one timer of the runtime. */

import { builtin, isolatesRequests } from "../value/platform.js";

/** A deadline that was set. */
export interface Timer {
  cancel(): void;
}

// A test's fake timers replace the global ones, and would take the shared timer with them.
const native = builtin("node:timers");

/** Calls `run` when the running code has returned, before any I/O. */
export function afterThisCode(run: () => void): void {
  void Promise.resolve().then(run);
}

/** Calls `run` when all that is ready has run: after the pending I/O, where the runtime tells. */
export const soon: (run: () => void) => void = native?.setImmediate ?? afterThisCode;

class Deadline implements Timer {
  /** The deadline's place in the heap, or -1. */
  place = -1;

  constructor(
    readonly at: number,
    readonly run: () => void,
    readonly keepsAlive: boolean,
  ) {}

  cancel(): void {
    if (this.place >= 0) {
      remove(this);
    }
  }
}

/** A binary heap: the earliest deadline is first. */
const heap: Deadline[] = [];
/** How many deadlines keep the process alive. */
let keeping = 0;
let timer: { ref?(): void; unref?(): void } | undefined;
let firesAt = Infinity;

/** Puts a deadline at `place`, or as far up or down from there as it belongs. */
function settle(deadline: Deadline, place: number): void {
  for (;;) {
    const parent = place > 0 ? heap[(place - 1) >> 1] : undefined;
    let next = parent;
    if (parent === undefined || parent.at <= deadline.at) {
      const left = heap[2 * place + 1];
      const right = heap[2 * place + 2];
      const child = left !== undefined && right !== undefined && right.at < left.at ? right : left;
      next = child !== undefined && child.at < deadline.at ? child : undefined;
    }
    const settled = next ?? deadline;
    const vacant = settled.place;
    heap[place] = settled;
    settled.place = place;
    if (next === undefined) {
      return;
    }
    place = vacant;
    heap[place] = deadline;
  }
}

function remove(deadline: Deadline): void {
  const last = heap.pop();
  if (last !== undefined && last !== deadline) {
    settle(last, deadline.place);
  }
  deadline.place = -1;
  if (deadline.keepsAlive && --keeping === 0) {
    timer?.unref?.();
  }
}

function arm(): void {
  const at = heap[0]?.at ?? Infinity;
  if (at < firesAt) {
    firesAt = at;
    (native ?? globalThis).clearTimeout(timer as NodeJS.Timeout | undefined);
    // After a blocked event loop, the answers that have arrived meanwhile are read first.
    const wake = () => {
      soon(fire);
    };
    const ms = Math.min(Math.ceil(at - performance.now()), 2 ** 30);
    timer = (native ?? globalThis).setTimeout(wake, Math.max(1, ms));
    if (keeping === 0) {
      timer.unref?.();
    }
  }
}

function fire(): void {
  const time = performance.now();
  try {
    for (let first = heap[0]; first !== undefined && first.at <= time; first = heap[0]) {
      remove(first);
      first.run();
    }
  } finally {
    firesAt = Infinity;
    arm();
  }
}

function schedule(run: () => void, ms: number, keepsAlive: boolean): Timer {
  if (isolatesRequests) {
    const own = setTimeout(run, ms);
    return {
      cancel: () => {
        clearTimeout(own);
      },
    };
  }
  const deadline = new Deadline(performance.now() + ms, run, keepsAlive);
  settle(deadline, heap.push(deadline) - 1);
  if (keepsAlive && ++keeping === 1) {
    timer?.ref?.();
  }
  arm();
  return deadline;
}

/** Calls `run` after a while. The process stays alive until then. */
export function later(run: () => void, ms: number): Timer {
  return schedule(run, ms, true);
}

/** As {@link later}, but does not keep a process alive that has nothing else to do. */
export function inBackground(run: () => void, ms: number): Timer {
  return schedule(run, ms, false);
}

const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/** Calls `run` at an abort. Many calls may share a signal, which warns beyond ten listeners. */
export function onAbort(signal: AbortSignal, run: () => void): Timer {
  const all = listeners.get(signal) ?? new Set();
  if (!listeners.has(signal)) {
    listeners.set(signal, all);
    signal.addEventListener("abort", () => {
      all.forEach((one) => {
        one();
      });
    });
  }
  all.add(run);
  return { cancel: () => all.delete(run) };
}

/** Waits for shared work. An abort ends only the wait, and throws its reason. */
export function attend<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) {
    return work;
  }
  return new Promise((resolve, reject) => {
    const abort = () => {
      reject(signal.reason as Error);
    };
    const listener = onAbort(signal, abort);
    void work.then(resolve, reject).finally(() => {
      listener.cancel();
    });
    if (signal.aborted) {
      abort();
    }
  });
}

/** Waits for shared work, but no longer than `ms`. An abort throws its reason. */
export async function within<T>(
  work: Promise<T>,
  ms: number,
  late: T,
  signal?: AbortSignal,
): Promise<T> {
  let end: Timer | undefined;
  const first = new Promise<T>((resolve, reject) => {
    end = later(() => {
      resolve(late);
    }, ms);
    work.then(resolve, reject);
  });
  try {
    return await attend(first, signal);
  } finally {
    end?.cancel();
  }
}

/** Does nothing for a while. An abort throws its reason. */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return within(new Promise<void>(() => undefined), ms, undefined, signal);
}

/** As `AbortSignal.any`, which takes over twice as long and cannot be disposed of. */
export function anyOf(...signals: (AbortSignal | undefined)[]): {
  signal: AbortSignal;
  dispose: () => void;
} {
  const any = new AbortController();
  const listeners = signals
    .filter((one) => one !== undefined)
    .map((one) => {
      const abort = () => {
        any.abort(one.reason);
      };
      if (one.aborted) {
        abort();
      }
      return onAbort(one, abort);
    });
  const dispose = () => {
    listeners.forEach((listener) => {
      listener.cancel();
    });
  };
  return { signal: any.signal, dispose };
}
