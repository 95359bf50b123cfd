/** The settings `exclude` and `receiptExclude`. */

import { InvalidArgument } from "../value/errors.js";

/** Returns the test of whether one of the patterns matches a whole path. */
export function pathMatcher(patterns: unknown, setting: string): (path: string) => boolean {
  const isPattern = (one: unknown): one is string => typeof one === "string" && /^[/*]/.test(one);
  if (!Array.isArray(patterns) || !patterns.every(isPattern)) {
    throw new InvalidArgument("must be a list of paths that begin with / or *", setting);
  }
  const split = patterns.map((pattern) => pattern.split("*"));
  return (path) => split.some((parts) => matches(parts, path));
}

/** A regular expression would backtrack on a long path. */
function matches([first = "", ...others]: readonly string[], path: string): boolean {
  const last = others.pop();
  if (last === undefined) {
    return path === first;
  }
  let end = first.length;
  for (const part of others) {
    const start = path.indexOf(part, end);
    if (start < 0) {
      return false;
    }
    end = start + part.length;
  }
  return path.startsWith(first) && path.endsWith(last) && end <= path.length - last.length;
}
