/**
 * Selects the node for a send: the leader if it is known, else the next endpoint.
 *
 * Every node accepts requests and forwards them to the leader. So a wrong choice only costs a hop.
 */

import { InvalidArgument } from "../value/errors.js";
import { items } from "./inputs.js";

/** How long a leader's address is not preferred after it has failed. */
const HINT_REST_MS = 1000;
/** The pause between two probes of an unreachable leader doubles, up to this. */
const PROBE_REST_MAX_MS = 30_000;

/** The address of a node, such as `http://127.0.0.1:7601`. */
export type Address = string;

/** Reads `host:port`, `http://host:port` or `https://host`. `tls` is for the first. */
export function parseEndpoint(endpoint: string, tls = false): Address {
  const wrong = (cause: string) => {
    const shown = JSON.stringify(endpoint.replace(/.*@/s, "...@"));
    const form = "host:port, http://host:port or https://host:port";
    return new InvalidArgument(`${shown} ${cause}; it must be ${form}`, "endpoints");
  };
  const [, scheme, rest = ""] = /^(?:(.*?):\/\/)?(.*?)\/*$/s.exec(endpoint.trim()) ?? [];
  if (scheme !== undefined && !/^https?$/i.test(scheme)) {
    throw wrong("has another scheme");
  }
  if (/[@/?#]/.test(rest)) {
    throw wrong(rest.includes("@") ? "has a user name" : "has a path");
  }
  const [, host = rest, port] = /^(.*):([^:\]]*)$/s.exec(rest) ?? [];
  if (host === "") {
    throw wrong("has no host");
  }
  if (/^[\da-f]*:[\da-f:]*$/i.test(host)) {
    throw wrong("needs brackets around an IPv6 address, as in [::1]:7601");
  }
  if (!/^(?:[\p{L}\p{N}._-]+|\[.*\])$/u.test(host) || !URL.canParse(`http://${host}`)) {
    throw wrong("has a host that is not a valid name or IP address");
  }
  if (port === undefined && scheme === undefined) {
    throw wrong("has no port");
  }
  if (port !== undefined && !(/^\d+$/.test(port) && Number(port) <= 65535)) {
    throw wrong("has a port that is not a number from 0 to 65535");
  }
  return new URL(`${scheme ?? (tls ? "https" : "http")}://${rest}`).origin;
}

/** The host and port of an address, for a socket. */
export function hostAndPort(address: Address): { host: string; port: number; tls: boolean } {
  const url = new URL(address);
  const tls = url.protocol === "https:";
  const port = url.port === "" ? (tls ? 443 : 80) : Number(url.port);
  return { host: url.hostname.replace(/^\[|\]$/g, ""), port, tls };
}

export interface RouteSettings {
  readonly followLeader: boolean;
  readonly clusterId?: string | undefined;
  readonly tls: boolean;
}

/** The endpoints of one cluster, and their state. */
export class Route {
  /** Changes whenever {@link describe} may give something else. */
  revision = 0;
  /** Whether a node of the cluster has ever responded. */
  hasResponded = false;
  /** Whether an endpoint may be a gateway: it was given with `https://`. */
  readonly hasGateway: boolean;
  readonly #endpoints: readonly Address[];
  readonly #follows: boolean;
  readonly #tls: boolean;
  readonly #unpreferredUntil = new Map<Address, number>();
  readonly #restsUntil = new Map<Address, number>();
  /** The HTTP address behind each endpoint that is an RPC port. */
  readonly #http = new Map<Address, Address>();
  #next = 0;
  #leader: Address | undefined;
  /** The leader's address as a node has named it. */
  #leaderName: string | undefined;
  /** The leader that was named last, and has not answered a probe yet. */
  #candidate: { readonly name: string; readonly restMs: number; readonly at: number } | undefined;
  #clusterId: string | undefined;
  #incarnation: string | null | undefined;

  constructor(endpoints: string | readonly string[], settings: RouteSettings) {
    const given = items(typeof endpoints === "string" ? endpoints : endpoints.join());
    this.#endpoints = given.map((endpoint) => parseEndpoint(endpoint, settings.tls));
    if (this.#endpoints.length === 0) {
      throw new InvalidArgument("at least one is needed", "endpoints");
    }
    // Behind a gateway, the leader's address is of no use.
    this.hasGateway = given.some((endpoint) => /^https:\/\//i.test(endpoint));
    this.#follows = settings.followLeader && !this.hasGateway;
    this.#tls = settings.tls;
    this.#clusterId = settings.clusterId;
  }

  /** Whether all endpoints use TLS. */
  isEncrypted(): boolean {
    return this.#endpoints.every((endpoint) => endpoint.startsWith("https:"));
  }

  /** The endpoints, as they were given. */
  endpoints(): readonly Address[] {
    return this.#endpoints;
  }

  /** The HTTP address of an endpoint, as far as it is known. */
  httpOf(endpoint: Address): Address {
    return this.#http.get(endpoint) ?? endpoint;
  }

  /** The addresses of the nodes, the best first, and whose they must be. */
  describe() {
    return {
      addresses: [...new Set(this.#addresses())],
      clusterId: this.#clusterId,
      incarnation: this.#incarnation,
    };
  }

  /** The best address for a send: the first that has not asked for a pause, or whose ends first. */
  pick(): Address {
    if (this.#leader !== undefined && this.restMs(this.#leader) === 0) {
      return this.#leader;
    }
    return this.#addresses().reduce((best, turn) =>
      this.restMs(turn) < this.restMs(best) ? turn : best,
    );
  }

  /** For how much longer a node has asked for a pause. */
  restMs(address: Address): number {
    const until = this.#restsUntil.get(address);
    return until === undefined ? 0 : Math.max(0, until - performance.now());
  }

  /** Takes the leader that an answer has named. Returns its address if a probe of it is due. */
  heard(name: string): Address | undefined {
    if (name === this.#leaderName || !this.#follows) {
      return undefined;
    }
    const at = performance.now();
    const last = this.#candidate?.name === name ? this.#candidate : undefined;
    const address =
      last !== undefined && at < last.at + last.restMs ? undefined : this.#named(name);
    if (address === undefined || at < (this.#unpreferredUntil.get(address) ?? 0)) {
      return undefined;
    }
    const restMs = last === undefined ? HINT_REST_MS : Math.min(last.restMs * 2, PROBE_REST_MAX_MS);
    this.#candidate = { name, restMs, at };
    return address;
  }

  /** Prefers a leader that has answered its probe, unless another one was named since. */
  follow(name: string, address: Address): void {
    if (this.#candidate?.name === name) {
      [this.#leader, this.#leaderName, this.#candidate] = [address, name, undefined];
      this.revision += 1;
    }
  }

  /** Whether an address may be an RPC port. A node's own word for its HTTP port is not. */
  mayBeRpc(address: Address): boolean {
    return this.#endpoints.includes(address);
  }

  /** Stores the HTTP address of the node behind an RPC port. Returns whether that leads on. */
  introduce(rpc: Address, http: string): boolean {
    const address = this.#named(http);
    if (address === undefined || address === rpc) {
      return false;
    }
    this.#http.set(rpc, address);
    this.revision += 1;
    return true;
  }

  /** Goes on with another endpoint. `address` gets no requests for `restMs`. */
  leave(address: Address, restMs = 0): void {
    const now = performance.now();
    this.revision += 1;
    this.#unpreferredUntil.set(address, now + HINT_REST_MS);
    if (restMs > 0) {
      this.#restsUntil.set(address, now + restMs);
    }
    if (this.#leader === address) {
      this.#leader = this.#leaderName = undefined;
    }
    const endpoint = this.#endpoints[this.#next];
    if (endpoint !== undefined && [endpoint, this.#http.get(endpoint)].includes(address)) {
      this.#next = (this.#next + 1) % this.#endpoints.length;
    }
    // The node may come back with another one.
    for (const [rpc, http] of this.#http) {
      if (http === address) {
        this.#http.delete(rpc);
      }
    }
  }

  /** Leaves a silent node for an endpoint that has answered. */
  prefer(endpoint: Address, silent: Address, restMs: number): void {
    this.leave(silent, restMs);
    this.#next = this.#endpoints.indexOf(endpoint);
  }

  /** Leaves a node for an address that has responded, if that is the address of an endpoint. */
  turnTo(responder: Address, left: Address | undefined): void {
    const place = this.#endpoints.findIndex((endpoint) => this.httpOf(endpoint) === responder);
    if (left !== undefined) {
      this.leave(left);
    }
    this.#next = place < 0 ? this.#next : place;
    this.revision += 1;
  }

  /** Leaves the leader of this name. `responder` has named its successor, and so needs no pause. */
  replaceLeader(name: string, responder: Address): void {
    this.#restsUntil.delete(responder);
    this.turnTo(responder, this.#named(name));
  }

  /**
   * Whether a node is of the right cluster. If none is configured, the first one that is reached
   * is. A restore makes a new incarnation of a later generation, such as "2-9f2c04e1". The client
   * follows it, and takes no other one after that.
   */
  belongs(clusterId: string, incarnation: string | null): boolean {
    this.#clusterId ??= clusterId;
    const known = this.#incarnation;
    if (known !== undefined && known !== null && incarnation !== known) {
      // A node without an incarnation is new, and so may be its cluster.
      if (incarnation === null || !(generation(incarnation) > generation(known))) {
        return false;
      }
    }
    if (this.#clusterId !== clusterId) {
      return false;
    }
    this.#incarnation = incarnation;
    this.revision += 1;
    return true;
  }

  #addresses(): Address[] {
    const turns = [...this.#endpoints.slice(this.#next), ...this.#endpoints.slice(0, this.#next)];
    const addresses = turns.map((turn) => this.httpOf(turn));
    return this.#leader === undefined ? addresses : [this.#leader, ...addresses];
  }

  /** Reads the `host:port` that a node has named. A node cannot turn TLS off. */
  #named(address: string): Address | undefined {
    try {
      return address.includes("://") ? undefined : parseEndpoint(address, this.#tls);
    } catch {
      return undefined;
    }
  }
}

function generation(incarnation: string): number {
  return Number.parseInt(incarnation, 10);
}
