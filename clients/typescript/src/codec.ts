/** Encodes results as payloads, and decodes them. */

import { Payload, toJson } from "./answers.js";
import { NoResult } from "./errors.js";

/** The type of a payload which means that the action ran, but its result could not be serialized. */
const NO_RESULT = "application/vnd.tenure.no-result";

/** Turns results into payloads and back. A decoded value should equal the encoded one. */
export interface Codec {
  /** May throw anything if the value cannot be encoded. */
  encode(value: unknown): Payload | null;
  /** May throw anything if `payload` does not come from this codec. */
  decode(payload: Payload | null): unknown;
}

/**
 * Stores results as JSON. A duplicate gets only what JSON can store: a Date comes back as text.
 *
 * An action that returns nothing leaves no payload, and a record without one reads as undefined.
 */
export const json: Codec = {
  encode: (value) => (value === undefined ? null : Payload.ofJson(value)),
  decode: (payload) =>
    payload === null ? undefined : (JSON.parse(decodeText(payload.body)) as unknown),
};

function decodeText(body: Uint8Array): string {
  return new TextDecoder("utf-8", { fatal: true }).decode(body);
}

/** The payload for a result that cannot be serialized. */
export function withoutResult(error: unknown): Payload {
  const name = error instanceof Error ? error.name : typeof error;
  return { body: new Uint8Array(), type: NO_RESULT, attributes: { error: name } };
}

/** Decodes the result in a payload. Throws {@link NoResult} if there is none. */
export function decode(codec: Codec, payload: Payload | null): unknown {
  if (payload?.type === NO_RESULT) {
    throw new NoResult("its result could not be serialized then", payload);
  }
  try {
    return codec.decode(payload);
  } catch (error) {
    throw new NoResult("the stored payload is not what the codec reads", payload, error);
  }
}

/**
 * The fingerprint of a request: the SHA-256 of its JSON with sorted keys. Other clients make the
 * same one of the same texts and whole numbers.
 */
export async function fingerprint(value: unknown): Promise<string> {
  return sha256(canonical(JSON.parse(toJson(value))));
}

/** JSON in ASCII, with sorted names. An object of JavaScript would put numbers first. */
function canonical(value: unknown): string {
  if (Array.isArray(value)) {
    return `[${value.map(canonical).join(",")}]`;
  }
  if (typeof value !== "object" || value === null) {
    return ascii(value);
  }
  const members = Object.entries(value).map(([name, part]) => ({
    order: Array.from(name, (char) => char.codePointAt(0)?.toString(16).padStart(6, "0")).join(""),
    text: `${ascii(name)}:${canonical(part)}`,
  }));
  members.sort((one, other) => (one.order < other.order ? -1 : 1));
  return `{${members.map(({ text }) => text).join(",")}}`;
}

function ascii(value: unknown): string {
  const escape = (char: string) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return JSON.stringify(value).replace(/[\u007f-\uffff]/g, escape);
}

/** The SHA-256 of a text or of bytes, in hex digits. */
export async function sha256(data: string | Uint8Array<ArrayBuffer>): Promise<string> {
  const bytes = typeof data === "string" ? new TextEncoder().encode(data) : data;
  const hash = new Uint8Array(await crypto.subtle.digest("SHA-256", bytes));
  return Array.from(hash, (byte) => byte.toString(16).padStart(2, "0")).join("");
}
