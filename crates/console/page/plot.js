// Lines over time, with elections and stalls on the time axis.

import { svg } from "./dom.js";

const [LEFT, TOP, BOTTOM] = [56, 8, 30];

/** The next of 1, 2, 4, 10, 20, … so that half of it is a round number, too. */
function roundUp(number) {
  const power = 10 ** Math.floor(Math.log10(number));
  return power * [1, 2, 4, 10].find((step) => step * power >= number);
}

const path = (name, steps) => svg("path", { class: name, d: steps.join("") });
const label = (x, y, anchor, text) => svg("text", { x, y, "text-anchor": anchor }, text);

/** Draws one line for each name. It has a gap where `value` or a sample is missing. */
export function plot(box, { samples, from, to, names, value, format }) {
  const [right, floor] = [box.clientWidth - 3, box.clientHeight - BOTTOM];
  const most = Math.max(
    0,
    ...names.flatMap((name) => samples.map((sample) => value(sample, name) ?? 0)),
  );
  const ceiling = roundUp(Math.max(most, 2));
  const x = (ms) => (LEFT + ((right - LEFT) * Math.max(ms - from, 0)) / (to - from)).toFixed(1);
  const y = (number) => Math.round(floor - ((floor - TOP) * number) / ceiling);

  const line = (name) => {
    let drawnUntil;
    const known = samples.filter((sample) => value(sample, name) !== undefined);
    const steps = known.map((sample) => {
      const point = `${x(sample.unix_ms)} ${y(value(sample, name))}`;
      const follows = drawnUntil === sample.unix_ms - sample.length_ms;
      drawnUntil = sample.unix_ms;
      return follows ? `L${point}` : `M${point}h1`;
    });
    return path(name, steps);
  };
  const band = (sample) =>
    `M${x(sample.unix_ms - sample.length_ms)} ${floor + 7}H${x(sample.unix_ms)}`;
  const elections = samples.filter(
    (sample, place) => place > 0 && sample.term !== samples[place - 1].term,
  );
  const levels = [0, ceiling / 2, ceiling];
  const time = (ms, anchor) =>
    label(x(ms), floor + 26, anchor, new Date(ms).toTimeString().slice(0, 8));
  const scale =
    names.length > 0
      ? levels.map((level) => label(LEFT - 6, y(level) + 4, "end", format(level)))
      : [
          label(
            (LEFT + right) / 2,
            floor / 3,
            "middle",
            samples.length > 0 ? "No requests in this time" : "No data yet",
          ),
        ];

  box.replaceChildren(
    svg(
      "svg",
      { role: "img", "aria-label": `Up to ${format(most)}. Elections: ${elections.length}.` },
      path(
        "grid",
        levels.map((level) => `M${LEFT} ${y(level)}H${right}`),
      ),
      ...scale,
      time(from, "start"),
      time((from + to) / 2, "middle"),
      time(to, "end"),
      ...names.toReversed().map(line),
      path("stall", samples.filter((sample) => sample.slow > 0).map(band)),
      path("leaderless", samples.filter((sample) => sample.leader === null).map(band)),
      path(
        "election",
        elections.map((sample) => `M${x(sample.unix_ms)} ${TOP}V${floor + 10}`),
      ),
    ),
  );
}
