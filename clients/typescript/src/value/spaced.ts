/**
 * Marks the types that JSON lacks with spaces before their values. Every JSON parser ignores the
 * spaces, so other languages read plain integers, RFC 3339 times and base64.
 *
 * | spaces | before a number | before a string |
 * |---|---|---|
 * | 1 | bigint | Date |
 * | 2 | | Uint8Array |
 * | 3 | | Buffer |
 */

import { toBase64 } from "./bytes.js";
import { builtin } from "./platform.js";
import { type Shape, revive } from "./shape.js";
import { StandIns } from "./stand-ins.js";

const NodeBuffer = builtin("node:buffer")?.Buffer;
const STRING_TYPES: Shape[] = [Date, Uint8Array, NodeBuffer ?? Uint8Array];
/** All up to the next space outside of a string. */
const UNMARKED = /[^" ]*(?:"[^"\\]*(?:\\.[^"\\]*)*"[^" ]*)*/y;
const MARK = /( +)(-?\d[\d.eE+-]*)?/y;

/** The marked JSON of a value of one of these types. A program's own `toJSON` has priority. */
export function spaced(value: unknown): string | undefined {
  if (typeof value === "bigint") {
    return "toJSON" in BigInt.prototype ? undefined : ` ${String(value)}`;
  }
  if (value instanceof Uint8Array) {
    return `${NodeBuffer?.isBuffer(value) === true ? "   " : "  "}"${toBase64(value)}"`;
  }
  if (value instanceof Date && value.constructor === Date && !Number.isNaN(value.getTime())) {
    const text = `"${value.toISOString()}"`;
    return text === JSON.stringify(value) ? ` ${text}` : undefined;
  }
  return undefined;
}

export function parseSpaced(text: string, revivesDates: boolean): unknown {
  const standIns = new StandIns();
  let [tagged, copied] = ["", 0];
  for (let place = 0; ;) {
    UNMARKED.lastIndex = place;
    UNMARKED.test(text);
    const start = (MARK.lastIndex = UNMARKED.lastIndex);
    const [, spaces, digits] = MARK.exec(text) ?? [];
    if (spaces === undefined) {
      return standIns.parse(tagged + text.slice(copied));
    }
    place = MARK.lastIndex;
    const type = STRING_TYPES[spaces.length - 1];
    let value: unknown;
    if (digits !== undefined) {
      value = BigInt(digits);
    } else if (text[place] === '"' && type !== undefined && (revivesDates || type !== Date)) {
      const token = stringAt(text, place);
      const content: unknown = token.includes("\\") ? JSON.parse(token) : token.slice(1, -1);
      value = revive(content, type);
      place += token.length;
    } else {
      continue;
    }
    tagged += text.slice(copied, start) + standIns.for(value);
    copied = place;
  }
}

/** The JSON of the string that starts here. A time or base64 contains no quote. */
function stringAt(text: string, start: number): string {
  const end = text.indexOf('"', start + 1);
  if (end < 0) {
    throw new SyntaxError("a string has no end");
  }
  return text.slice(start, end + 1);
}
