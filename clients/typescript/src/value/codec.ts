/** Encodes results as payloads, and decodes them. */

import type { Payload } from "./answers.js";
import { fromUtf8, toUtf8 } from "./bytes.js";
import { InvalidArgument, NoResult, PayloadTooLarge } from "./errors.js";
import { toJson, toSpacedJson } from "./exact.js";
import { parseJson } from "./numbers.js";
import { type Shape, revive } from "./shape.js";
import { parseSpaced } from "./spaced.js";

/** The type of a payload which means that the action ran, but its result was not kept. */
const NO_RESULT = "application/vnd.tenure.no-result";
/** The attribute that says why. Alone, it means the same. */
const UNWRITTEN = "tenure-unwritten";
/** The attribute of JSON that `spaced.ts` has marked. Stored records have this name. */
const SPACED = "tenure-bigints";

/**
 * Serializes results for storage, and deserializes them for duplicates. A decoded value should
 * equal the encoded value.
 */
export interface Codec {
  /**
   * Serializes a result, or returns null to store no result. Throws if the value cannot be encoded.
   */
  encode(value: unknown): Payload | null;
  /**
   * Deserializes a stored result. `payload` is null if the record was completed without one. Throw
   * if the payload cannot be decoded: `once` then throws `NoResult`, except that for a null payload
   * its result is undefined.
   */
  decode(payload: Payload | null): unknown;
}

/**
 * The default codec, which stores results as JSON. A bigint, a `Date`, a `Uint8Array` and a
 * `Buffer` keep their types in a replay. Any other value with `toJSON` is replayed as what `toJSON`
 * returns. Other classes are not restored, and undefined is dropped from an object and becomes null
 * in an array. The codec throws for a value without a JSON form, such as NaN, a `Map` or a
 * `Response`, and for a stored number that JavaScript would round.
 *
 * An action that returns nothing leaves no payload, and a record without one reads as undefined.
 */
export const json = jsonWith({});

/** Makes a JSON codec. With `dates: "text"`, a `Date` is replayed as its ISO string instead of a `Date`. */
export function jsonWith({ dates = "date" }: { readonly dates?: "date" | "text" }): Codec {
  if (!["date", "text"].includes(dates)) {
    throw new InvalidArgument('must be "date" or "text"', "dates");
  }
  return {
    encode: (value) => {
      if (value === undefined) {
        return null;
      }
      const { isSpaced, text } = toSpacedJson(value);
      const attributes = isSpaced ? { [SPACED]: "spaced" } : {};
      return { body: toUtf8(text), type: "application/json", attributes };
    },
    decode: (payload) => {
      if (payload === null) {
        return undefined;
      }
      // A codec that wraps this one may pass only a body.
      const { attributes = {} } = payload as Partial<Payload>;
      const text = fromUtf8(payload.body);
      return SPACED in attributes ? parseSpaced(text, dates === "date") : parseJson(text);
    },
  };
}

/**
 * Creates a codec that stores plain JSON, and restores the types that `shape` describes when it
 * decodes. Encoding throws for a bigint or bytes that `shape` does not name. Use the codec for
 * classes, and for results that other languages store:
 *
 *     jsonOf({ id: BigInt, paidAt: Date, receipts: [Uint8Array] })
 */
export function jsonOf(shape: Shape): Codec {
  const decode = (body: Uint8Array) => revive(parseJson(fromUtf8(body), "bigint"), shape);
  return {
    encode: (value) => {
      if (value === undefined) {
        return null;
      }
      const body = toUtf8(toJson(value, shape));
      return { body, type: "application/json", attributes: {} };
    },
    decode: (payload) => (payload === null ? undefined : decode(payload.body)),
  };
}

/** The payload for a result that is not kept because of `error`. It has no part of the result. */
export function markOf(error: unknown): Payload {
  const isLarge = error instanceof PayloadTooLarge;
  const name = error instanceof Error && /^\w{1,64}$/.test(error.name) ? error.name : typeof error;
  const attributes = {
    error: isLarge ? "too_large" : name,
    [UNWRITTEN]: isLarge ? error.message : "it could not be serialized",
  };
  return { body: new Uint8Array(), type: NO_RESULT, attributes };
}

/** Whether a payload says that the result was not kept. */
export function isMark({ attributes, type }: Payload): boolean {
  return type === NO_RESULT || UNWRITTEN in attributes;
}

/** Decodes the result in a payload. Throws {@link NoResult} if it cannot be had. */
export function decode(codec: Codec, payload: Payload | null): unknown {
  if (payload !== null && isMark(payload)) {
    const why = payload.attributes[UNWRITTEN] ?? "it could not be serialized";
    throw new NoResult(`its result was not kept: ${why}`, payload, undefined, true);
  }
  try {
    return codec.decode(payload);
  } catch (error) {
    // An operator completes without a payload, whatever the codec expects.
    if (payload === null) {
      return undefined;
    }
    throw new NoResult("the codec cannot decode the stored result", payload, error);
  }
}
