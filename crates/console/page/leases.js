// The leases in progress on the first page: the oldest expired ones, and a count by age.

import { get, may, repeat } from "./api.js";
import { bad, byId, row, update } from "./dom.js";
import { patterns, timeOfDay } from "./format.js";
import { isExpired, oldestFirst, recordRow } from "./rows.js";

const AGES = [
  ["under 10 s", 10e3],
  ["under 1 min", 60e3],
  ["under 10 min", 600e3],
  ["under 1 h", 3600e3],
  ["older", Infinity],
];
/** The pause between two counts, as a multiple of the time of one count. It bounds the cost. */
const REST = 200;
/** The most pages that are read unasked. */
const PAGES = 20;
/** How many expired leases are shown. */
const OLDEST = 5;

export function countLeases(signal) {
  if (!may("list")) return;
  const [note, button] = [byId("ages-note"), byId("count-leases")];
  const count = async (pages) => {
    const ages = AGES.map(([name, below]) => ({ name, below, all: 0, over: 0 }));
    const query = { state: "in_progress", page_size: 1000, page_token: "" };
    const expired = [];
    let now_ms, limits;
    button.disabled = true;
    try {
      for (let read = 1; query.page_token !== null && read <= pages; read++) {
        const page = await get("records", query, signal);
        for (const record of page.records) {
          const age = ages.find(({ below }) => page.at.now_ms - record.acquired_ms < below);
          age.all++;
          if (isExpired(record)) age.over++;
        }
        expired.push(...page.records.filter(isExpired));
        now_ms = page.at.now_ms;
        limits = page.limited_to;
        query.page_token = page.next_page_token;
        draw(ages);
        note.textContent = `Counting: page ${read}…`;
      }
      const time = timeOfDay();
      const isAll = query.page_token === null;
      const extent = isAll ? `as of ${time}` : "among the first records";
      drawExpired(expired, now_ms, limits ? `${extent}, in ${patterns(limits)}` : extent);
      note.textContent = isAll
        ? `As of ${time}, in the scopes that you can list.`
        : "Only the first records are counted. Counting all adds load on the leader.";
      button.textContent = isAll ? "Count again" : "Count all";
    } catch (problem) {
      if (!signal.aborted) {
        note.textContent = `Not counted. ${problem.message}`;
        update(byId("expired-note"), [bad("Currently unknown.")]);
      }
    }
    button.disabled = false;
  };
  // A count of all is not replaced by one of the first pages.
  const asked = new AbortController();
  button.onclick = () => {
    asked.abort();
    count(Infinity);
  };
  draw(AGES.map(([name]) => ({ name })));
  repeat(AbortSignal.any([signal, asked.signal]), async () => {
    const started = performance.now();
    await count(PAGES);
    return Math.min(Math.max((performance.now() - started) * REST, 10e3), 300e3);
  });
}

function drawExpired(expired, now_ms, extent) {
  const oldest = expired.sort(oldestFirst).slice(0, OLDEST);
  update(
    byId("expired"),
    oldest.map((record) => recordRow("expired", record, now_ms)),
  );
  byId("expired-table").hidden = oldest.length === 0;
  update(byId("expired-note"), [expired.length > 0 ? bad(expired.length) : "None", ` ${extent}.`]);
}

function draw(ages) {
  update(
    byId("ages"),
    ages.map(({ name, all, over }) => row([name, all, over > 0 ? bad(over) : over])),
  );
}
