// The quotas on the first page, fullest first. The node returns only those that the caller may see.

import { get, may, repeat } from "./api.js";
import { bad, byId, namedRow, update } from "./dom.js";
import { patterns } from "./format.js";

const POLL_MS = 10e3;
/** A quota is highlighted from this share of its limit on. */
const NEARLY_FULL = 0.9;

const number = (value) => value?.toLocaleString("en");

function share({ used, records }) {
  if (records === null) return 0;
  return records === 0 ? 1 : used / records;
}

function quotaRow(quota) {
  const percent = `${Math.floor(share(quota) * 100)}%`;
  return namedRow("quotas", [
    patterns([quota]),
    `${quota.counting ? "at least " : ""}${number(quota.used)}`,
    number(quota.records),
    quota.records === null ? null : share(quota) >= NEARLY_FULL ? bad(percent) : percent,
    number(quota.per_second),
  ]);
}

export function watchQuotas(signal) {
  if (!may("list") && !may("operate")) return;
  const draw = (quotas, note) => {
    update(byId("quotas"), quotas.sort((a, b) => share(b) - share(a)).map(quotaRow));
    byId("quotas-table").hidden = quotas.length === 0;
    update(byId("quotas-note"), quotas.length === 0 ? [note] : []);
  };
  repeat(signal, async () => {
    try {
      const { quotas } = await get("quotas", {}, signal);
      draw(quotas, may("operate") ? "No quotas are set." : "No quota applies to your scopes.");
    } catch (problem) {
      if (!signal.aborted) draw([], bad(`Currently unknown. ${problem.message}`));
      // Each refusal is a line in the audit log.
      if (problem.code === "permission_denied") return 3600e3;
    }
    return POLL_MS;
  });
}
