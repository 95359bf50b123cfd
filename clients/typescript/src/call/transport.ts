/** What carries a request to a node and its answer back: `fetch`, or the sockets of `sockets.ts`. */

import type { Address } from "./route.js";
import type { Trace } from "./trace.js";

/** Most bytes of an answer's body: 8 MiB of payloads in base64, and some reserve. */
export const ANSWER_BYTES = 16 * 1024 * 1024;

export interface Request {
  readonly method: string;
  readonly path: string;
  readonly body?: string | undefined;
  readonly trace?: Trace | undefined;
  /** Whether the request must not be sent again because it is overdue. */
  readonly isUnrepeatable?: boolean;
  /** Whether the request goes to the node of the client's region. */
  readonly isHome?: boolean;
  /** Whether the request has only acquires, which should not arrive after they were given up. */
  readonly onlyAcquires?: boolean;
  /** The only address of the name to use, if the transport can choose. */
  readonly ip?: string;
}

export interface Response {
  readonly status: number;
  /** Names are in lower case. */
  readonly headers: { get(name: string): string | null | undefined };
  readonly text: string;
}

/** A request on its way. */
export interface Flight<T> {
  readonly answer: Promise<T>;
  /** Closes its connection. The answer then fails with `why`. */
  cancel(why: Error): void;
}

/** Chooses among the addresses of a name. */
export interface Chooser {
  /** The lookup of the name begins. */
  resolving?(): void;
  /** Returns the addresses in the order in which to dial them. */
  ordered(ips: readonly string[]): string[];
}

/** Follows a request through a transport that opens its own connections. */
export interface Observer extends Chooser {
  /** Whether the request runs beside a slow dial, and so must not take an idle connection. */
  readonly mustDial?: boolean;
  /** The request needs a new connection. After "greet", that must first respond to a probe. */
  dialling(): "greet" | "send";
  /**
   * The request is written. `ip` is empty unless the address has a name. `idleMs` is the time since the
   * connection's last response, or Infinity.
   */
  sent(ip: string, setupMs: number, idleMs: number): void;
}

export interface Transport {
  /** Sends a request once. It follows no redirect: another address would get token and credential. */
  (
    address: Address,
    request: Request,
    credential: string | undefined,
    observer: Observer,
  ): Flight<Response>;
  /** Closes the connections to an address that have been idle for at least this long. */
  readonly dropIdle?: (address: Address, minIdleMs: number) => void;
}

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

export function overFetch(fetch: Fetch): Transport {
  return (address, { body, method, path, trace }, credential) => {
    const stop = new AbortController();
    const send = async (): Promise<Response> => {
      const response = await fetch(address + path, {
        method,
        headers: {
          accept: "application/json",
          ...(trace !== undefined && { traceparent: trace.traceparent }),
          ...(credential !== undefined && { authorization: `Bearer ${credential}` }),
          ...(body !== undefined && { "content-type": "application/json" }),
        },
        ...(body !== undefined && { body }),
        signal: stop.signal,
        redirect: "manual",
      });
      const { headers, status } = response;
      return { status, headers, text: await readText(response.body) };
    };
    return {
      answer: trace?.uninstrumented(send) ?? send(),
      cancel: (why) => {
        stop.abort(why);
      },
    };
  };
}

export function tooLong(): Error {
  return new Error(`the response is longer than ${String(ANSWER_BYTES)} bytes`);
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
      throw tooLong();
    }
    text += decoder.decode(part.value, { stream: true });
  }
  return text + decoder.decode();
}
