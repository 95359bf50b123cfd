/** What programs make of a missing value when they turn it into text. All clients have the same lists. */

import { InvalidArgument } from "./errors.js";

export const PLACEHOLDER_PRINCIPALS: readonly string[] = [
  "None",
  "AnonymousUser",
  "anonymousUser",
  "undefined",
  "null",
  "NaN",
  "[object Object]",
  "0",
  "<nil>",
  "00000000-0000-0000-0000-000000000000",
];

export const PLACEHOLDER_KEYS: readonly string[] = ["undefined", "null", "None", "[object Object]"];

export const PLACEHOLDER_RULE =
  "must not be a placeholder for a missing value, such as undefined or null";

/** Throws for a key that all messages without an ID would share. */
export function refusePlaceholder(key: string): string {
  if (PLACEHOLDER_KEYS.includes(key)) {
    throw new InvalidArgument(PLACEHOLDER_RULE, "key");
  }
  return key;
}
