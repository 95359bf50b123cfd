/**
 * The payload of a response: the form that the Rust layer `tenure-idempotency` stores, so that both
 * may serve the same keys. Status and header fields are attributes, the body is the payload's body,
 * and the media type is its type.
 *
 * The attributes are `http-response` (the version of this format), `status` (three digits), and
 * either `fields` or `not-kept`. `fields` has a line `name: value` for each header field, in order.
 * `not-kept` is the reason why a response was not stored.
 */

import type { Payload } from "../value/answers.js";

/** Most bytes of the body of a payload. */
export const BODY_BYTES = 1024 * 1024;
/** Most bytes of header fields: the limit for all attributes of a payload, less the others. */
const FIELDS_BYTES = 16 * 1024 - 256;
/** Longest type of a payload. */
const TYPE_BYTES = 255;

/** A header field. Its name is in lower case, and each character of its value is a byte. */
export type Field = readonly [name: string, value: string];

export interface Head {
  readonly status: number;
  readonly fields: readonly Field[];
}

/** A whole response. */
export interface Reply extends Head {
  readonly body: Uint8Array;
}

/** Why a response is not stored. */
export type NotKept = "body-too-large" | "fields-too-large" | "body-broken" | "hook-failed";

/** The fields of `all` that are not in `outer`: those that a handler has set or changed. */
export function withoutOuter(all: readonly Field[], outer: readonly Field[]): Field[] {
  return all.filter(([name, value]) => !outer.some((one) => one[0] === name && one[1] === value));
}

/**
 * Header fields that belong to one connection or one message, not to its content. A replay is
 * another message on another connection (RFC 9110 sections 6.6.1 and 7.6.1).
 */
const OF_ONE_MESSAGE = [
  "connection",
  "te",
  "trailer",
  "transfer-encoding",
  "upgrade",
  "proxy-authenticate",
  "keep-alive",
  "proxy-connection",
  // The stored body has its own length.
  "content-length",
  "date",
];

/** The field with the host name of the first request. */
export const HOST_FIELD = "tenure-host";

/**
 * The fields that no handler can store, and no replay has. A cookie could restore a session that has
 * ended, and Next.js repeats cookies in a header of its own. Only the proxy stores a path.
 */
export const UNREPLAYED = ["set-cookie", "x-middleware-set-cookie", HOST_FIELD, "tenure-path"];

/** The payload for a response, without the fields named in `leftOut`. */
export function write(
  { body, fields, status }: Reply,
  leftOut: readonly string[],
  host?: string,
): Payload {
  if (body.length > BODY_BYTES) {
    return mark(status, "body-too-large");
  }
  const types = fields.filter(([name]) => name === "content-type").map(([, value]) => value);
  const [type = ""] = types;
  const isType = types.length === 1 && /^[!-~]([\t -~]*[!-~])?$/.test(type);
  const hasType = isType && type.length <= TYPE_BYTES;
  const named = fields
    .filter(([name]) => name === "connection")
    .flatMap(([, value]) => value.split(","))
    .map((name) => name.trim().toLowerCase());
  const dropped = new Set([
    ...OF_ONE_MESSAGE,
    ...named,
    ...leftOut.map((name) => name.toLowerCase()),
    ...UNREPLAYED,
  ]);
  if (hasType) {
    dropped.add("content-type");
  }
  const kept = fields.filter(([name]) => !dropped.has(name));
  const lines = kept.map(([name, value]) => `${name}: ${value}\n`).join("");
  const all = host === undefined ? lines : `${lines}${HOST_FIELD}: ${host}\n`;
  return new TextEncoder().encode(lines).length > FIELDS_BYTES
    ? mark(status, "fields-too-large")
    : { body, type: hasType ? type : null, attributes: { ...form(status), fields: all } };
}

/** The payload for a response that is not stored. */
export function mark(status: number, why: NotKept): Payload {
  return { body: new Uint8Array(), type: null, attributes: { ...form(status), "not-kept": why } };
}

/** Undefined unless the payload is a {@link mark}. */
export function whyNotKept({ attributes }: Payload): NotKept | undefined {
  return attributes["not-kept"] as NotKept | undefined;
}

function form(status: number): Record<string, string> {
  return { "http-response": "1", status: String(status) };
}

/**
 * The response in a payload, or only its status if it was not kept. Undefined if {@link write} and
 * {@link mark} cannot have made the payload.
 */
export function read(payload: Payload | null): Reply | { notKept: number } | undefined {
  const {
    fields,
    "http-response": version,
    "not-kept": notKept,
    status = "",
    ...others
  } = payload?.attributes ?? {};
  if (payload === null || version !== "1" || Object.keys(others).length > 0) {
    return undefined;
  }
  if (!/^[1-9]\d\d$/.test(status)) {
    return undefined;
  }
  if (notKept !== undefined) {
    return { notKept: Number(status) };
  }
  const lines = fields?.split("\n").slice(0, -1).map(readField);
  if (!lines?.every((field) => field !== undefined)) {
    return undefined;
  }
  const type: Field[] = payload.type === null ? [] : [["content-type", payload.type]];
  return { status: Number(status), fields: [...type, ...lines], body: payload.body };
}

function readField(line: string): Field | undefined {
  const [, name, value] = /^([!#$%&'*+.^_`|~0-9a-z-]+): ([\t -~\x80-\xff]*)$/.exec(line) ?? [];
  return name === undefined || value === undefined ? undefined : [name, value];
}
