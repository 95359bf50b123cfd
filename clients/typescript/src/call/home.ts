/**
 * The home node: the nearest node of the client's region.
 *
 * That node may know the result of a duplicate, and learns of a commit before the leader could tell
 * it. So it gets the first send of each call, except an operator's. Retries go to the leader.
 */

import { InvalidArgument } from "../value/errors.js";
import type { Http } from "./http.js";
import type { Address, Route } from "./route.js";
import { within } from "./timers.js";

/** A node that needs longer for its first answer is too far to be home. */
const PROBE_MS = 500;
/** The limits of the time for which a node is avoided. It doubles while the node keeps failing. */
const REST_MIN_MS = 1000;
const REST_MAX_MS = 30_000;
/** The maximum time after a search that has found nothing. */
const SEARCH_GAP_MS = 10_000;
/** A node that fails within this time of its return has kept failing. */
const RELAPSE_MS = 10_000;

/** Decides when the next search is due. */
export class Avoidance {
  wasLeft = false;
  #restMs = REST_MAX_MS;
  #restsUntil = -Infinity;
  #foundAt = -Infinity;

  /** Whether the caller is to search now. */
  beginSearch(now: number): boolean {
    if (now < this.#restsUntil) {
      return false;
    }
    this.#restMs = Math.min(REST_MAX_MS, 2 * this.#restMs);
    this.#restsUntil = now + Math.min(this.#restMs, SEARCH_GAP_MS);
    return true;
  }

  found(now: number): void {
    this.#foundAt = now;
  }

  /** `costMs` is the time that the node's failure has taken. */
  leave(costMs: number, now: number): void {
    const hasRelapsed = this.wasLeft && now - costMs - this.#foundAt < RELAPSE_MS;
    const restMs = Math.max(REST_MIN_MS, 2 * costMs, hasRelapsed ? this.#restMs : 0);
    this.#restMs = Math.min(REST_MAX_MS, restMs);
    [this.#restsUntil, this.wasLeft] = [now + this.#restMs, true];
  }
}

export class Home {
  readonly #region: string;
  readonly #route: Route;
  readonly #http: Http;
  #node: Address | undefined;
  #replica: Address | undefined;
  readonly #avoidance = new Avoidance();
  #firstSearch: Promise<void> | undefined;

  constructor(region: string, route: Route, http: Http) {
    if (!/^[a-z0-9-]{1,63}$/.test(region)) {
      throw new InvalidArgument("must be 1 to 63 characters of a-z, 0-9 and -", "region");
    }
    this.#region = region;
    this.#route = route;
    this.#http = http;
  }

  /** The node, without a search. */
  get current(): Address | undefined {
    return this.#node;
  }

  /** The node for duplicates. One that was left may only be cut off, and then still knows them. */
  get replica(): Address | undefined {
    return this.#node ?? this.#replica;
  }

  /** A node that was left does not answer duplicates either. */
  forget(node: Address): void {
    if (this.#replica === node) {
      this.#replica = undefined;
    }
  }

  /** The node, if one is known. Calls wait for the first search only, and at most `budgetMs`. */
  async node(budgetMs: number): Promise<Address | undefined> {
    if (this.#node !== undefined) {
      return this.#node;
    }
    if (this.#avoidance.beginSearch(performance.now())) {
      const search = this.#search();
      this.#firstSearch ??= search;
    }
    await within(Promise.resolve(this.#firstSearch), budgetMs, undefined);
    return this.#node;
  }

  /** Sends only duplicates to a node until the next search. */
  leave(node: Address, costMs = 0): void {
    if (this.#node === node) {
      [this.#node, this.#replica] = [undefined, node];
      this.#avoidance.leave(costMs, performance.now());
    }
  }

  /** The last leader that a node has named. */
  leaderOf(node: Address): string | undefined {
    return this.#http.probes.leaderOf(node);
  }

  /** Asks all endpoints at once. The first node of the region that answers is the nearest. */
  async #search(): Promise<void> {
    const probes = this.#route.endpoints().map(async (endpoint) => this.#probe(endpoint));
    const found = await Promise.any(probes).catch(() => undefined);
    if (found !== undefined) {
      this.#node = found;
      this.#avoidance.found(performance.now());
    }
  }

  async #probe(endpoint: Address, mayHandshake = true): Promise<Address> {
    const address = this.#route.httpOf(endpoint);
    const answer = await this.#http.probe(address, PROBE_MS);
    const isOfRegion = answer.kind === "answered" && answer.region === this.#region;
    // A node that is still cut off names no leader, and would hold completes.
    if (isOfRegion && (answer.leader !== undefined || !this.#avoidance.wasLeft)) {
      return address;
    }
    if (mayHandshake && answer.kind === "failed" && answer.isNoHttp === true) {
      const dialled = await this.#http.shakeHands(endpoint, PROBE_MS);
      if ("http" in dialled && this.#route.introduce(endpoint, dialled.http)) {
        return this.#probe(endpoint, false);
      }
    }
    throw new Error(`${address} is not a node of the region`);
  }
}
