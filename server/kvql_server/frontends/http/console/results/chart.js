// Shows the chart of a sheet, with lists to change its kind and its columns.

import { el, fill } from "../base/dom.js";
import { numberOf, textOf, timeOf } from "../base/values.js";
import { counted, cut, number } from "../base/words.js";
import { bars, histogram, lines } from "./plot.js";
import { BARS_MAX, bins, columnsOf, COMBINED, isDrawn, LINES_MAX, marksOf, ROWS } from "./series.js";

const X_SORTS = { bars: ["text", "time", "number", "json"], lines: ["time", "number"], histogram: ["number"] };

/**
 * Shows the chart in `parent`. `chosen` comes from `choose`, and is changed when the user selects something else. If the
 * sheet is a `part` of a result, this has the words for it.
 */
export function chart(parent, sheet, chosen, part) {
  const columns = columnsOf(sheet);
  const fitting = (sorts) => columns.filter(({ sort }) => sorts.includes(sort)).map(({ at, name }) => [at, name]);
  const xs = fitting(X_SORTS[chosen.kind]);
  if (!xs.some(([at]) => at === chosen.x)) chosen.x = xs[0][0];
  const select = (name, label, options) => {
    const onchange = ({ target }) => {
      chosen[name] = options[target.selectedIndex][0];
      chart(parent, sheet, chosen, part);
      parent.querySelector(`[name=${name}]`).focus();
    };
    const items = options.map(([value, text]) => el("option", { selected: value === chosen[name] }, cut(text, 40)));
    return el("select", { name, "aria-label": label, onchange }, items);
  };
  const kinds = Object.keys(X_SORTS).filter((kind) => fitting(X_SORTS[kind]).length);
  const controls = el(
    "div.controls",
    select(
      "kind",
      "Chart type",
      kinds.map((kind) => [kind, kind[0].toUpperCase() + kind.slice(1)]),
    ),
    "of",
    chosen.kind !== "histogram" && [
      chosen.y !== ROWS &&
        select("combine", "Combine rows", [
          [undefined, "each"],
          ...Object.keys(COMBINED).map((name) => [name, `${name} of`]),
        ]),
      select("y", "Amount", [...fitting(["number"]), [ROWS, "number of rows"]]),
      chosen.kind === "bars" ? "by" : "over",
    ],
    select("x", "Column", xs),
    chosen.kind !== "histogram" &&
      columns.length > 2 && [
        "and",
        select("split", "Second column", [[undefined, "nothing else"], ...fitting(X_SORTS.bars)]),
      ],
  );
  const isTime = columns.find(({ at }) => at === chosen.x).sort === "time";
  const drawn = { bars: drawBars, lines: drawLines, histogram: drawHistogram }[chosen.kind](sheet, chosen, isTime);
  fill(
    parent,
    controls,
    el("h2", titleOf(sheet, chosen)),
    note(part && `Based on ${part}.`),
    drawn ?? el("p.empty", "These columns have no values to plot."),
  );
}

const note = (...parts) => parts.some(Boolean) && el("p.note.muted", parts.filter(Boolean).join(" "));

function titleOf({ names }, { kind, x, y, split, combine }) {
  const amount =
    kind === "histogram" || y === ROWS ? "number of rows" : combine ? `${combine} of ${names[y]}` : names[y];
  return cut(
    `${amount} by ${names[x]}${kind === "histogram" || split === undefined ? "" : ` and ${names[split]}`}`,
    200,
  );
}

function without({ rows }, { y }, xOf) {
  const count = rows.filter((row) => Number.isNaN(xOf(row)) || (y !== ROWS && !isDrawn(numberOf(row[y])))).length;
  return count > 0 && `Skipped ${counted(count, "row")} with no value to plot.`;
}

function drawBars(sheet, chosen) {
  const xOf = (row) => textOf(row[chosen.x] ?? null);
  const all = marksOf(sheet.rows, xOf, chosen);
  if (!all.length) return null;
  // keep the order of the query, unless the bars are not its rows
  if (!all[0].digits || all.length > BARS_MAX) all.sort((a, b) => Math.abs(b.amount) - Math.abs(a.amount));
  const marks = [...Map.groupBy(all.slice(0, BARS_MAX), ({ x }) => x).values()].flat();
  const parts = [...new Set(marks.map(({ part }) => part))];
  const bar = ({ x, part, amount, digits }) => [
    part ? `${x} · ${part}` : x,
    amount,
    digits,
    parts.indexOf(part) % LINES_MAX,
  ];
  const largest = all.length > BARS_MAX && `Showing the largest ${BARS_MAX} of ${number(all.length)}.`;
  return [note(largest, without(sheet, chosen, xOf)), bars(marks.map(bar))];
}

function drawLines(sheet, chosen, isTime) {
  const { x, y } = chosen;
  const xOf = (row) => (isTime ? timeOf(row[x]) : isDrawn(numberOf(row[x])) ? numberOf(row[x]) : NaN);
  const all = [...Map.groupBy(marksOf(sheet.rows, xOf, chosen), ({ part }) => part)];
  if (!all.length) return null;
  const points = (marks) => marks.map((mark) => [mark.x, mark.amount]).sort((a, b) => a[0] - b[0]);
  const named = all.slice(0, LINES_MAX).map(([part, marks]) => [part || (sheet.names[y] ?? "rows"), points(marks)]);
  const legend = named.map(([label], n) => el(`span.series-${n}`, el("i"), cut(label, 30)));
  return [
    note(
      all.length > LINES_MAX && `Showing the first ${LINES_MAX} of ${number(all.length)} lines.`,
      without(sheet, chosen, xOf),
    ),
    lines(titleOf(sheet, chosen), named, { isTime }),
    named.length > 1 && el("p.legend", legend),
  ];
}

function drawHistogram(sheet, { x }) {
  const found = bins(
    sheet.rows.map((row) => numberOf(row[x])),
    36,
  );
  const left = sheet.rows.length - found.reduce((sum, { count }) => sum + count, 0);
  if (!found.length) return null;
  return [
    note(left > 0 && `Skipped ${counted(left, "row")} with no numeric value.`),
    histogram(`Distribution of ${sheet.names[x]}`, found),
  ];
}
