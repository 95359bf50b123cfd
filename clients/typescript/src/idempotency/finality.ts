/** Which responses are final. Any other, if stored, would answer all retries. */

import { type Cause, chainOf } from "../lease/ending.js";
import { fromUtf8 } from "../value/bytes.js";
import { asBody } from "../value/reading.js";
import type { Head } from "./stored.js";

/** The statuses which say that the request was not carried out, and ask for it again. */
const NOT_BEGUN = [307, 308, 401, 407, 421, 425];
/** The statuses that may come after an effect, and from another layer than the handler. */
const CUT_OFF = [408, 419, 499, 504];
/** The headers that ask a web server to supply the body. */
const SENDFILE = /^x-(sendfile2?|accel-redirect|lighttpd-send-file|litespeed-location)$/;
/** The statuses that allow no body. */
export const BODILESS = [204, 205, 304];

/** Why the lease ends after a response that asks for a retry. Undefined for a final one. */
export function retryCause(response: Head & { readonly body?: Uint8Array }): Cause | undefined {
  const { body, status } = response;
  if (NOT_BEGUN.includes(status)) {
    return "not_begun";
  }
  if (CUT_OFF.includes(status)) {
    return "cut_off";
  }
  if (status === 429 || status >= 500 || status < 200) {
    return "failed";
  }
  const asksAgain =
    status >= 400 &&
    (valueOf(response, "retry-after") !== undefined || isRetryableRefusal(response, body));
  return asksAgain ? "cut_off" : undefined;
}

/** The errors of this client after which a later try may succeed. A program may have two copies of a class. */
const RETRYABLE: unknown[] = [
  "AlreadyInProgress",
  "LeaseLost",
  "LockWaitExceeded",
  "OutcomeUnknown",
  "RetryLater",
  "StorageFull",
  "Unavailable",
];

/** Whether an error, or one that it wraps, is a retryable error of this client. */
export function isRetryable(thrown: unknown): boolean {
  return [...chainOf(thrown)].some(([error, name]) => {
    const { canCommit, code } = Object(error) as { canCommit?: unknown; code?: unknown };
    return canCommit !== undefined && (RETRYABLE.includes(name) || code === "quota_exceeded");
  });
}

/** The HTTP status that an error carries, as those of Hono, Fastify and `http-errors` do. */
export function statusOf(thrown: unknown): number | undefined {
  const { status, statusCode } = Object(thrown) as { status?: unknown; statusCode?: unknown };
  return [status, statusCode].find(
    (one): one is number => typeof one === "number" && one >= 100 && one < 600,
  );
}

/** The bytes of the body that a head announces. NaN if it does not say. */
export function announcedLength(head: Head): number {
  return BODILESS.includes(head.status) ? NaN : Number(valueOf(head, "content-length"));
}

/** Whether a body of `size` bytes has ended before its announced length. */
export function isTruncated(head: Head, size: number, method: string | undefined): boolean {
  const isDelegated = size === 0 && head.fields.some(([name]) => SENDFILE.test(name));
  return size < announcedLength(head) && method !== "HEAD" && !isDelegated;
}

/** Whether the handler passes on a refusal of Tenure, such as `in_progress` of another service. */
function isRetryableRefusal(head: Head, body: Uint8Array | undefined): boolean {
  const media = valueOf(head, "content-type") ?? "";
  if (body === undefined || !/^\s*application\/problem\+json\s*(;|$)/i.test(media)) {
    return false;
  }
  try {
    const { retryable, type } = asBody(JSON.parse(fromUtf8(body)));
    return retryable === true && typeof type === "string" && type.startsWith("urn:tenure:problem:");
  } catch {
    return false;
  }
}

function valueOf({ fields }: Head, wanted: string): string | undefined {
  return fields.find(([name]) => name === wanted)?.[1];
}
