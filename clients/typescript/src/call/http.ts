/**
 * Sends requests, and says of each that got no answer whether it may have arrived.
 *
 * `fetch` does not tell which connection a request takes. So the client asks each node for its
 * cluster before the first request to it, and again after a failed one or after some silence. Then a
 * token is never sent to a node of another cluster, and a node that accepts connections without
 * answering is noticed before anything was sent to it.
 */

import { isolatesRequests } from "../value/platform.js";
import type { Secrets } from "./credential.js";
import { explain, isNoHttp, isUnsent } from "./failures.js";
import { ADVICE, type Handshake, NEEDS_TLS, shakeHands } from "./handshake.js";
import { Probes } from "./liveness.js";
import { Monitor, Watch } from "./monitor.js";
import type { Peer } from "./overdue.js";
import { parse } from "./response-body.js";
import type { Address, Route } from "./route.js";
import { type Answered, type Failed, LATE, SILENT } from "./send.js";
import { inBackground, within } from "./timers.js";
import type { Flight, Request, Response, Transport } from "./transport.js";

/** A node that has not answered for longer is asked for its cluster again. */
const KNOWN_MS = 15_000;
/** A request that may take longer than this has its node probed, as one that waits has. */
const SILENCE_MS = 10_000;
const OTHER_CLUSTER =
  "the node belongs to another cluster than this client: if that is intended, as after a restart " +
  "of `tenure dev`, make a new client or restart this program; else check endpoints and clusterId";

export interface HttpSettings {
  readonly transport: Transport;
  readonly dialTimeoutMs: number;
  readonly secrets: Secrets;
  readonly silenceMs?: number;
  readonly hasRegion?: boolean;
}

/** The requests of a client to the nodes of its cluster. */
export class Http {
  readonly probes: Probes;
  readonly #route: Route;
  readonly #settings: HttpSettings;
  readonly #monitor: Monitor;
  /** The shared request for its cluster that is on its way to each address. */
  readonly #hellos = new Map<Address, Watch>();
  readonly #knownUntil = new Map<Address, number>();
  /** Questions about a node that are on their way. All who have the same one share its answer. */
  readonly #questions = new Map<string, Promise<unknown>>();

  constructor(route: Route, settings: HttpSettings) {
    this.#route = route;
    this.#settings = settings;
    this.probes = new Probes(route, {
      dialTimeoutMs: settings.dialTimeoutMs,
      silenceMs: settings.silenceMs ?? SILENCE_MS,
      get: this.#get.bind(this),
      introduce: this.#introduce.bind(this),
    });
    this.#monitor = new Monitor(route, {
      hasRegion: settings.hasRegion ?? false,
      dialTimeoutMs: settings.dialTimeoutMs,
      ask: this.#ask.bind(this),
      dropIdle: (address, minIdleMs) => settings.transport.dropIdle?.(address, minIdleMs),
    });
  }

  /** Whether a node may be sent requests without {@link meet}. */
  knows(address: Address): boolean {
    return (this.#knownUntil.get(address) ?? 0) > performance.now();
  }

  /** Asks a node for its cluster. Undefined if it may be sent requests, else why not. */
  async meet(address: Address, budgetMs: number): Promise<Answered | Failed | undefined> {
    const identified = this.#identify(address);
    const hello = this.#hellos.get(address);
    if (hello !== undefined) {
      this.#monitor.add(hello);
    }
    return within(identified, budgetMs, LATE);
  }

  /** No call waits for this: behind a gateway, the leader's own address may drop all packets. */
  #probeLeader(name: string): void {
    const address = this.#route.heard(name);
    if (address === undefined) {
      return;
    }
    if (this.knows(address)) {
      this.#route.follow(name, address);
      return;
    }
    void this.#identify(address).then((obstacle) => {
      if (obstacle === undefined) {
        this.#route.follow(name, address);
      }
    });
  }

  #identify(address: Address): Promise<Answered | Failed | undefined> {
    return this.#shared(`meet ${address}`, () => {
      const watch = new Watch(this.#monitor, address, "probe");
      this.#hellos.set(address, watch);
      return this.#greet(watch);
    });
  }

  async #greet(watch: Watch, ip = ""): Promise<Answered | Failed | undefined> {
    const { address } = watch;
    const answer = await this.#getOnce(watch, "/v1/cluster", this.#settings.dialTimeoutMs, ip);
    if (answer.kind === "failed") {
      return { ...answer, sent: false };
    }
    const obstacle = check(answer, this.#route);
    if (obstacle === undefined) {
      this.#route.hasResponded = true;
      this.#knownUntil.set(address, performance.now() + KNOWN_MS);
      this.#monitor.met(watch, answer.leader);
    }
    return obstacle;
  }

  /** A question while a response is overdue. Another cluster's leader must not count as a change. */
  async #ask({ address, ip }: Peer, mustDial: boolean): Promise<void> {
    if (this.knows(address) && !mustDial) {
      await this.#get(address, "/livez", 2 * this.#settings.dialTimeoutMs, { ip });
      return;
    }
    const obstacle = await this.#greet(new Watch(this.#monitor, address, "probe", mustDial), ip);
    if (obstacle?.kind === "failed" && obstacle.isNoHttp && this.#route.mayBeRpc(address)) {
      await this.#introduce(address);
    }
  }

  async #introduce(endpoint: Address): Promise<boolean> {
    const dialled = await this.shakeHands(endpoint, this.#settings.dialTimeoutMs);
    return "http" in dialled && this.#route.introduce(endpoint, dialled.http);
  }

  /** Asks a node whether it is alive. */
  async probe(address: Address, budgetMs: number): Promise<Answered | Failed> {
    const obstacle = this.knows(address) ? undefined : await this.meet(address, budgetMs);
    return obstacle ?? this.#get(address, "/livez", budgetMs);
  }

  /** Tries an address as an RPC port. */
  async shakeHands(address: Address, budgetMs: number): Promise<Handshake> {
    const { dialTimeoutMs, secrets } = this.#settings;
    const { ca, credential } = secrets.current;
    const chooser = new Watch(this.#monitor, address, "probe");
    const handshake = this.#shared(`handshake ${address}`, () =>
      shakeHands(address, { ca, credential, budgetMs: dialTimeoutMs, chooser }),
    );
    return within(handshake, budgetMs, LATE);
  }

  /** Sends a request to a node that is known. The caller cancels it after `budgetMs`. */
  send(
    address: Address,
    request: Request,
    budgetMs: number,
    waits = false,
  ): Flight<Answered | Failed> {
    const kind = request.isUnrepeatable ? "unrepeatable" : waits ? "waiting" : "repeatable";
    const watch = new Watch(this.#monitor, address, kind);
    watch.isHome = request.isHome === true;
    const isLong = waits || budgetMs > (this.#settings.silenceMs ?? SILENCE_MS);
    const flight = this.#exchange(watch, request, isLong);
    this.#monitor.add(watch);
    return flight;
  }

  #exchange(watch: Watch, request: Request, isLong: boolean): Flight<Answered | Failed> {
    const { address } = watch;
    const { credential } = this.#settings.secrets.current;
    const flight = this.#settings.transport(address, request, credential, watch);
    if (!watch.isSent) {
      // Opening the first TLS socket blocks for a while, which is not the node's delay.
      watch.since = this.#monitor.now();
    }
    let cancelled: Error | undefined;
    const cancel = (watch.cancel = (why: Error) => {
      flight.cancel((cancelled = why));
    });
    const probing = isLong
      ? this.probes.watch(address, () => {
          cancel(new Error(SILENT));
        })
      : undefined;
    const answer = flight.answer.then(
      (response) => {
        probing?.cancel();
        this.#end(watch);
        if (this.#knownUntil.has(address)) {
          this.#knownUntil.set(address, performance.now() + KNOWN_MS);
        }
        const event = answered(response);
        if (watch.kind !== "probe") {
          this.#monitor.rules.served(address, event.status);
          this.#monitor.responded(watch, event.leader);
        }
        if (event.leader !== undefined) {
          this.probes.noteLeader(address, event.leader);
          this.#probeLeader(event.leader);
        }
        return event;
      },
      (error: unknown): Failed => {
        probing?.cancel();
        this.#end(watch);
        // The failure of one address says nothing about the others of its name.
        if (!request.ip && !watch.isQuestion) {
          this.#knownUntil.delete(address);
        }
        const speaksNoHttp = cancelled === undefined && isNoHttp(error);
        // The handshake of an RPC port follows, and must go to the same address.
        if (!speaksNoHttp) {
          this.#monitor.demote(watch);
        }
        return {
          kind: "failed",
          sent: watch.isSent && (cancelled !== undefined || !isUnsent(error)),
          why: explain(cancelled ?? error),
          isNoHttp: speaksNoHttp,
        };
      },
    );
    return { answer, cancel };
  }

  #end(watch: Watch): void {
    this.#monitor.remove(watch);
    if (watch.kind === "probe" && this.#hellos.get(watch.address) === watch) {
      this.#hellos.delete(watch.address);
    }
  }

  async #get(
    address: Address,
    path: string,
    budgetMs: number,
    question?: Pick<Peer, "ip">,
  ): Promise<Answered | Failed> {
    const [watch, isOurs] = [new Watch(this.#monitor, address, "probe"), this.knows(address)];
    watch.isQuestion = question !== undefined;
    const answer = await this.#getOnce(watch, path, budgetMs, question?.ip ?? "");
    if (isOurs && answer.kind === "answered") {
      this.#monitor.responded(watch, answer.leader);
    }
    return answer;
  }

  async #getOnce(watch: Watch, path: string, ms: number, ip: string): Promise<Answered | Failed> {
    const flight = this.#exchange(watch, { method: "GET", path, ip }, false);
    const timer = inBackground(() => {
      flight.cancel(new Error("timed out"));
    }, ms);
    const answer = await flight.answer;
    timer.cancel();
    return answer;
  }

  #shared<T>(question: string, ask: () => Promise<T>): Promise<T> {
    let asked = this.#questions.get(question) as Promise<T> | undefined;
    if (asked === undefined || isolatesRequests) {
      asked = ask().finally(() => this.#questions.delete(question));
      this.#questions.set(question, asked);
    }
    return asked;
  }
}

/** Undefined if a node may be sent requests, else the result of the send. */
function check(answer: Answered, route: Route): Answered | Failed | undefined {
  const { outcome, code, cluster_id: clusterId, incarnation } = answer.body;
  if (outcome === "refused") {
    // The credential may not see the cluster's status. But the node knows it, and only the cluster
    // that made a credential does.
    return code === "permission_denied" ? undefined : answer;
  }
  if (answer.needsTls === true) {
    return { kind: "failed", sent: false, why: NEEDS_TLS };
  }
  if (typeof clusterId !== "string") {
    const cause = [502, 503, 504].includes(answer.status)
      ? "seems to be a gateway that cannot reach a node"
      : `is not a Tenure node: ${ADVICE}`;
    const why = `it answered ${String(answer.status)}, and ${cause}`;
    return { kind: "failed", sent: false, why };
  }
  return route.belongs(clusterId, typeof incarnation === "string" ? incarnation : null)
    ? undefined
    : { kind: "failed", sent: false, why: OTHER_CLUSTER };
}

function answered({ headers, status, text }: Response): Answered {
  const retryAfter = status === 200 ? "" : (headers.get("retry-after") ?? "");
  return {
    kind: "answered",
    status,
    region: headers.get("x-tenure-region") ?? undefined,
    leader: headers.get("x-tenure-leader") || undefined,
    timedOut: headers.get("x-tenure-timed-out") === "true",
    needsTls: status === 400 && text.startsWith("this port speaks only TLS"),
    retryAfterMs: /^\d{1,9}$/.test(retryAfter) ? Number(retryAfter) * 1000 : 0,
    body: parse(text),
  };
}
