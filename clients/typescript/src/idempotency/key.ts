/**
 * Reads the header field with the key. The draft asks for an Item of RFC 9651 that is a String,
 * which is in double quotes. Most clients send the key alone. Both are the same key.
 */

import { PLACEHOLDER_KEYS, PLACEHOLDER_RULE } from "../value/placeholders.js";

/** Longest key of a record. */
const KEY_CHARACTERS = 255;

const STRING = String.raw`"(?:[ !#-\[\]-~]|\\["\\])*"`;
const VALUES = [
  STRING,
  String.raw`-?\d{1,15}`,
  String.raw`-?\d{1,12}\.\d{1,3}`,
  String.raw`@-?\d{1,15}`,
  String.raw`[A-Za-z*][!#$%&'*+.^_\x60|~0-9A-Za-z:/-]*`,
  String.raw`:[A-Za-z0-9+/=]*:`,
  String.raw`\?[01]`,
  String.raw`%"(?:[ !#$&-~]|%[0-9a-f]{2})*"`,
];
const PARAMETER = String.raw`; *[a-z*][a-z0-9_.*-]*(?:=(?:${VALUES.join("|")}))?`;
/** A string with parameters. They are checked but ignored, because the field defines none. */
const ITEM = new RegExp(`^(${STRING})(?:${PARAMETER})*$`);
/**
 * A key that is sent without quotes. Commas, semicolons and quotes are refused: a proxy may have
 * joined several fields, or it may be a broken form of the quoted one.
 */
const ALONE = /^[!#-+\--:<-~]*$/;

/** The key of a request, or why its header field is none. */
export type ReadKey = { readonly key: string } | { readonly malformed: string };

/** Reads the key of a request, if it has one. If it `isStrict`, only the quoted form is a key. */
export function readKey(fields: readonly string[], isStrict: boolean): ReadKey | undefined {
  const [field] = fields;
  if (field === undefined) {
    return undefined;
  }
  if (fields.length > 1) {
    return { malformed: "the request has several Idempotency-Key headers" };
  }
  const trimmed = field.replace(/^[ \t]+|[ \t]+$/g, "");
  const isQuoted = isStrict || trimmed.startsWith('"');
  const key = isQuoted ? quoted(trimmed) : ALONE.exec(trimmed)?.[0];
  if (key === undefined) {
    return { malformed: isQuoted ? NO_STRING : NO_KEY };
  }
  if (key === "" || key.length > KEY_CHARACTERS) {
    return { malformed: `it must have 1 to ${String(KEY_CHARACTERS)} characters` };
  }
  if (PLACEHOLDER_KEYS.includes(key)) {
    return { malformed: `it ${PLACEHOLDER_RULE}` };
  }
  return key.trim() === "" ? { malformed: "it must not be blank" } : { key };
}

const NO_STRING = 'it must be a structured-field string, in double quotes: "8e03978e-40d5"';
const NO_KEY =
  "it must be one key without spaces, commas, semicolons and quotes, 8e03978e-40d5, or a " +
  'structured-field string, "8e03978e-40d5"';

function quoted(field: string): string | undefined {
  return ITEM.exec(field)?.[1]?.slice(1, -1).replace(/\\(.)/g, "$1");
}
