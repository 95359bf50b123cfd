// The page of one record.

import { fitsPath, get, keysPath, may, repeat } from "./api.js";
import { bad, byId, fact, update } from "./dom.js";
import { distinct, duration, size } from "./format.js";
import { showHistory } from "./history.js";
import { UNTIL_TAKEN, stateOf, wasEnded } from "./rows.js";
import { offerEnds } from "./settle.js";

const PREVIEW_BYTES = 16 * 1024;
const POLL_MS = 2000;
/** A large result is read less often, so that an open page costs at most this much. */
const BYTES_PER_MS = 32;
/** The ttls that never end, under the steal policy "manual". */
const NEVER = new Map([
  [Number.MAX_SAFE_INTEGER, "never: only an operator ends this lease"],
  [UNTIL_TAKEN, "never: it waits for the next caller"],
]);

export function openRecord(signal, asked) {
  const name = { scope: asked.get("scope") ?? "", key: asked.get("key") ?? "" };
  byId("record-name").textContent = `${distinct(name.scope)} / ${distinct(name.key)}`;
  for (const part of ["facts", "payload", "history", "history-note"]) byId(part).replaceChildren();
  const read = reader(name, signal);
  let record, readAt, version;
  let commands = [];
  const draw = () =>
    record && update(byId("facts"), facts(record, performance.now() - readAt, commands).map(fact));
  offerEnds(name);
  showHistory(name, signal, (found) => (commands = found));
  repeat(signal, async () => {
    record = await read();
    readAt = performance.now();
    if (signal.aborted) return 0;
    draw();
    offerEnds(name, record);
    if (version !== `${record.state} ${record.token}`) {
      version = `${record.state} ${record.token}`;
      byId("payload").textContent = preview(record);
    }
    if (record.isDenied) return 60e3;
    return Math.max(POLL_MS, (record.payload?.body.length ?? 0) / BYTES_PER_MS);
  });
  repeat(signal, draw);
}

/** Reads a record. The role "operator" may only list, and so sees all but the payload. */
function reader({ scope, key }, signal) {
  let mayRead = fitsPath(scope) && fitsPath(key) && (may("read") || may("run"));
  const [path, query] = fitsPath(scope)
    ? [keysPath(scope), { prefix: key, page_size: 1 }]
    : ["find", { scope_prefix: scope, key }];
  return async function read() {
    try {
      if (mayRead) return await get(`${path}/${encodeURIComponent(key)}`, {}, signal, scope);
      const { records, at } = await get(path, query, signal, scope);
      const found = records.find((record) => record.scope === scope && record.key === key);
      if (found === undefined)
        return { state: "absent", why: "Not in this node's listing, which may lag." };
      return { ...found, at };
    } catch (problem) {
      if (problem.code === "absent") return { state: "absent" };
      const isDenied = problem.code === "permission_denied";
      if (!isDenied || !mayRead) return { state: "unknown", why: problem.message, isDenied };
      mayRead = false;
      return read();
    }
  };
}

function facts(record, elapsed_ms, commands) {
  if (record.at === undefined)
    return [
      ["State", record.state],
      ["Note", record.why ?? "The next acquire is granted."],
    ];
  const now = record.at.now_ms + elapsed_ms;
  const ago = (ms) => `${duration(now - ms)} ago`;
  const ends = (ms) => (ms > now ? `in ${duration(ms - now)}` : bad(ago(ms)));
  const times =
    record.state === "complete"
      ? { Completed: ago(record.completed_ms), Expires: ends(record.expires_ms) }
      : {
          Acquired: ago(record.acquired_ms),
          "Lease ends": ends(record.lease_until_ms),
          "TTL ends": NEVER.get(record.ttl_until_ms) ?? ends(record.ttl_until_ms),
        };
  return Object.entries({
    State: stateOf(record, commands.find(({ refused }) => !refused)?.command),
    [wasEnded(record) ? "Last holder" : "Holder"]: record.holder || null,
    Token: record.token,
    ...times,
    Fingerprint: record.fingerprint,
    Checked: `${duration(elapsed_ms)} ago`,
  });
}

/** Always text, whatever the type says. */
function preview({ scope, key, state, payload }) {
  if (state !== "complete") return "Only a complete record has a payload.";
  if (payload === undefined)
    return fitsPath(scope) && fitsPath(key)
      ? `Hidden: this credential lacks the permission “read” on “${scope}”.`
      : "A browser cannot request the payload of this name. Use tenure get.";
  if (payload === null) return "The action stored no payload.";
  const body = atob(payload.body);
  const bytes = Uint8Array.from(body.slice(0, PREVIEW_BYTES), (byte) => byte.charCodeAt(0));
  const cut = body.length > PREVIEW_BYTES ? `, the first ${size(PREVIEW_BYTES)} shown` : "";
  const attributes = Object.entries(payload.attributes).map((pair) => pair.join(": "));
  return [
    `${payload.type ?? "no type"}, ${size(body.length)}${cut}`,
    ...attributes,
    "",
    new TextDecoder().decode(bytes),
  ].join("\n");
}
