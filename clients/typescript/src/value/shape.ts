/** Names the types in a result that JSON lacks, and restores them. */

import { fromBase64 } from "./bytes.js";
import { toNumber } from "./numbers.js";
import { builtin } from "./platform.js";

const NodeBuffer = builtin("node:buffer")?.Buffer;
const RFC_3339 = /^([+-]\d\d)?\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/i;

/**
 * Describes the types inside a result, so that `jsonOf` can restore them from plain JSON:
 *
 * - `BigInt`: an integer of any size, stored as a JSON number.
 * - `Date`: stored as RFC 3339 text. A Date has milliseconds, and drops further digits.
 * - `Uint8Array` or `Buffer`: stored as base64.
 * - A function makes the value from its JSON: the `parse` of a schema, or
 *   `(text) => new Decimal(text)`. It is called without `new`, so do not pass a class.
 * - `[shape]` is a list, and `{ name: shape }` an object. Its other fields stay plain JSON values.
 *
 * Null and a missing field fit every shape.
 */
export type Shape =
  | BigIntConstructor
  | DateConstructor
  | Uint8ArrayConstructor
  | (new (text: string) => Uint8Array)
  | ((json: never) => unknown)
  | readonly [Shape]
  | { readonly [name: string]: Shape };

export function namesBytes(shape: unknown): boolean {
  return shape !== undefined && (shape === Uint8Array || shape === NodeBuffer);
}

/** The shape of an item of a list, or of a member of an object. */
export function shapeOf(shape: Shape | undefined, key: string | number): Shape | undefined {
  if (shape === undefined) {
    return undefined;
  }
  const name = typeof key === "number" ? 0 : key;
  const fits = typeof shape === "object" && Array.isArray(shape) === (name === 0);
  return fits && Object.hasOwn(shape, name) ? (shape as Record<string, Shape>)[name] : undefined;
}

/** Restores a value from JSON whose large integers are bigints. Throws if it has another shape. */
export function revive(value: unknown, shape: Shape | undefined): unknown {
  if (value === null) {
    return null;
  }
  if (typeof shape === "function") {
    return convert(value, shape);
  }
  if (shape !== undefined) {
    const isList = Array.isArray(shape);
    expect(
      typeof value === "object" && Array.isArray(value) === isList,
      isList ? "list" : "object",
    );
  }
  if (typeof value !== "object") {
    return typeof value === "bigint" ? toNumber(String(value)) : value;
  }
  if (Array.isArray(value)) {
    return value.map((item, place) => revive(item, shapeOf(shape, place)));
  }
  const members = Object.entries(value);
  return Object.fromEntries(
    members.map(([name, part]) => [name, revive(part, shapeOf(shape, name))]),
  );
}

function convert(value: unknown, type: unknown): unknown {
  if (type === BigInt) {
    expect(typeof value === "bigint" || Number.isSafeInteger(value), "integer");
    return BigInt(value as number);
  }
  if (type === Date) {
    const time = typeof value === "string" && RFC_3339.test(value) ? Date.parse(value) : NaN;
    expect(!Number.isNaN(time), "time with an offset");
    return new Date(time);
  }
  if (namesBytes(type)) {
    const bytes = typeof value === "string" ? fromBase64(value) : undefined;
    expect(bytes !== undefined, "base64");
    return type === NodeBuffer ? NodeBuffer?.from(bytes.buffer) : bytes;
  }
  return (type as (json: unknown) => unknown)(revive(value, undefined));
}

function expect(fits: boolean, what: string): asserts fits {
  if (!fits) {
    throw new TypeError(`a stored value does not match its shape: expected ${what}`);
  }
}
