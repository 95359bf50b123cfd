/** Parses JSON without changing a number. Other languages store more digits than a double has. */

import { StandIns } from "./stand-ins.js";

/**
 * Parts of a number that a double may not hold. V8 finds each of them ten times as fast as it finds
 * `[\d.]{16}`, or either of the two.
 */
const SUSPECTS = [
  new RegExp(`${"[\\d.]".repeat(16)}[\\d.eE+-]*`, "g"),
  /\d[eE][+\-\d]\d\d[\d.eE+-]*/g,
];
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/**
 * Throws a RangeError for a number that would come out as another one. With "bigint", each integer
 * beyond 2^53 is a bigint.
 */
export function parseJson(text: string, large?: "bigint"): unknown {
  const value: unknown = JSON.parse(text);
  const isExact = typeof value === "string" || SUSPECTS.every((suspect) => allFit(suspect, text));
  return isExact ? value : parseEachNumber(text, large);
}

/** Whether each match is in a number that fits, or cannot be in a number. */
function allFit(suspect: RegExp, text: string): boolean {
  suspect.lastIndex = 0;
  for (let found = suspect.exec(text); found !== null; found = suspect.exec(text)) {
    let start = found.index;
    while (start > 0 && "0123456789.eE+-".includes(text.charAt(start - 1))) {
      start -= 1;
    }
    const mayBeNumber = start === 0 || ":,[ \t\r\n".includes(text.charAt(start - 1));
    if (mayBeNumber && !fits(text.slice(start, suspect.lastIndex))) {
      return false;
    }
  }
  return true;
}

function fits(token: string): boolean {
  return isInteger(token) ? Number.isSafeInteger(Number(token)) : isDouble(token);
}

/** As {@link parseJson}, for valid JSON. It tells numbers from digits in strings. */
export function parseEachNumber(text: string, large?: "bigint"): unknown {
  const standIns = new StandIns();
  const tagged = text.replace(STRING_OR_NUMBER, (token) => {
    if (token.startsWith('"') || fits(token)) {
      return token;
    }
    if (isInteger(token) && large === "bigint") {
      return standIns.for(BigInt(token));
    }
    toNumber(token);
    return token;
  });
  return tagged === text ? JSON.parse(text) : standIns.parse(tagged);
}

/** The double for which some language writes `token`. Throws a RangeError if there is none. */
export function toNumber(token: string): number {
  if (!isDouble(token)) {
    throw new RangeError("a number does not fit a double: if it is an integer, use jsonOf(BigInt)");
  }
  return Number(token);
}

function isDouble(token: string): boolean {
  const number = Number(token);
  if (!Number.isFinite(number) || String(number) === token) {
    return Number.isFinite(number);
  }
  const given = digits(token);
  // C writes 17 digits of a fraction. An integer must keep its own.
  return (
    given === digits(number.toExponential()) ||
    (!isInteger(token) && given === digits(number.toExponential(16)))
  );
}

function isInteger(token: string): boolean {
  return /^-?\d+$/.test(token);
}

/** The significant digits of a number. */
function digits(text: string): string {
  return /[1-9](?:\d*[1-9])?/.exec(text.replace(/[eE].*|\./g, ""))?.[0] ?? "";
}
