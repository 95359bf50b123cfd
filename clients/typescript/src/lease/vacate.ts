/** Delivers the release or abandon that ends a lease, also after its caller has stopped waiting. */

import type { Cluster, Limits } from "../call/cluster.js";
import { abandon, release } from "../call/operations.js";
import { sleep } from "../call/timers.js";
import type { Abandoned, Released } from "../value/answers.js";
import type { Abandon, Release } from "../value/commands.js";
import { PAUSE_MAX_MS } from "../value/defaults.js";
import { LeaseLost, OutcomeUnknown, Unavailable } from "../value/errors.js";

/**
 * Returns the outcome within `limits`. Retries go on behind it for the `leftMs` of the lease.
 * `onConfirmed` is called when the cluster has confirmed the ending.
 */
export function vacate(
  cluster: Cluster,
  command: Release | Abandon,
  limits: Limits,
  leftMs: number,
  isCleanup: boolean,
  onConfirmed: () => void,
): Promise<Released | Abandoned> {
  const until = performance.now() + Math.min(leftMs, cluster.recordWithinMs);
  const retries = new AbortController();
  const send = async (within: Limits) => {
    const outcome = await (command.do === "release"
      ? release(cluster, command, within)
      : abandon(cluster, command, within));
    onConfirmed();
    return outcome;
  };
  const retry = async (failure: unknown) => {
    const { signal } = retries;
    while (isTransient(failure) && performance.now() < until - PAUSE_MAX_MS) {
      try {
        await sleep(PAUSE_MAX_MS * Math.random(), signal);
        await send(cluster.limits({ timeoutMs: Math.max(1, until - performance.now()), signal }));
        return;
      } catch (error) {
        failure = error;
      }
    }
    if (!signal.aborted && !isLost(failure)) {
      const what = `${command.scope} was not ${command.do === "release" ? "released" : "abandoned"}`;
      cluster.log.warn(`${what}, so its lease will expire: ${String(failure)}`);
    }
  };
  const stop = () => {
    retries.abort();
  };
  // No caller gets the outcome of a cleanup, so `close` may also stop its first try.
  const first = send(isCleanup ? { ...limits, signal: retries.signal } : limits);
  cluster.recordings.add(
    { done: first.catch(retry), stop, vacates: true, isCleanup },
    command.token,
  );
  return first;
}

function isTransient(error: unknown): boolean {
  return error instanceof OutcomeUnknown ? error.seen === undefined : error instanceof Unavailable;
}

function isLost(error: unknown): boolean {
  const seen = error instanceof OutcomeUnknown ? error.seen : error;
  return seen instanceof LeaseLost;
}
