// Shows the change of a pair: the old and the new value, or the paths that differ.

import { differences } from "../base/api.js";
import { el } from "../base/dom.js";
import { alignedPieces, markedText } from "../base/texts.js";
import { HIDDEN, isObject, kindOf, members, shown, textOf } from "../base/values.js";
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

/**
 * Returns an element for one row of a diff. Each value is shortened to `most` characters, around the parts that
 * differ. If some of those are left out, the element contains an `.omitted`.
 */
export function line([event, path, old, fresh], most = 240) {
  const before = COLOURS[event] === "added" ? undefined : old;
  const after = COLOURS[event] === "removed" ? undefined : fresh;
  // without quotes, the change from 5 to '5' would look like none
  const hasBoth = before !== undefined && after !== undefined;
  const needsQuotes = hasBoth && kindOf(before) !== kindOf(after);
  const cells = [before, after].map((cell) => (needsQuotes && typeof cell === "string" ? `'${cell}'` : cell));
  const texts = cells.map(textOf);
  const isLong = texts.some((text) => text.length > most);
  const pieces = needsQuotes ? [["", ""], texts, ["", ""]] : alignedPieces(...texts);
  const side = (at) => {
    // numbers are easier to read without marks
    if (cells[at] === "" || !(isLong || typeof cells[at] === "string")) return shown(cells[at], most);
    return el(`span.value.is-${kindOf(cells[at])}`, markedText(pieces, at, most, isLong));
  };
  const hasSharedText = pieces.length > 3 || pieces[0][0] || pieces.at(-1)[0];
  const isBlock = isLong || texts.some((text) => text.includes("\n"));
  return el(
    `div.difference${hasSharedText ? ".partial" : ""}${isBlock ? ".stacked" : ""}`,
    path && el("span.name", cut(path, most), path.length > most && el("span.omitted")),
    before !== undefined && el("del", side(0)),
    hasBoth && el("span.muted", "→"),
    after !== undefined && el("ins", side(1)),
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
 * values, unless `known` has its answer already. `expiry` is a row of a diff about the pair's expiry time.
 */
export function change(event, key, before, after, aside, known, expiry) {
  const colour = COLOURS[event] ?? "changed";
  const item = el("li", el("div.title", badgeOf(event), el("span.key.cut", { title: key }, key), aside));
  const note = (text) => item.append(el("div.difference.muted", text));
  const showWhole = () =>
    item.append(...[[event, null, before, after], expiry].filter(Boolean).map((row) => line(row)));
  const show = ({ rows, row_count: count }) => {
    item.append(...rows.map((row) => line(row)));
    if (count > rows.length) note(`and ${count - rows.length} more fields`);
    if (expiry) item.append(line(expiry));
    else if (!count) note(isSummary(before) && !known ? "members or expiry changed" : "the value is unchanged");
  };
  if (known) show(known);
  else if (colour !== "changed" || before === undefined || after === HIDDEN) showWhole();
  else differences(before, after).then(show, showWhole);
  return item;
}
