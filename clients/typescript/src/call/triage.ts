/**
 * Keeps the duplicates that the home node can answer apart from first attempts.
 *
 * A batch is answered as a whole, so one new key would make all its duplicates wait for the leader.
 * A few acquires at a time go alone. The others first share a lookup, which answers the duplicates
 * among them and changes nothing.
 */

import { LOOKUP_PATH, type Lane, type Send, type Sent } from "./lanes.js";
import type { Home } from "./home.js";

const SINGLE_CONNECTIONS = 2;
const LOOKUP_CONNECTIONS = 8;
/** A node that needs longer for a read of its own state is too far to be home. */
const LOOKUP_MS = 500;
/** After a node or a gateway has refused the route, there is no lookup for this long. */
const REFUSED_REST_MS = 60_000;
const NO_ROUTE = [403, 404, 405];

export class Triage {
  /** For acquires that are sent alone, without a lookup. */
  readonly singles: Lane;
  readonly #lookups: Lane;
  readonly #home: Home;
  #restsUntil = 0;

  constructor(home: Home, lane: (connections: number) => Lane) {
    this.singles = lane(SINGLE_CONNECTIONS);
    this.#lookups = lane(LOOKUP_CONNECTIONS);
    this.#home = home;
  }

  /** The answer to an acquire, if the home node has it without the leader. */
  async lookUp(acquire: Send, withinMs: number): Promise<Sent | undefined> {
    const to = this.#home.replica;
    const time = performance.now();
    if (to === undefined || time < this.#restsUntil) {
      return undefined;
    }
    const budgetMs = Math.min(withinMs, LOOKUP_MS);
    const lookup: Send = {
      method: "POST",
      path: LOOKUP_PATH,
      command: "acquire",
      to,
      budgetMs,
      deadline: time + budgetMs,
      signal: acquire.signal,
      lingers: false,
      trace: acquire.trace,
      encode: () => acquire.encode(),
    };
    const sent = await this.#lookups.send(lookup);
    acquire.deadline += lookup.deadline - time - budgetMs;
    const { event, of } = sent;
    if (of === "place") {
      const body = event.kind === "answered" ? event.body : {};
      return body["outcome"] === "replay" || body["code"] === "fingerprint_mismatch"
        ? sent
        : undefined;
    }
    if (event.kind === "failed") {
      this.#home.forget(to);
    } else if (NO_ROUTE.includes(event.status)) {
      this.#restsUntil = time + REFUSED_REST_MS;
    }
    return undefined;
  }
}
