/** Writes the JSON of a request. */

import { InvalidArgument, PayloadTooLarge } from "../value/errors.js";
import type { Body } from "../value/reading.js";

/** Most bytes of a request's body. A node does not read more, and closes the connection. */
const BODY_BYTES = 8 * 1024 * 1024;
/** Longer base64 does not pass through `JSON.stringify`, which would only copy it, slowly. */
const SPLICED_CHARACTERS = 4096;
const FIELD = '"body":"';

export function encode(body: Body): string {
  const payload = body["payload"] as Body | undefined;
  const base64 = payload?.["body"];
  if (typeof base64 !== "string" || base64.length <= SPLICED_CHARACTERS) {
    return checkSize(stringify(body));
  }
  // No string value can contain these quotes, and the attributes come later.
  const around = stringify({ ...body, payload: { ...payload, body: "" } });
  const place = around.indexOf(FIELD) + FIELD.length;
  return checkSize(around.slice(0, place) + base64 + around.slice(place));
}

function stringify(body: Body): string {
  const encoded = JSON.stringify(body);
  // JSON makes null of a number that is not finite, and a node would take its default.
  if (encoded.includes(":null")) {
    JSON.stringify(body, (field, value: unknown) => {
      if (typeof value === "number" && !Number.isFinite(value)) {
        throw new InvalidArgument("must be a finite number", field);
      }
      return value;
    });
  }
  return encoded;
}

function checkSize(encoded: string): string {
  // Most bodies are far below the limit, whatever their characters.
  const size = encoded.length * 3 <= BODY_BYTES ? 0 : new TextEncoder().encode(encoded).length;
  if (size > BODY_BYTES) {
    throw new PayloadTooLarge(BODY_BYTES, size);
  }
  return encoded;
}
