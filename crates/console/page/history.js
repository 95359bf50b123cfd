// The history of a record: its commands and their outcomes, newest first.

import { fitsPath, get, keysPath, repeat } from "./api.js";
import { bad, byId, html, namedRow, update } from "./dom.js";
import { timeOfDay, words } from "./format.js";

/** The most pages that one click reads. The last page has the incidents from before the log. */
const PAGES = 50;
const POLL_MS = 3000;
/** The least pause between two searches, as a multiple of the time of one. It bounds the cost. */
const REST = 20;

/** Keeps the history current until `signal`. Calls `onCommands` with all that it has found. */
export function showHistory({ scope, key }, signal, onCommands) {
  const [note, more] = [byId("history-note"), byId("more-history")];
  more.hidden = true;
  if (!fitsPath(scope) || !fitsPath(key)) {
    note.textContent = "A browser cannot request the history of this name. Use tenure history.";
    return;
  }
  const path = `${keysPath(scope)}/${encodeURIComponent(key)}/history`;
  // `oldest` is where the search continues. The newest page began at `newest` when it was read.
  let [commands, oldest, newest, asOf] = [[], undefined, undefined, undefined];

  /** Reads pages from `before` back to `until`. Returns their commands, and where each began. */
  async function read(before, until) {
    const [found, starts] = [[], []];
    do {
      const page = await get(path, before ? { before } : {}, signal, scope);
      found.push(...page.commands.map((command) => ({ ...command, date: dateOf(command) })));
      starts.push((before = page.next_before));
    } while (before > until && starts.length < PAGES);
    return [found, starts];
  }

  async function readNewer() {
    const [found, starts] = await read(undefined, newest ?? 0);
    const isJoined = newest !== undefined && (starts.at(-1) ?? 0) <= newest;
    if (!isJoined) [commands, oldest] = [[], starts.at(-1)];
    const known = commands[0]?.index ?? -1;
    commands.unshift(...found.filter(({ index }) => index > known));
    [newest, asOf] = [starts[0] ?? 0, timeOfDay()];
  }

  async function readOlder() {
    const [found, starts] = await read(oldest, 0);
    commands.push(...found);
    oldest = starts.at(-1);
  }

  /** Returns the pause before the next search. */
  async function show(search) {
    const started = performance.now();
    try {
      await search();
      update(byId("history"), merged(commands).map(line));
      onCommands(commands);
      note.textContent = `As of ${asOf}, newest first. Older commands may have left this node's log. Most duplicates never enter it.`;
      more.hidden = oldest === null;
    } catch (problem) {
      if (signal.aborted) return 0;
      note.textContent = `${asOf ? `As of ${asOf}.` : "Not shown."} ${problem.message}`;
      // Each refusal is a line in the audit.
      if (problem.code === "permission_denied") return 3600e3;
    }
    return Math.max(POLL_MS, (performance.now() - started) * REST);
  }

  // One search at a time, because both change `commands`.
  let last = Promise.resolve();
  const enqueue = (search) => (last = last.then(() => show(search)));
  more.onclick = () => enqueue(() => oldest !== null && readOlder());
  note.textContent = "Searching the log…";
  repeat(signal, () => enqueue(readNewer));
}

/** One line for each run of heartbeats. */
function merged(commands) {
  const events = [];
  for (const event of commands) {
    if (repeats(events.at(-1), event)) events.at(-1).times++;
    else events.push({ ...event, times: 1 });
  }
  return events;
}

const repeats = (last, event) =>
  event.command.startsWith("extend") &&
  ["command", "token", "outcome"].every((name) => last?.[name] === event[name]);

/** Cluster time stops during an outage, so only the age gives a date. */
const dateOf = ({ age_ms, stamp_ms }) =>
  typeof age_ms === "number"
    ? new Date(Date.now() - age_ms).toISOString().replace("T", " ").slice(0, 19)
    : `cluster time ${stamp_ms}`;

function line({ index, date, command, times, holder, token, ...end }) {
  const name = times > 1 ? `${words(command)} (${times} times)` : words(command);
  return namedRow("history", [index, date, name, holder, token, verdict(end)]);
}

function verdict({ outcome = "unknown", refused, took_over }) {
  if (refused) return bad(`refused: ${words(outcome)}`);
  if (outcome === "purged_unfinished") return bad(words(outcome));
  if (outcome !== "stolen") return words(outcome);
  const from = took_over ? ` from token ${took_over.token}` : "";
  return html("strong", {}, `took over${from}`, took_over?.holder ? ` of ${took_over.holder}` : "");
}
