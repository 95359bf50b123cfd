/**
 * Sends requests, and says of each that got no answer whether it may have arrived.
 *
 * `fetch` does not tell which connection a request takes. So the client asks each node for its
 * cluster before the first request to it, and again after a failed one or after some silence. Then a
 * token is never sent to a node of another cluster, and a node that accepts connections without
 * answering is noticed before anything was sent to it.
 */

import { isolatesRequests } from "../value/platform.js";
import { type Body, asBody } from "../value/reading.js";
import type { Secrets } from "./credential.js";
import { explain, isNoHttp, isUnsent } from "./failures.js";
import { ADVICE, type Handshake, NEEDS_TLS, shakeHands } from "./handshake.js";
import { Probes } from "./liveness.js";
import type { Address, Route } from "./route.js";
import { type Answered, type Failed, LATE } from "./send.js";
import { inBackground, within } from "./timers.js";
import type { Flight, Request, Response, Transport } from "./transport.js";

/** A node that has not answered for longer is asked for its cluster again. */
const KNOWN_MS = 15_000;
/** A request that may take longer than this has its node probed, as one that waits has. */
const SILENCE_MS = 10_000;
export const SILENT = "the node is silent";
const OTHER_CLUSTER =
  "the node belongs to another cluster than this client: if that is intended, as after a restart " +
  "of `tenure dev`, make a new client or restart this program; else check endpoints and clusterId";

export interface HttpSettings {
  readonly transport: Transport;
  readonly dialTimeoutMs: number;
  readonly secrets: Secrets;
  readonly silenceMs?: number;
}

/** The requests of a client to the nodes of its cluster. */
export class Http {
  readonly probes: Probes;
  readonly #route: Route;
  readonly #settings: HttpSettings;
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
      introduce: async (endpoint) => {
        const dialled = await this.shakeHands(endpoint, settings.dialTimeoutMs);
        return "http" in dialled && route.introduce(endpoint, dialled.http);
      },
    });
  }

  /** Whether a node may be sent requests without {@link meet}. */
  knows(address: Address): boolean {
    return (this.#knownUntil.get(address) ?? 0) > performance.now();
  }

  /** Asks a node for its cluster. Undefined if it may be sent requests, else why not. */
  async meet(address: Address, budgetMs: number): Promise<Answered | Failed | undefined> {
    return within(this.#identify(address), budgetMs, LATE);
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
    return this.#shared(`meet ${address}`, async () => {
      const answer = await this.#get(address, "/v1/cluster", this.#settings.dialTimeoutMs);
      const obstacle =
        answer.kind === "failed" ? { ...answer, sent: false } : check(answer, this.#route);
      if (obstacle === undefined) {
        this.#route.hasResponded = true;
        this.#knownUntil.set(address, performance.now() + KNOWN_MS);
      }
      return obstacle;
    });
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
    const handshake = this.#shared(`handshake ${address}`, () =>
      shakeHands(address, { ca, credential, budgetMs: dialTimeoutMs }),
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
    const flight = this.#settings.transport(
      address,
      request,
      this.#settings.secrets.current.credential,
    );
    let cancelled: Error | undefined;
    const cancel = (why: Error) => {
      flight.cancel((cancelled = why));
    };
    const isLong = waits || budgetMs > (this.#settings.silenceMs ?? SILENCE_MS);
    const watch = isLong
      ? this.probes.watch(address, () => {
          cancel(new Error(SILENT));
        })
      : undefined;
    const answer = flight.answer.then(
      (response) => {
        watch?.cancel();
        if (this.#knownUntil.has(address)) {
          this.#knownUntil.set(address, performance.now() + KNOWN_MS);
        }
        const leader = response.headers.get("x-tenure-leader");
        if (leader) {
          this.probes.noteLeader(address, leader);
          this.#probeLeader(leader);
        }
        return answered(response);
      },
      (error: unknown): Failed => {
        watch?.cancel();
        this.#knownUntil.delete(address);
        return {
          kind: "failed",
          sent: cancelled !== undefined || !isUnsent(error),
          why: explain(cancelled ?? error),
          isNoHttp: cancelled === undefined && isNoHttp(error),
        };
      },
    );
    return { answer, cancel };
  }

  async #get(address: Address, path: string, budgetMs: number): Promise<Answered | Failed> {
    const flight = this.send(address, { method: "GET", path }, 0);
    const timer = inBackground(() => {
      flight.cancel(new Error("timed out"));
    }, budgetMs);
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
    needsTls: status === 400 && text.startsWith("this port speaks only TLS"),
    retryAfterMs: /^\d{1,9}$/.test(retryAfter) ? Number(retryAfter) * 1000 : 0,
    body: parse(text),
  };
}

function parse(text: string): Body {
  try {
    return asBody(JSON.parse(text));
  } catch {
    return {};
  }
}
