// The dialog before each change (UI3).

import { byId } from "./dom.js";

const [dialog, form, result, close, confirmed] = ["", "-form", "-result", "-close", "-do"].map(
  (part) => byId(`confirm${part}`),
);
close.onclick = () => dialog.close();

/** Says the `effect` of a change. If the operator agrees, calls `change` with the reason. */
export function confirm({ title, effect, needsReason = false, change }) {
  form.reset();
  byId("confirm-title").textContent = title;
  byId("confirm-effect").textContent = effect;
  byId("confirm-reason").hidden = !needsReason;
  form.reason.required = needsReason;
  [result.textContent, close.textContent, confirmed.disabled] = ["", "Cancel", false];
  form.onsubmit = async function submit(event) {
    event.preventDefault();
    [result.textContent, close.textContent, confirmed.disabled] = ["Working…", "Close", true];
    close.focus();
    const text = await change(form.reason.value).then(() => "Done.", explain);
    // The dialog may be about another change by now.
    if (form.onsubmit === submit) result.textContent = text;
  };
  dialog.showModal();
}

function explain(problem) {
  const outcome = problem.isRefused
    ? "Refused: nothing was changed."
    : "Unknown: it may still happen.";
  return `${outcome} ${problem.message}`;
}
