// The dialog before each change.

import { byId } from "./dom.js";

const [dialog, form, result, close, confirmed] = ["", "-form", "-result", "-close", "-do"].map(
  (part) => byId(`confirm${part}`),
);
close.onclick = () => dialog.close();

/**
 * Says the `effect` of a change, and asks for the named `fields`. If the operator agrees and `check`
 * returns no objection, calls `change` with the form. That may return a text to show.
 */
export function confirm({ title, effect, fields = [], check, change }) {
  form.reset();
  byId("confirm-title").textContent = title;
  byId("confirm-effect").textContent = effect;
  for (const label of form.querySelectorAll("label"))
    label.hidden = label.control.disabled = !fields.includes(label.control.name);
  [result.textContent, close.textContent, confirmed.disabled] = ["", "Cancel", false];
  form.onsubmit = async function submit(event) {
    event.preventDefault();
    result.textContent = check?.(form) || "";
    if (result.textContent) return;
    [result.textContent, close.textContent, confirmed.disabled] = ["Working…", "Close", true];
    close.focus();
    const [text, isDone] = await change(form).then(
      (said) => [typeof said === "string" ? said : "Done.", true],
      (problem) => [explain(problem), false],
    );
    // The dialog may be about another change by now.
    if (form.onsubmit === submit) [result.textContent, confirmed.disabled] = [text, isDone];
  };
  dialog.showModal();
}

function explain(problem) {
  const outcome = problem.isRefused
    ? "Refused: nothing was changed."
    : "Outcome unknown: the change may still take effect.";
  return `${outcome} ${problem.message}`;
}
