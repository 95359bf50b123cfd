/**
 * Sends requests through `fetch`, and says of each that got no answer whether it may have arrived.
 *
 * `fetch` does not tell which connection a request takes. So the client asks each node for its
 * cluster before the first request to it, and again after a failed one or after some silence. Then a
 * token is never sent to a node of another cluster, and a node that accepts connections without
 * answering is noticed before anything was sent to it.
 */

import { InvalidArgument } from "./errors.js";
import { explain, isNoHttp, isUnsent } from "./failures.js";
import { ADVICE, type Greeted, greet } from "./greeting.js";
import { builtin, later } from "./platform.js";
import { type Body, asBody } from "./reading.js";
import type { Address, Route } from "./route.js";

/** Most bytes of an answer's body: 8 MiB of payloads in base64, and some reserve. */
const ANSWER_BYTES = 16 * 1024 * 1024;
/** A node that has not answered for longer is asked for its cluster again. */
const KNOWN_MS = 15_000;
/**
 * If a node is silent for this long, for example during a wait, the client checks whether it is
 * alive. It leaves the node if this gets no answer either.
 */
const SILENCE_MS = 10_000;
/** The path of the first request to a node. */
const HELLO = "/v1/cluster";

/** The part of `fetch` that this client uses. */
export type Fetch = (
  url: string,
  init: {
    method: string;
    headers: Record<string, string>;
    body?: string;
    signal: AbortSignal;
    redirect: "manual";
  },
) => Promise<{
  readonly status: number;
  readonly headers: { get(name: string): string | null };
  readonly body: ReadableStream<Uint8Array> | null;
}>;

export interface Request {
  readonly method: string;
  readonly path: string;
  readonly body?: string | undefined;
}

/** An answer. If it was not JSON, `body` is empty. */
export interface Answered {
  readonly kind: "answered";
  readonly status: number;
  readonly leader: string | null;
  readonly region?: string | null;
  readonly retryAfterMs: number;
  readonly body: Body;
}

/** A send without an answer. `sent` is true if a byte of it may have been written to a socket. */
export interface Failed {
  readonly kind: "failed";
  readonly sent: boolean;
  readonly why: string;
  /** Whether something accepted the connection and then did not speak HTTP. */
  readonly isNoHttp?: boolean;
}

export interface HttpSettings {
  readonly fetch: Fetch;
  readonly dialTimeoutMs: number;
  readonly credential: string | undefined;
  readonly ca: string | undefined;
  readonly silenceMs?: number;
}

/** The requests of a client to the nodes of its cluster. */
export class Http {
  readonly #route: Route;
  readonly #settings: HttpSettings;
  readonly #knownUntil = new Map<Address, number>();
  readonly #greetings = new Map<Address, Promise<Answered | Failed | undefined>>();

  constructor(route: Route, settings: HttpSettings) {
    this.#route = route;
    this.#settings = settings;
  }

  /** Sends a request, and waits at most `budgetMs` for the answer. Throws only if aborted. */
  async send(
    address: Address,
    request: Request,
    budgetMs: number,
    signal?: AbortSignal,
  ): Promise<Answered | Failed> {
    const until = performance.now() + budgetMs;
    const late: Failed = { kind: "failed", sent: false, why: "timed out" };
    const obstacle = await attend(within(this.#meet(address), budgetMs, late), signal);
    if (obstacle !== undefined) {
      return obstacle;
    }
    const left = until - performance.now();
    if (left <= 0) {
      return late;
    }
    const answer = await this.#exchange(address, request, left, signal);
    if (answer.kind === "failed") {
      this.#knownUntil.delete(address);
    } else {
      this.#knownUntil.set(address, performance.now() + KNOWN_MS);
    }
    return answer;
  }

  /** Greets an address as an RPC port. */
  async greet(address: Address, budgetMs: number): Promise<Greeted> {
    const { ca, credential, dialTimeoutMs } = this.#settings;
    return greet(address, { ca, credential, budgetMs: Math.min(budgetMs, dialTimeoutMs) });
  }

  /** Undefined if the node may be sent requests, else the result of the send. */
  async #meet(address: Address): Promise<Answered | Failed | undefined> {
    if ((this.#knownUntil.get(address) ?? 0) > performance.now()) {
      return undefined;
    }
    let greeting = this.#greetings.get(address);
    if (greeting === undefined) {
      greeting = this.#ask(address).finally(() => this.#greetings.delete(address));
      this.#greetings.set(address, greeting);
    }
    return greeting;
  }

  async #ask(address: Address): Promise<Answered | Failed | undefined> {
    const hello = { method: "GET", path: HELLO };
    const answer = await this.#exchange(address, hello, this.#settings.dialTimeoutMs);
    if (answer.kind === "failed") {
      return { ...answer, sent: false };
    }
    const obstacle = check(answer, this.#route);
    if (obstacle === undefined) {
      this.#knownUntil.set(address, performance.now() + KNOWN_MS);
    }
    return obstacle;
  }

  async #exchange(
    address: Address,
    request: Request,
    budgetMs: number,
    signal?: AbortSignal,
  ): Promise<Answered | Failed> {
    signal?.throwIfAborted();
    const stop = new AbortController();
    const abort = () => {
      stop.abort(signal?.reason);
    };
    signal?.addEventListener("abort", abort);
    const giveUp = later(() => {
      stop.abort(new Error("timed out"));
    }, budgetMs);
    const unwatch = this.#watch(address, request, budgetMs, stop);
    try {
      return await this.#fetch(address, request, stop.signal);
    } catch (error) {
      signal?.throwIfAborted();
      const isLate = stop.signal.aborted;
      const why = isLate ? explain(stop.signal.reason) : explain(error);
      return {
        kind: "failed",
        sent: isLate || !isUnsent(error),
        why,
        isNoHttp: isNoHttp(error) && !isLate,
      };
    } finally {
      unwatch();
      giveUp();
      signal?.removeEventListener("abort", abort);
    }
  }

  async #fetch(address: Address, request: Request, signal: AbortSignal): Promise<Answered> {
    const { credential, fetch } = this.#settings;
    const headers: Record<string, string> = { accept: "application/json" };
    if (credential !== undefined) {
      headers["authorization"] = `Bearer ${credential}`;
    }
    if (request.body !== undefined) {
      headers["content-type"] = "application/json";
    }
    const response = await fetch(address + request.path, {
      method: request.method,
      headers,
      ...(request.body === undefined ? {} : { body: request.body }),
      signal,
      // Another address would get the token and the credential.
      redirect: "manual",
    });
    const text = await readText(response.body);
    return {
      kind: "answered",
      status: response.status,
      leader: response.headers.get("x-tenure-leader"),
      region: response.headers.get("x-tenure-region"),
      retryAfterMs: milliseconds(response.headers.get("retry-after")),
      body: parse(text),
    };
  }

  /** Asks now and then whether a node is alive that is silent for long. */
  #watch(address: Address, request: Request, budgetMs: number, stop: AbortController): () => void {
    const silence = this.#settings.silenceMs ?? SILENCE_MS;
    if (budgetMs <= silence || request.path === "/livez") {
      return () => undefined;
    }
    let unwatch = (): void => undefined;
    const look = async () => {
      const question = { method: "GET", path: "/livez" };
      const answer = await this.#exchange(address, question, this.#settings.dialTimeoutMs);
      if (stop.signal.aborted) {
        return;
      }
      if (answer.kind === "failed") {
        stop.abort(new Error("the node is silent"));
      } else {
        watch();
      }
    };
    let isOver = false;
    const watch = () => {
      if (!isOver) {
        unwatch = later(() => void look(), silence);
      }
    };
    watch();
    return () => {
      isOver = true;
      unwatch();
    };
  }
}

/** Undefined if a node may be sent requests, else the result of the send. */
export function check(answer: Answered, route: Route): Answered | Failed | undefined {
  const { outcome, code, cluster_id: clusterId, incarnation } = answer.body;
  if (outcome === "refused") {
    // The credential may not see the cluster's status. But the node knows it, and only the cluster
    // that made a credential does.
    return code === "permission_denied" ? undefined : answer;
  }
  if (typeof clusterId !== "string") {
    const why = `it answered ${String(answer.status)}, and is no node of Tenure: ${ADVICE}`;
    return { kind: "failed", sent: false, why };
  }
  return route.belongs(clusterId, typeof incarnation === "string" ? incarnation : null)
    ? undefined
    : { kind: "failed", sent: false, why: "the node belongs to another cluster" };
}

/** Waits for shared work. An abort ends only the wait. */
export async function attend<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) {
    return work;
  }
  signal.throwIfAborted();
  let abort = (): void => undefined;
  const aborted = new Promise<never>((_, reject) => {
    abort = () => {
      reject(signal.reason as Error);
    };
    signal.addEventListener("abort", abort);
  });
  try {
    return await Promise.race([work, aborted]);
  } finally {
    signal.removeEventListener("abort", abort);
  }
}

/** Waits for shared work, but no longer than `ms`. */
export async function within<T>(work: Promise<T>, ms: number, late: T): Promise<T> {
  let cancel = (): void => undefined;
  const end = new Promise<T>((resolve) => {
    cancel = later(() => {
      resolve(late);
    }, ms);
  });
  try {
    return await Promise.race([work, end]);
  } finally {
    cancel();
  }
}

async function readText(body: ReadableStream<Uint8Array> | null): Promise<string> {
  if (body === null) {
    return "";
  }
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let [text, size] = ["", 0];
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    size += part.value.length;
    if (size > ANSWER_BYTES) {
      await reader.cancel();
      throw new Error(`the answer is longer than ${String(ANSWER_BYTES)} bytes`);
    }
    text += decoder.decode(part.value, { stream: true });
  }
  return text + decoder.decode();
}

function parse(text: string): Body {
  try {
    return asBody(JSON.parse(text));
  } catch {
    return {};
  }
}

function milliseconds(retryAfter: string | null): number {
  return retryAfter !== null && /^\d{1,9}$/.test(retryAfter) ? Number(retryAfter) * 1000 : 0;
}

/**
 * A `fetch` that trusts only the given certificates. The one of Node.js takes them from
 * NODE_EXTRA_CA_CERTS alone, when the process starts.
 */
export function trustingFetch(ca: string): Fetch {
  const [https, stream] = [builtin("node:https"), builtin("node:stream")];
  if (https === undefined || stream === undefined) {
    throw new InvalidArgument("this runtime takes none: give a fetch that trusts it", "ca");
  }
  const agent = new https.Agent({ ca, keepAlive: true, minVersion: "TLSv1.2" });
  return (url, { body, headers, method, signal }) =>
    new Promise((resolve, reject) => {
      const length =
        body === undefined ? {} : { "content-length": String(Buffer.byteLength(body)) };
      const request = https.request(url, {
        agent,
        method,
        headers: { ...headers, ...length },
        signal,
      });
      request.on("error", reject);
      request.on("response", (response) => {
        resolve({
          status: response.statusCode ?? 0,
          headers: { get: (name) => response.headers[name]?.toString() ?? null },
          body: stream.Readable.toWeb(response) as ReadableStream<Uint8Array>,
        });
      });
      request.end(body);
    });
}
