// Shows the change of a pair: the old and the new value, or the paths that differ.

import { differences } from "../base/api.js";
import { el } from "../base/dom.js";
import { isObject, kindOf, members, shown, textOf } from "../base/values.js";
import { cut } from "../base/words.js";

const COLOURS = {
  PUT: "added",
  INSERT: "added",
  CREATE: "added",
  DELETE: "removed",
  DROP: "removed",
  EXPIRE: "removed",
};

export const isSummary = (cell) => /^\{"collection": "\w+", "size": \d/.test(cell?.$json);

export const badgeOf = (event) => el(`span.badge.${COLOURS[event] ?? "changed"}`, event);

/** Returns an element for one row of a diff. Each value is shortened to `most` characters. */
export function line([event, path, old, fresh], most = 240) {
  const before = COLOURS[event] === "added" ? undefined : old;
  const after = COLOURS[event] === "removed" ? undefined : fresh;
  // without quotes, the change from 5 to '5' would look like none
  const hasBoth = before !== undefined && after !== undefined;
  const needsQuotes = hasBoth && kindOf(before) !== kindOf(after);
  const side = (cell) => shown(needsQuotes && typeof cell === "string" ? `'${cell}'` : cell, most);
  return el(
    "div.difference",
    path && el("span.name", cut(path, 80)),
    before !== undefined && el("del", side(before)),
    hasBoth && el("span.muted", "→"),
    after !== undefined && el("ins", side(after)),
  );
}

/** Returns a text such as `(id)=(7)` for the first of `values` that is a row of a table, or else the key. */
export function titleOf(shape, key, ...values) {
  const naming = shape?.naming ?? [];
  for (const value of naming.length ? values.filter(isObject) : []) {
    const cells = new Map(members(value));
    if (naming.every((name) => cells.has(name)))
      return `(${naming.join(", ")})=(${naming.map((name) => cut(textOf(cells.get(name)), 60)).join(", ")})`;
  }
  return key;
}

/**
 * Returns a list item for an event such as UPDATE. `aside` stands at the end of its first line. The server compares the
 * values, unless `known` has its answer already.
 */
export function change(event, key, before, after, aside, known) {
  const colour = COLOURS[event] ?? "changed";
  const item = el("li", el("div.title", badgeOf(event), el("span.key.cut", { title: key }, key), aside));
  const note = (text) => item.append(el("div.difference.muted", text));
  const showWhole = () => item.append(line([event, null, before, after]));
  const show = ({ rows, row_count: count }) => {
    item.append(...rows.map((row) => line(row)));
    if (count > rows.length) note(`and ${count - rows.length} more fields`);
    if (!count) note(isSummary(before) && !known ? "members or expiry changed" : "the value is unchanged");
  };
  if (known) show(known);
  else if (colour !== "changed" || before === undefined) showWhole();
  else differences(before, after).then(show, showWhole);
  return item;
}
