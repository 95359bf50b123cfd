// Finds records by scope and prefix. The node shows only what the credential may list.

import { fitsPath, get, keysPath } from "./api.js";
import { bad, byId, html, namedRow } from "./dom.js";
import { duration, words } from "./format.js";

/** The most pages that one click reads. A page may be empty if few records match. */
const PAGES = 20;

const [form, found, note, more] = ["search", "found", "found-note", "more-records"].map(byId);

form.oninput = () => (form.scope.required = form.prefix.value !== "");
form.onsubmit = (event) => {
  event.preventDefault();
  // Setting the hash would do nothing for the same search again.
  history.pushState(null, "", `#search?${new URLSearchParams(new FormData(form))}`);
  dispatchEvent(new Event("hashchange"));
};

export function openSearch(signal, asked) {
  const [scope, prefix, state] = ["scope", "prefix", "state"].map(
    (name) => (form[name].value = asked.get(name) ?? ""),
  );
  const [path, query] =
    scope && fitsPath(scope) ? [keysPath(scope), { prefix, state }] : ["records", { state }];
  const matches = (record) => (!scope || record.scope === scope) && record.key.startsWith(prefix);
  const none =
    scope || state
      ? "No record matches."
      : "No records that you may list. Make one: tenure acquire mail order-1";
  const search = async () => {
    const before = found.rows.length;
    [note.textContent, more.hidden] = ["Searching…", true];
    try {
      for (
        let read = 0;
        read < PAGES && query.page_token !== null && found.rows.length === before;
        read++
      ) {
        const page = await get(path, query, signal);
        found.append(...page.records.filter(matches).map((record) => line(record, page.at.now_ms)));
        query.page_token = page.next_page_token;
      }
      more.hidden = query.page_token === null;
      const { length } = found.rows;
      note.textContent =
        more.hidden && length === 0 ? none : `${length} found${more.hidden ? "" : " so far"}.`;
    } catch (problem) {
      if (!signal.aborted) note.textContent = problem.message;
    }
  };
  found.replaceChildren();
  more.onclick = search;
  search();
}

function line({ scope, key, state, holder, token, ...times }, now_ms) {
  const link = html("a", { href: `#record?${new URLSearchParams({ scope, key })}` }, key);
  const age = duration(now_ms - (times.acquired_ms ?? times.completed_ms));
  return namedRow("found", [
    link,
    scope,
    times.lease_left_ms === 0 ? bad("lease is over") : words(state),
    holder,
    token,
    age,
  ]);
}
