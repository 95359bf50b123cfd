/** The middleware's own answers, as RFC 9457 problems. This is the only table of them. */

import { toUtf8 } from "../value/bytes.js";
import type { Reply } from "./stored.js";

export const KEY_HEADER = "Idempotency-Key";

interface Row {
  readonly status: number;
  readonly title: string;
  readonly detail: string;
  readonly retryable?: true;
  /** What became of this one request: "refused" if no handler ran for it, else "unknown". */
  readonly outcome: "refused" | "unknown";
}

const PROBLEMS = {
  key_missing: {
    status: 400,
    title: "Idempotency-Key is missing",
    detail:
      "send an Idempotency-Key that is new for each new request, and the same for its retries",
    outcome: "refused",
  },
  key_malformed: {
    status: 400,
    title: "Idempotency-Key is malformed",
    detail: "",
    outcome: "refused",
  },
  body_broken: {
    status: 400,
    title: "The request body is truncated",
    detail: "the request was not processed: retry with the same key",
    retryable: true,
    outcome: "refused",
  },
  unauthenticated: {
    status: 401,
    title: "The request's credentials name no principal",
    detail: "the request was not processed: authenticate again, and retry with the same key",
    outcome: "refused",
  },
  no_principal: {
    status: 403,
    title: "The request has no principal",
    detail: "keys are stored per principal, and this request has no principal",
    outcome: "refused",
  },
  coding_not_accepted: {
    status: 406,
    title: "The request already ran, and its response has another content coding",
    detail: "",
    outcome: "refused",
  },
  in_progress: {
    status: 409,
    title: "A request is outstanding for this Idempotency-Key",
    detail: "the request is in progress: retry with the same key to get its response",
    retryable: true,
    outcome: "refused",
  },
  response_not_kept: {
    status: 409,
    title: "The request already ran, and its response was not kept",
    detail: "the request has completed and is not run again: look up its result in another way",
    outcome: "refused",
  },
  body_too_large: {
    status: 413,
    title: "The request's body is over the limit",
    detail: "",
    outcome: "refused",
  },
  key_reused: {
    status: 422,
    title: "Idempotency-Key is already used",
    detail:
      "the key was used with a different method, path, query or body: use a new key for a new request",
    outcome: "refused",
  },
  ran_elsewhere: {
    status: 422,
    title: "The request already ran under another host name or path",
    detail: "the request is not run again: retry where it was first sent to get its response",
    outcome: "refused",
  },
  record_unreadable: {
    status: 500,
    title: "The record holds no response",
    detail: "the request is not run again: another program or a later version wrote this record",
    outcome: "refused",
  },
  response_broken: {
    status: 500,
    title: "The response body is truncated",
    detail: "the request ran in part, and may run again: retry with the same key",
    retryable: true,
    outcome: "unknown",
  },
  internal: {
    status: 500,
    title: "The service hit an unexpected error",
    detail: "the request was not processed: see the service's log",
    outcome: "refused",
  },
  store_unreachable: {
    status: 503,
    title: "The idempotency key store is unavailable",
    detail: "the request was not processed: retry with the same key",
    retryable: true,
    outcome: "refused",
  },
  too_many_running: {
    status: 503,
    title: "Too many requests are running",
    detail: "the request was not processed: retry later with the same key",
    retryable: true,
    outcome: "refused",
  },
  shutting_down: {
    status: 503,
    title: "The service is shutting down",
    detail: "the request was not processed: retry later with the same key",
    retryable: true,
    outcome: "refused",
  },
  lease_lost: {
    status: 503,
    title: "The request was stopped: lease lost",
    detail: "the request ran in part, and may run again: retry with the same key",
    retryable: true,
    outcome: "unknown",
  },
} as const satisfies Record<string, Row>;

/** What a single answer has beyond its row. */
export interface More {
  /** The name of the header field with the key. */
  readonly header?: string;
  readonly detail?: string;
  readonly retryAfterS?: number;
  /** The value of `WWW-Authenticate`. */
  readonly challenge?: string;
  readonly responseStatus?: number;
  readonly expired?: true;
}

export type Code = keyof typeof PROBLEMS;

/** An error response from the middleware itself, as RFC 9457 problem details. */
export interface Problem {
  readonly type: string;
  readonly title: string;
  readonly status: number;
  readonly detail: string;
  readonly code: Code;
  readonly retryable: boolean;
  readonly outcome: "refused" | "unknown";
  /** With the code `response_not_kept`: the HTTP status of the original response, if known. */
  readonly response_status?: number;
  /**
   * With the code `in_progress`: set if the lease has expired in a manual scope, so that no retry
   * takes over until an operator resolves the record.
   */
  readonly expired?: true;
}

/** The answer for a problem. `shape` makes its body. */
export function problem(
  code: Code,
  more: More,
  shape = (document: Problem): { type: string; body: string | Uint8Array } => ({
    type: "application/problem+json",
    body: JSON.stringify(document),
  }),
): Reply {
  const row: Row = PROBLEMS[code];
  const { detail = row.detail, expired, header = KEY_HEADER, responseStatus, retryAfterS } = more;
  const { body, type } = shape({
    type: `urn:tenure:problem:${code}`,
    title: row.title.replace(KEY_HEADER, () => header),
    status: row.status,
    detail: detail.replace(KEY_HEADER, () => header),
    code,
    retryable: row.retryable === true,
    outcome: row.outcome,
    ...(responseStatus !== undefined && { response_status: responseStatus }),
    ...(expired && { expired }),
  });
  const bytes: unknown = typeof body === "string" ? toUtf8(body) : body;
  if (typeof type !== "string" || !/^[ -~]+$/.test(type) || !(bytes instanceof Uint8Array)) {
    throw new TypeError("it must give a media type, and a body of text or bytes");
  }
  return {
    status: row.status,
    fields: [
      ["content-type", type],
      ...(retryAfterS === undefined ? [] : [["retry-after", String(retryAfterS)] as const]),
      ...(more.challenge === undefined ? [] : [["www-authenticate", more.challenge] as const]),
    ],
    body: bytes,
  };
}
