// Reads cells, which are values in the exact form of the HTTP interface: null, a boolean, an integer, a text, or an
// object such as {$decimal: "0.10"}. A missing field is undefined. JSON stays text, so no number is ever rounded.

import { el } from "./dom.js";
import { cut } from "./words.js";

const PIECE = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]|[^\s"[\]{},:]+/g;
const ISO_TIME = /^\d{4}-\d\d(-\d\d([T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d)?)?)?$/;
const KINDS = { $integer: "number", $decimal: "number", $float: "number", $timestamp: "time", $json: "json" };
const ORDER = ["missing", "null", "boolean", "number", "time", "other", "text", "json"];

export function kindOf(cell) {
  if (cell == null) return cell === null ? "null" : "missing";
  if (typeof cell !== "object") return typeof cell === "string" ? "text" : typeof cell;
  return KINDS[Object.keys(cell)[0]] ?? "other";
}

export function textOf(cell) {
  if (cell == null) return cell === null ? "NULL" : "";
  if (typeof cell !== "object") return String(cell);
  if (cell.$bytes !== undefined) return `x'${cell.$bytes}'`;
  return cell.$interval === undefined ? Object.values(cell)[0] : intervalText(BigInt(cell.$interval));
}

function intervalText(micros) {
  const size = micros < 0 ? -micros : micros;
  const days = size / 86_400_000_000n;
  const clock = new Date(Number((size % 86_400_000_000n) / 1000n)).toISOString().slice(11, 19);
  const fraction = `.${String(size % 1_000_000n).padStart(6, "0")}`.replace(/\.?0*$/, "");
  return `${micros < 0 ? "-" : ""}${days ? `${days}d ` : ""}${clock}${fraction}`;
}

/** Returns a cell as JSON text, with all digits of its numbers. */
export function jsonOf(cell) {
  const kind = kindOf(cell);
  if (cell == null) return "null";
  const isBare = kind === "json" || kind === "boolean" || (kind === "number" && /\d$/.test(textOf(cell)));
  return isBare ? textOf(cell) : JSON.stringify(cell.$bytes ?? textOf(cell));
}

/** Returns the nearest number, or NaN. */
export const numberOf = (cell) =>
  typeof cell === "number" ? cell : kindOf(cell) === "number" ? Number(textOf(cell)) : NaN;

/** Returns the milliseconds of a timestamp, or of a text in ISO 8601, or NaN. A time without a zone is in UTC. */
export function timeOf(cell) {
  const text = typeof cell === "string" ? cell : cell?.$timestamp;
  const found = text && ISO_TIME.exec(text);
  return found ? Date.parse(text.replace(" ", "T") + (found[2] && !found[5] ? "Z" : "")) : NaN;
}

export const isObject = (cell) => cell?.$json?.[0] === "{";

/** Returns the members of a JSON object or array as [name or index, cell], in their order. */
export function members({ $json: text }) {
  const found = [];
  let [depth, start, name] = [0, 0, null];
  const add = (cell) => {
    found.push([name ?? found.length, cell]);
    name = null;
  };
  PIECE.lastIndex = 0;
  for (let match; (match = PIECE.exec(text));) {
    const piece = match[0];
    if (piece === "{" || piece === "[") {
      if (++depth === 2) start = match.index;
    } else if (piece === "}" || piece === "]") {
      if (--depth === 1) add({ $json: text.slice(start, match.index + 1) });
    } else if (depth === 1 && piece !== "," && piece !== ":") {
      if (text[0] === "{" && name === null) name = scalar(piece);
      else add(scalar(piece));
    }
  }
  return found;
}

function scalar(piece) {
  if (piece[0] === '"' && !piece.includes("\\")) return piece.slice(1, -1);
  return /^(["tfn]|-?[1-9]\d{0,14}$|0$)/.test(piece) ? JSON.parse(piece) : { $decimal: piece };
}

/** Returns what `compare` needs of a cell: the rank of its kind, the nearest number or else its text, and the cell. */
export function sortKey(cell) {
  const kind = kindOf(cell);
  const number = kind === "time" ? timeOf(cell) : cell?.$interval ? Number(cell.$interval) : numberOf(cell);
  return [ORDER.indexOf(kind) + Number.isNaN(number) / 2, Number.isNaN(number) ? textOf(cell) : number, cell];
}

const order = (a, b) => (a < b ? -1 : a > b ? 1 : 0);

/** Compares two results of `sortKey`. If the nearest numbers are equal, all digits decide. */
export function compare(a, b) {
  const rough = a[0] - b[0] || order(a[1], b[1]);
  if (rough || textOf(a[2]) === textOf(b[2])) return rough;
  const texts = [textOf(a[2]), textOf(b[2])];
  const parts = texts.map((text) => /^(-?\d+)\.?(\d*)$/.exec(text));
  if (!parts.every(Boolean)) return order(...texts);
  const scale = Math.max(parts[0][2].length, parts[1][2].length);
  return order(...parts.map(([, whole, fraction]) => BigInt(whole + fraction.padEnd(scale, "0"))));
}

/** Returns the name of a cell's type in the language. */
export function typeOf(cell) {
  return typeof cell === "number"
    ? "integer"
    : cell && typeof cell === "object"
      ? Object.keys(cell)[0].slice(1)
      : kindOf(cell);
}

/** Returns a cell as a constant of a statement. */
export function literal(cell) {
  if (typeof cell === "string") {
    const text = cell.replaceAll("'", "''");
    // the editor would turn a carriage return into a line feed
    return text.includes("\r") ? `E'${text.replaceAll("\\", "\\\\").replaceAll("\r", "\\r")}'` : `'${text}'`;
  }
  if (cell?.$interval) return `INTERVAL '${cell.$interval} microseconds'`;
  const needsCast = ["float", "timestamp", "json"].includes(typeOf(cell));
  return needsCast ? `${literal(textOf(cell))}::${typeOf(cell)}` : textOf(cell ?? null);
}

/** Returns JSON with each field and item on a line of its own. A short array without objects stays on one line. */
export function indented(cell, margin = "") {
  const isDivided = cell?.$json && (cell.$json.length > 60 || cell.$json.includes("{"));
  const lines = (isDivided ? members(cell) : []).map(([name, inner]) => {
    const head = isObject(cell) ? `${JSON.stringify(name)}: ` : "";
    return `${margin}  ${head}${indented(inner, `${margin}  `)}`;
  });
  return lines.length ? `${cell.$json[0]}\n${lines.join(",\n")}\n${margin}${cell.$json.at(-1)}` : jsonOf(cell);
}

/** Returns an element with a cell in the colour of its kind, on one line. */
export function shown(cell, most = 200) {
  return el(
    `span.value.is-${kindOf(cell)}`,
    cell === "" ? el("i", "empty") : cut(textOf(cell), most).replaceAll("\n", "↵"),
  );
}

/** What stands for a value of a secret namespace. It is only displayed. */
export const HIDDEN = "(hidden)";
export const hidden = (cell) => (cell == null ? cell : HIDDEN);
