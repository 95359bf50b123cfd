// Records as rows of a table.

import { bad, html, namedRow } from "./dom.js";
import { distinct, duration, words } from "./format.js";

/** The end of a scope of the proxy or a middleware. */
export const PRINCIPAL_HASH = /(\.[0-9a-f]{8})[0-9a-f]{56}$/;

const shortScope = (scope) => scope.replace(PRINCIPAL_HASH, "$1…");

export const isExpired = (record) => record.lease_left_ms === 0;

/** The TTL of a record that is handed over in a manual scope. */
export const UNTIL_TAKEN = Number.MAX_SAFE_INTEGER - 1;

/** Only an abandon or a hand-over ends a lease where it began. */
export const wasEnded = (record) =>
  record.state === "in_progress" && record.lease_until_ms === record.acquired_ms;

/** Outside manual scopes, only a record's `lastCommand` tells a hand-over from an abandon. */
export function stateOf(record, lastCommand) {
  if (!wasEnded(record)) return isExpired(record) ? "lease expired" : words(record.state);
  if (record.ttl_until_ms === UNTIL_TAKEN || lastCommand === "hand_over") return "handed over";
  const isAbandoned = record.ttl_until_ms > UNTIL_TAKEN || lastCommand?.startsWith("abandon");
  return isAbandoned ? "abandoned" : "abandoned or handed over";
}

export const oldestFirst = (one, other) =>
  one.acquired_ms - other.acquired_ms || one.token - other.token;

/** A row for the table body with this id. */
export function recordRow(id, record, now_ms) {
  const { scope, key, holder, token } = record;
  return namedRow(id, [
    html(
      "a",
      { href: `#record?${new URLSearchParams({ scope, key })}`, class: "name" },
      distinct(key),
    ),
    html("span", { title: scope, class: "name" }, distinct(shortScope(scope))),
    isExpired(record) ? bad(stateOf(record)) : stateOf(record),
    holder,
    token,
    duration(now_ms - (record.acquired_ms ?? record.completed_ms)),
  ]);
}
