/** A request's record, for programs outside the middleware. */

import type { Payload } from "../value/answers.js";
import { toUtf8 } from "../value/bytes.js";
import { InvalidArgument } from "../value/errors.js";
import { read, whyNotKept, write } from "./stored.js";

/**
 * Returns a response in the middleware's format. Complete a request's record with it, and retries
 * get that response. A `body` of bytes is stored as it is, and any other as JSON. Throws
 * `InvalidArgument` for a response that cannot be replayed.
 */
export function responsePayload(
  status: number,
  body: unknown,
  headers: Readonly<Record<string, string>> = {},
): Payload {
  const isBytes = body instanceof Uint8Array;
  const fields = Object.entries({
    ...(!isBytes && { "content-type": "application/json" }),
    ...Object.fromEntries(new Headers(headers)),
  });
  const bytes = isBytes ? body : toUtf8(JSON.stringify(body ?? null));
  const payload = write({ status, fields, body: bytes }, []);
  if (status < 200 || status >= 600 || whyNotKept(payload) || read(payload) === undefined) {
    throw new InvalidArgument(
      "needs a status of 200 to 599, and a size that can be stored",
      "response",
    );
  }
  return payload;
}

/**
 * Returns the status of the response in a request's record, or undefined if the payload is no
 * response, as when an operator has completed the record.
 */
export function responseStatus(payload: Payload | null): number | undefined {
  const stored = read(payload);
  return stored && ("notKept" in stored ? stored.notKept : stored.status);
}
