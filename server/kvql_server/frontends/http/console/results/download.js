// Saves rows as a file.

import { el } from "../base/dom.js";
import { jsonOf, textOf } from "../base/values.js";
import { uniqueNames } from "../base/words.js";

/** The texts that a spreadsheet would run, as in kvql/files/formulas.py. */
const FORMULA = /^(?![0-9 +\-.,()]*$)'*[=+\-@\t\r\n＝＋－＠]/;

function csvCell(cell) {
  if (cell == null) return "";
  const text = typeof cell === "string" && FORMULA.test(cell) ? `'${cell}` : textOf(cell);
  return /[",\r\n]|^ | $|^$/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/** Saves the columns that the table shows. */
export function saveCsv(name, { names, shown }, rows) {
  const lines = [names, ...rows].map((row) => `${shown.map((at) => csvCell(row[at])).join(",")}\r\n`);
  save(`${name}.csv`, "text/csv", lines);
}

/** Saves the columns of the result, so that each JSON value stays whole. */
export function saveJson(name, { result }, rows) {
  const names = uniqueNames(result.columns);
  const object = (row) => `{${names.map((one, at) => `${JSON.stringify(one)}: ${jsonOf(row[at])}`).join(", ")}}`;
  save(`${name}.json`, "application/json", [
    "[",
    ...rows.map((row, n) => `${n ? "," : ""}\n  ${object(row)}`),
    "\n]\n",
  ]);
}

function save(name, type, parts) {
  const href = URL.createObjectURL(new Blob(parts, { type }));
  el("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
