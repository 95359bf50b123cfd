// The first page for a credential that may not see the cluster: its scopes, and their first records.

import { get, listable, may, repeat } from "./api.js";
import { bad, byId, update } from "./dom.js";
import { patterns } from "./format.js";
import { recordRow } from "./rows.js";

const POLL_MS = 10e3;
const ROWS = 10;

/** The level and the text of the line at the top. */
export const standing = () =>
  may("list")
    ? ["", `Showing only the scopes that this credential may list: ${patterns(listable())}`]
    : [
        "warn",
        "This credential may not list records or view the cluster. Log in with the role team:SCOPE or reader:SCOPE.",
      ];

export function watchRecords(signal) {
  if (!may("list")) return;
  const draw = (rows, note) => {
    update(byId("own"), rows);
    byId("own-table").hidden = rows.length === 0;
    update(byId("own-note"), [note]);
  };
  repeat(signal, async () => {
    try {
      const { records, next_page_token, at } = await get("records", { page_size: ROWS }, signal);
      const rows = records.map((record) => recordRow("own", record, at.now_ms));
      const all = rows.length === 0 ? "None in your scopes." : `${rows.length} in your scopes.`;
      draw(rows, next_page_token === null ? all : `The first ${rows.length}, by scope and key.`);
    } catch (problem) {
      if (!signal.aborted) draw([], bad(`Currently unknown. ${problem.message}`));
    }
    return POLL_MS;
  });
}
