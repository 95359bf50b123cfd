/** Reads the JSON of a response. */

import { type Body, asBody } from "../value/reading.js";

/**
 * Longer base64 does not pass through `JSON.parse`, which would only copy it. An attribute, which
 * may also be named "body", is shorter.
 */
const LARGE_CHARACTERS = 32 * 1024;
const FIELD = '"body":"';

/** An empty object if the text is not the JSON of one. */
export function parse(text: string): Body {
  try {
    const large = text.length > LARGE_CHARACTERS ? parseAroundPayload(text) : undefined;
    return large ?? asBody(JSON.parse(text));
  } catch {
    return {};
  }
}

function parseAroundPayload(text: string): Body | undefined {
  const start = text.slice(0, LARGE_CHARACTERS).indexOf(FIELD) + FIELD.length;
  const body =
    start < FIELD.length ? "" : text.slice(start, Math.max(start, text.indexOf('"', start)));
  // A gateway that rewrites JSON may escape the slashes.
  if (body.length <= LARGE_CHARACTERS || body.includes("\\")) {
    return undefined;
  }
  const answer = asBody(JSON.parse(text.slice(0, start) + text.slice(start + body.length)));
  const payload = asBody(answer["payload"]);
  return payload["body"] === "" ? { ...answer, payload: { ...payload, body } } : undefined;
}
