// Shows the change of a pair: the old and the new value, or the fields that differ.

import { el } from "../base/dom.js";
import { isObject, jsonOf, kindOf, members, shown, textOf } from "../base/values.js";
import { cut } from "../base/words.js";

const LINES_MAX = 12;
const COLOURS = { PUT: "added", INSERT: "added", DELETE: "removed", EXPIRE: "removed" };

export const areSame = (a, b) => kindOf(a) === kindOf(b) && jsonOf(a) === jsonOf(b);

/** Yields [path, before, after] for each difference. A missing side is undefined. */
function* differences(before, after, path = "") {
  if (areSame(before, after)) return;
  const isLongArray = (cell) => kindOf(cell) === "json" && !isObject(cell) && cell.$json.length > 60;
  if (!(isObject(before) && isObject(after)) && !(isLongArray(before) && isLongArray(after))) {
    yield [path, before, after];
    return;
  }
  const [old, fresh] = [new Map(members(before)), new Map(members(after))];
  for (const name of new Set([...old.keys(), ...fresh.keys()])) {
    const inner = typeof name === "number" ? `${path}[${name}]` : path ? `${path}.${name}` : name;
    yield* differences(old.get(name), fresh.get(name), inner);
  }
}

function line([path, before, after]) {
  // without quotes, the change from 5 to '5' would look like none
  const hasBoth = before !== undefined && after !== undefined;
  const needsQuotes = hasBoth && kindOf(before) !== kindOf(after);
  const side = (cell) => shown(needsQuotes && typeof cell === "string" ? `'${cell}'` : cell, 240);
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

/** Returns a list item for an event such as UPDATE. `aside` stands at the end of its first line. */
export function change(event, key, before, after, aside) {
  const colour = COLOURS[event] ?? "changed";
  const found = [...differences(colour === "added" ? undefined : before, colour === "removed" ? undefined : after)];
  return el(
    "li",
    el("div.title", el(`span.badge.${colour}`, event), el("span.key.cut", { title: key }, key), aside),
    found.slice(0, LINES_MAX).map(line),
    found.length > LINES_MAX && el("div.difference.muted", `and ${found.length - LINES_MAX} more fields`),
    !found.length && el("div.difference.muted", "the same value"),
  );
}
