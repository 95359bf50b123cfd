/** How a lease ends when there is no result. Every wrapper leaves this to {@link chooseEnding}. */

import type { Acquired } from "../value/answers.js";
import { InvalidArgument, Unsure } from "../value/errors.js";

/** The ttl of a record in a manual scope: never. */
const NEVER_MS = Number.MAX_SAFE_INTEGER;

/**
 * How a lease ends without a result:
 * - "release" deletes the record, so the next caller runs the action as a first attempt.
 * - "abandon" ends the lease at once. The next holder sees `mayHaveRun`; in a manual scope the
 *   record waits for an operator.
 * - "keep" stops the heartbeats and lets the lease expire. A takeover then sees `mayHaveRun`.
 */
export type Ending = "release" | "abandon" | "keep";

const ENDINGS: unknown[] = [undefined, "release", "abandon", "keep"];

/** @internal Throws unless the option `onError` is absent or an ending. */
export function checkOnError(onError: unknown): void {
  if (!ENDINGS.includes(onError)) {
    throw new InvalidArgument('must be "release", "abandon" or "keep"', "onError");
  }
}

/**
 * Why a lease ends without a result. `lease.endAfter` describes the effect of each cause.
 *
 * - "not_begun": the action never began.
 * - "failed": the action threw an error, or the client cannot tell how it ended.
 * - "cut_off": the action was aborted or timed out, and has stopped.
 * - "unsure": the action may have had its side effect, or may still be running.
 * - "left": the program has finished with the lease, and has no result to store.
 */
export type Cause = "not_begun" | "failed" | "cut_off" | "unsure" | "left";

/** What a holder knows when its lease ends. */
export interface Facts {
  readonly acquired: Pick<Acquired, "tookOver" | "resumed" | "ttlUntilMs">;
  /** Whether `keep()` was called, or a complete was tried. */
  readonly isKept: boolean;
  readonly isLost: boolean;
  /**
   * Whether the lease is lost only through `maxHoldMs`, so that the token still holds the record.
   */
  readonly isPastMaxHold?: boolean;
  /** The caller's own choice for "failed". */
  readonly onError: Ending | undefined;
  /** Whether a receipt exists, or may. */
  readonly hasReceipt: boolean;
  /** A lock has no result to protect, so it is freed whenever its block has stopped. */
  readonly isLock?: boolean;
  /** Whether the action has read `mayHaveRun` or `tookOver`, and so relies on the record. */
  readonly wasAsked?: boolean;
}

export function chooseEnding(cause: Cause, facts: Facts): Ending {
  const ending = endingByCause(cause, facts);
  return ending === "release" && facts.hasReceipt ? "abandon" : ending;
}

function endingByCause(cause: Cause, facts: Facts): Ending {
  const { acquired, isKept, isLock, isLost, isPastMaxHold, onError, wasAsked = false } = facts;
  if (isPastMaxHold === true && !isKept && cause !== "unsure") {
    // However the action has stopped, a request of it may still be in flight.
    return onError === "keep" ? "keep" : "abandon";
  }
  // A late heartbeat may extend a lost lease, and its action may have stopped halfway.
  if (isKept || isLost) {
    return "keep";
  }
  const mayHaveRun = acquired.tookOver !== null || acquired.resumed;
  if (isLock === true && (cause === "failed" || cause === "cut_off")) {
    return isManual(acquired) ? "abandon" : "release";
  }
  switch (cause) {
    case "not_begun":
      return mayHaveRun ? "abandon" : "release";
    case "failed":
      return onError ?? (wasAsked || mayHaveRun || isManual(acquired) ? "abandon" : "release");
    case "cut_off":
      return "abandon";
    case "unsure":
      return "keep";
    case "left":
      return "release";
  }
}

/**
 * What an error of an action says, alone or inside another error. `signal` is that of its call.
 *
 * It goes by names: a program that both imports and requires this package has two copies of a class.
 */
export function causeOf(thrown: unknown, signal?: AbortSignal): Cause {
  const names = new Set(chainOf(thrown).values());
  if (names.has("Unsure")) {
    return "unsure";
  }
  const isCut = signal?.aborted === true || names.has("AbortError") || names.has("TimeoutError");
  return isCut ? "cut_off" : "failed";
}

/** An error and all that it wraps, each with its name. */
export function chainOf(thrown: unknown): Map<unknown, unknown> {
  const names = new Map<unknown, unknown>();
  const found = new Set([thrown]);
  for (const one of found) {
    try {
      const { name, ...inner } = partsOf(one);
      names.set(one, name);
      Object.values(inner)
        .flat()
        .forEach((error) => found.add(error));
    } catch {
      // A getter of the error has thrown.
    }
  }
  return names;
}

function partsOf(thrown: unknown): Record<string, unknown> {
  const { cause, error, errors, name, suppressed } = Object(thrown) as Record<string, unknown>;
  return { name: thrown instanceof Unsure ? "Unsure" : name, cause, error, errors, suppressed };
}

/** Whether a grant is in a manual scope. */
export function isManual({ ttlUntilMs }: Pick<Acquired, "ttlUntilMs">): boolean {
  return ttlUntilMs === NEVER_MS;
}
