// The inputs for the columns of a table. The server reads each text by the declared type of its column.
// Each function returns its `inputs`, and a function that has them `written` as a part of a statement.

import { Failure } from "../base/api.js";
import { el } from "../base/dom.js";
import { indented, isObject, literal, members, textOf } from "../base/values.js";
import { quoted } from "../base/words.js";

const LINES_MAX = 8;
/** How a row stores JSON's null, which differs from NULL (docs/internals/format/rows.md). */
const JSON_NULL = "\0null";

/** For INSERT. An empty input stands for the default. */
export function newRowInputs(columns) {
  const boxes = columns.map(({ name, isComputed }) =>
    el("input", { name, placeholder: isComputed ? "computed" : "default", disabled: isComputed }),
  );
  const written = () => {
    const values = boxes.map(({ value }) => (value ? literal(value) : "DEFAULT"));
    return `(${columns.map(({ name }) => quoted(name)).join(", ")}) VALUES (${values.join(", ")})`;
  };
  return { inputs: columns.map((column, at) => labelled(column, boxes[at])), written };
}

/** Returns whether the columns show all of a value. Declared fields of a namespace need not. */
export const fitsColumns = (value, columns) =>
  columns.length > 0 && isObject(value) && members(value).every(([name]) => columns.some((one) => one.name === name));

/** For UPDATE. Only the columns that the user has changed are assigned, so the others stay exactly as they are. */
export function changedRowInputs(columns, value) {
  const cells = new Map(members(value));
  const editors = columns.map((column) => columnEditor(column, cells.get(column.name) ?? null));
  const written = () => {
    const assignments = editors.map(({ assignment }) => assignment()).filter(Boolean);
    if (!assignments.length) throw new Failure({ message: "no column was changed" });
    return assignments.join(", ");
  };
  return { inputs: editors.map(({ input }) => input), written };
}

function columnEditor(column, cell) {
  const text = cell === null ? "" : editedText(column.type, cell);
  const { area, isEscaped, read } = textArea(text, { name: column.name, disabled: column.isComputed });
  const isNull = el("input", { type: "checkbox", checked: cell === null, "aria-label": `${column.name} is NULL` });
  area.rows = Math.min(area.value.split("\n").length, LINES_MAX);
  area.oninput = () => (isNull.checked = false);
  const entered = () => (isNull.checked ? null : read());
  const assignment = () =>
    entered() !== (cell === null ? null : text) && `${quoted(column.name)} = ${literal(entered())}`;
  const input = el(
    "div.column",
    labelled(column, area, isEscaped && ", as a JSON string"),
    !column.notNull && !column.isComputed && el("label.null", isNull, "NULL"),
  );
  return { input, assignment };
}

function editedText(type, cell) {
  if (/^jsonb?$/i.test(type)) return cell === JSON_NULL ? "null" : indented(cell);
  return /^date\b/i.test(type) ? textOf(cell).replaceAll("T00:00:00Z", "") : textOf(cell);
}

const labelled = ({ name, type }, input, note) => el("label", el("span", el("b", name), " ", type, note), input);

/** A text area turns each carriage return into a line feed, so such a text is edited with JSON's escapes. */
export function textArea(text, properties) {
  const isEscaped = text.includes("\r");
  const area = el("textarea", { spellcheck: "false", ...properties });
  area.value = isEscaped ? JSON.stringify(text) : text;
  return { area, isEscaped, read: () => (isEscaped ? String(JSON.parse(area.value)) : area.value) };
}
