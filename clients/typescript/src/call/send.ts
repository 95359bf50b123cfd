/** The result of one send: a response, or a failure. */

import type { Body } from "../value/reading.js";

/** An answer. If it was not JSON, `body` is empty. */
export interface Answered {
  readonly kind: "answered";
  readonly status: number;
  readonly region?: string | undefined;
  /** The leader's address, as the node knows it. */
  readonly leader?: string | undefined;
  /** Whether the node's own request timeout has caused an unknown outcome. */
  readonly timedOut?: boolean;
  /** Whether a secured node has refused a request in plain text. */
  readonly needsTls?: boolean;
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

/** A request whose time was over before it was sent. */
export const LATE: Failed = { kind: "failed", sent: false, why: "timed out" };

/** Why a request has left its node. */
export const SILENT = "the node is silent";
export const OLD_LEADER = "the leader has changed";

/** Whether a gateway has refused the request for its size. No node has seen it then. */
export function isGatewayLimit(event: Answered | Failed): boolean {
  return event.kind === "answered" && event.status === 413 && event.body["outcome"] === undefined;
}
