/**
 * Writes JSON as `JSON.stringify` does, but throws for values such as NaN, a function or a `Map`,
 * whose contents would be lost.
 */

import { toBase64 } from "./bytes.js";
import { type Shape, namesBytes, shapeOf } from "./shape.js";
import { spaced } from "./spaced.js";

const PRIVATE_FIELD = /\bthis\.#[\w$]+(?![\w$(])/;
/** Classes whose instances have private fields. */
const secretive = new WeakMap<object, boolean>();
/** A deeper value may contain itself. */
const PLAIN_DEPTH = 64;

/** Whether the enumerable fields of an object are all of its state, as far as one can tell. */
function isTransparent(object: object): boolean {
  const prototype = Object.getPrototypeOf(object) as object | null;
  if (Symbol.iterator in object || Symbol.asyncIterator in object) {
    return false;
  }
  if (prototype === null || Object.getPrototypeOf(prototype) === null) {
    return true;
  }
  const tag = Object.prototype.toString.call(object);
  return tag === "[object Object]" && Object.keys(object).length > 0 && !isSecretive(prototype);
}

/** Only the source of a class tells of its private fields. */
function isSecretive(prototype: object | null): boolean {
  if (prototype === null) {
    return false;
  }
  let found = secretive.get(prototype);
  if (found === undefined) {
    const source = String((prototype as { constructor?: unknown }).constructor);
    found =
      PRIVATE_FIELD.test(source) || isSecretive(Object.getPrototypeOf(prototype) as object | null);
    secretive.set(prototype, found);
  }
  return found;
}

/** Throws a TypeError unless JSON can stand for this value. Its members are not looked at. */
export function checkJson(value: unknown): void {
  const isFit =
    typeof value === "object" && value !== null
      ? Array.isArray(value) || isTransparent(value)
      : isAtom(value);
  if (!isFit) {
    throw notJson(value);
  }
}

export function notJson(value: unknown): TypeError {
  const isTyped = typeof value === "bigint" || value instanceof Uint8Array;
  const { name = "object" } =
    (Object(value) as { constructor?: { name?: string } }).constructor ?? {};
  const what = typeof value === "number" || value === undefined ? String(value) : `this ${name}`;
  return new TypeError(`${what} is not JSON${isTyped ? ": name its type with jsonOf" : ""}`);
}

/** What stands for a value in JSON: what its `toJSON` gives. */
export function represent(value: unknown, name: string): unknown {
  const { toJSON } = (value ?? {}) as { toJSON?: unknown };
  if (typeof toJSON !== "function") {
    return value;
  }
  if (value instanceof Date && Number.isNaN(value.getTime())) {
    throw new TypeError("an invalid Date is not JSON");
  }
  return (toJSON as (name: string) => unknown).call(value, name);
}

/**
 * The JSON of a value. Throws a TypeError for what has none. A bigint or bytes have one only where
 * `shape` names them, because only there they are read back.
 */
export function toJson(value: unknown, shape?: Shape): string {
  return writeWhole(value, shape, newState(false));
}

/** As {@link toJson}, with bigints, dates and bytes anywhere: see `spaced.ts`. */
export function toSpacedJson(value: unknown): { text: string; isSpaced: boolean } {
  const state = newState(true);
  return { text: writeWhole(value, undefined, state), isSpaced: state.isSpaced };
}

interface State {
  readonly parents: unknown[];
  readonly allowsSpaced: boolean;
  isSpaced: boolean;
  /** The JSON of the names of fields, which repeat in rows. */
  names?: Map<string, string>;
}

function newState(allowsSpaced: boolean): State {
  return { parents: [], allowsSpaced, isSpaced: false };
}

/** Whether `JSON.stringify` writes what {@link write} would. The two are ten times as fast. */
function isPlain(value: unknown, depth: number): boolean {
  if (typeof value !== "object" || value === null) {
    return isAtom(value);
  }
  const { rawJSON, toJSON } = value as Record<string, unknown>;
  if (depth === PLAIN_DEPTH || toJSON !== undefined || rawJSON !== undefined) {
    return false;
  }
  if (Array.isArray(value)) {
    for (const item of value) {
      if (!isPlain(item, depth + 1)) {
        return false;
      }
    }
    return true;
  }
  if (!isTransparent(value)) {
    return false;
  }
  for (const name in value) {
    // V8 recognizes only this form of the test in such a loop.
    const isOwn = Object.prototype.hasOwnProperty.call(value, name);
    if (isOwn && !isPlain((value as Record<string, unknown>)[name], depth + 1)) {
      return false;
    }
  }
  return true;
}

function isAtom(value: unknown): boolean {
  return typeof value === "number"
    ? Number.isFinite(value)
    : typeof value === "string" ||
        typeof value === "boolean" ||
        value === null ||
        value === undefined;
}

function writeWhole(value: unknown, shape: Shape | undefined, state: State): string {
  const text = isPlain(value, 0)
    ? (JSON.stringify(value) as string | undefined)
    : write(value, "", shape, state);
  if (text === undefined) {
    throw notJson(undefined);
  }
  return text;
}

function write(
  given: unknown,
  name: string,
  shape: Shape | undefined,
  state: State,
): string | undefined {
  const typed = state.allowsSpaced ? spaced(given) : undefined;
  if (typed !== undefined) {
    state.isSpaced = true;
    return typed;
  }
  if (typeof given === "bigint" && shape === BigInt) {
    return String(given);
  }
  if (given instanceof Uint8Array) {
    if (!namesBytes(shape)) {
      throw notJson(given);
    }
    return `"${toBase64(given)}"`;
  }
  const value = represent(given, name);
  checkJson(value);
  if (typeof value !== "object" || value === null) {
    return JSON.stringify(value);
  }
  const { parents } = state;
  if (parents.includes(value)) {
    throw new TypeError("a value that contains itself is not JSON");
  }
  parents.push(value);
  const isList = Array.isArray(value);
  let members = "";
  for (const key of isList ? value.keys() : Object.keys(value)) {
    const part = (value as Record<string, unknown>)[key];
    const text = isAtom(part)
      ? (JSON.stringify(part) as string | undefined)
      : write(part, String(key), shapeOf(shape, key), state);
    if (isList) {
      members += `${members && ","}${text ?? "null"}`;
    } else if (text !== undefined) {
      members += `${members && ","}${quoted(String(key), state)}:${text}`;
    }
  }
  parents.pop();
  return isList ? `[${members}]` : `{${members}}`;
}

function quoted(name: string, state: State): string {
  const names = (state.names ??= new Map<string, string>());
  let text = names.get(name);
  if (text === undefined) {
    names.set(name, (text = JSON.stringify(name)));
  }
  return text;
}
