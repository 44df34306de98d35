// Finds where two texts differ, and shows each of them with its differing parts marked.

import { el } from "./dom.js";

/** The length of a shared passage that separates two differences. Shorter ones are often a coincidence. */
const ANCHOR = 16;
/** The number of unchanged characters that are shown on each side of a difference in a long text. */
const CONTEXT = 30;
const DEPTH_MAX = 8;

const isLowSurrogate = (text, at) => (text.charCodeAt(at) & 0xfc00) === 0xdc00;
/** Cuts a text like `slice`, but moves each end off the middle of a surrogate pair. */
const part = (text, from, to = text.length) =>
  text.slice(from - isLowSurrogate(text, from), to - isLowSurrogate(text, to));

/** Splits two texts into pieces `[old, new]`, which are alternately equal and different. The first is equal. */
export function alignedPieces(old, fresh, depth = 0) {
  const shortest = Math.min(old.length, fresh.length);
  let start = 0;
  while (start < shortest && old[start] === fresh[start]) start++;
  start -= isLowSurrogate(old, start);
  let end = 0;
  while (end < shortest - start && old.at(-1 - end) === fresh.at(-1 - end)) end++;
  end -= isLowSurrogate(old, old.length - end);
  const prefix = old.slice(0, start);
  const suffix = old.slice(old.length - end);
  const removed = old.slice(start, old.length - end);
  const added = fresh.slice(start, fresh.length - end);
  if (!removed && !added) return [[old, old]];
  const anchor = depth < DEPTH_MAX && findAnchor(removed, added);
  if (!anchor)
    return [
      [prefix, prefix],
      [removed, added],
      [suffix, suffix],
    ];
  const left = alignedPieces(prefix + removed.slice(0, anchor[0]), prefix + added.slice(0, anchor[1]), depth + 1);
  const right = alignedPieces(removed.slice(anchor[0]) + suffix, added.slice(anchor[1]) + suffix, depth + 1);
  const shared = left.pop()[0] + right.shift()[0];
  return [...left, [shared, shared], ...right];
}

/** Returns the positions of a passage that both texts contain, or null. */
function findAnchor(old, fresh) {
  for (const share of old.length < 2 * ANCHOR ? [] : [0.5, 0.25, 0.75]) {
    let at = Math.floor((old.length - ANCHOR) * share);
    at -= isLowSurrogate(old, at);
    const passage = old.slice(at, at + ANCHOR);
    // in a repetitive text, the nearest match is most likely the right one
    const matches = [fresh.indexOf(passage, at), fresh.lastIndexOf(passage, at)].filter((found) => found >= 0);
    if (matches.length) return [at, matches.sort((a, b) => Math.abs(a - at) - Math.abs(b - at))[0]];
  }
  return null;
}

/**
 * Returns the nodes for one side of `alignedPieces`. With `isLong`, unchanged passages are shortened. At most `most`
 * differing characters are shown, and an element `.omitted` stands for the others.
 */
export function markedText(pieces, side, most, isLong) {
  const nodes = [];
  let left = most;
  for (const [at, { [side]: text }] of pieces.entries()) {
    if (at % 2 === 0) {
      nodes.push(withLineBreaks(isLong ? shortened(text, at === 0, at === pieces.length - 1) : text));
    } else if (text.length > left) {
      return [nodes, el("mark", withBlanks(part(text, 0, left))), el("span.omitted", "…")];
    } else if (text) {
      left -= text.length;
      nodes.push(el("mark", withBlanks(text)));
    }
  }
  return nodes;
}

function shortened(text, isFirst, isLast) {
  const head = isFirst ? "" : part(text, 0, CONTEXT);
  const tail = isLast ? "" : part(text, Math.max(0, text.length - CONTEXT));
  return head.length + tail.length + 1 < text.length ? `${head}…${tail}` : text;
}

const withLineBreaks = (text) => text.replaceAll("\n", "↵\n");

/** Wraps white space in elements that the style sheet makes visible. Unusual spaces become escapes. */
function withBlanks(text) {
  const escape = (space) => `\\u${space.charCodeAt(0).toString(16).padStart(4, "0")}`;
  const runs = withLineBreaks(text.replace(/(?! )\p{Zs}/gu, escape)).split(/((?<![^\s]) +| {2,}| (?!\S)|\t)/);
  return runs.map((run, at) => (at % 2 ? el(run === "\t" ? "span.tab" : "span.spaces", run) : run));
}
