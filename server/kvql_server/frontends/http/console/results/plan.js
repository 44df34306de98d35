// Draws the result of EXPLAIN. Rows flow from the top down, and a further input of a stage joins it from the right.

import { el } from "../base/dom.js";
import { store } from "../base/store.js";
import { numberOf } from "../base/values.js";
import { counted, duration } from "../base/words.js";

export const isPlan = ({ columns }) => /^stage,detail(,rows,time_ms)?$/.test(columns.map(({ name }) => name).join());

/** Matches the words with which a plan names a namespace, and quoted texts, so that they can be skipped. */
const SOURCE = /'[^']*'|\b(every pair |all pairs )?(of|from|into) namespace ([\w.$-]+)/g;

function withTables(detail) {
  return detail.replace(SOURCE, (whole, pairs = "", word, name) =>
    store.noun(name) === "row" ? `${pairs.replace("pair", "row")}${word} table ${name}` : whole,
  );
}

export function plan({ rows }) {
  const stages = rows.map(([stage, detail, count, time]) => {
    const name = String(stage).trimStart();
    return { name, detail, count, ms: numberOf(time), level: (String(stage).length - name.length) >> 1 };
  });
  const times = stages.map(({ ms }) => ms || 0);
  const total = { ms: times.reduce((a, b) => a + b, 0), most: Math.max(...times) };
  return el("div.plan", { tabindex: 0, role: "group", "aria-label": "Plan" }, chain(stages, 0, total));
}

/** Removes the stages of one level from the start of `stages`. An indented run is an input of the stage after it. */
function chain(stages, level, total) {
  const steps = [];
  while (stages[0]?.level >= level) {
    const input = stages[0].level > level && chain(stages, level + 1, total);
    steps.push(el("li", el("div.slot", stages[0]?.level === level && card(stages.shift(), total)), input));
  }
  return el("ol", steps);
}

function card({ name, detail, count, ms }, total) {
  const share = total.ms ? (100 * ms) / total.ms : 0;
  const time = ms >= 0 && `${duration(ms / 1000)} · ${Math.round(share)} %`;
  return el(
    ms > 0 && ms === total.most ? "div.stage.slowest" : "div.stage",
    el(
      "div.title",
      el("b", name),
      el("span.muted", count != null && counted(numberOf(count), "row")),
      el("span", time),
    ),
    detail && el("code", withTables(String(detail))),
    time && el("i", { style: { width: `${share}%` } }),
  );
}
