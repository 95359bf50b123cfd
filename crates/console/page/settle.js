// The buttons with which an operator or a team settles a record in progress.

import { call, maySettle } from "./api.js";
import { confirm } from "./confirm.js";
import { byId } from "./dom.js";
import { PRINCIPAL_HASH } from "./rows.js";

const TWICE =
  "This does not stop the holder, but its result will be refused. If it is still running or has had its side effect, the action can happen twice.";

const ENDS = [
  {
    id: "force-complete",
    verb: "Complete",
    effect:
      "This records that the action has happened. Duplicates will not run it again, and get the result that you enter, if any.",
    completes: true,
  },
  {
    id: "hand-over",
    verb: "Hand over",
    effect: `The next caller takes over the record, and sees that the action may have run. ${TWICE}`,
  },
  {
    id: "force-release",
    verb: "Release by force",
    effect: `The next caller runs the action as if it had never begun. ${TWICE}`,
  },
];

export function offerEnds(name, { state, token, holder, lease_left_ms } = {}) {
  const isHttp = PRINCIPAL_HASH.test(name.scope);
  byId("settle").hidden = !maySettle(name.scope);
  for (const { id, verb, effect, completes } of ENDS) {
    const change = async (form) => {
      const payload = completes ? payloadOf(form, isHttp) : undefined;
      const body = { ...name, token, reason: form.reason.value, payload };
      const { outcome } = await call("POST", id.replace("-", "_"), body);
      if (outcome === "already_complete")
        return "The record was already complete. Its result is unchanged.";
    };
    byId(id).disabled = state !== "in_progress" || (completes && lease_left_ms > 0);
    byId(id).onclick = () =>
      confirm({
        title: `${verb}: token ${token}${holder && ` of ${holder}`}?`,
        effect: `Scope ${JSON.stringify(name.scope)}, key ${JSON.stringify(name.key)}. ${effect}`,
        fields: completes ? ["reason", "text", "type", isHttp && "status"] : ["reason"],
        check: (form) =>
          form.reason.value.trim() === ""
            ? "Enter a reason for the audit log."
            : completes && checkResult(form, isHttp),
        change,
      });
  }
}

/** A result that callers cannot read would fail each retry until the record expires. */
function checkResult({ text, type, status }, isHttp) {
  if (text.value === "") return;
  if (isHttp && status.value === "") return "A response needs its HTTP status.";
  try {
    if (/[/+]json\s*(;|$)/i.test(type.value)) JSON.parse(text.value);
  } catch {
    return "The result is not valid JSON. Correct it, or change its media type.";
  }
}

function payloadOf({ text, type, status }, isHttp) {
  const payload = text.value === "" ? null : { text: text.value, type: type.value.trim() || null };
  if (!isHttp || status.value === "") return payload;
  const attributes = { "http-response": "1", status: `${status.valueAsNumber}`, fields: "" };
  return { ...payload, attributes };
}
