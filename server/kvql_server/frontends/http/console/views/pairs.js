// Edits, adds, deletes and expires a pair. Each change is a statement that the user sees, with its dry run.

import { commit, Failure, rows } from "../base/api.js";
import { pairsIn } from "../base/counts.js";
import { dialog, el, fill, message, toast } from "../base/dom.js";
import { store } from "../base/store.js";
import { indented, literal, textOf, typeOf } from "../base/values.js";
import { counted, cut, quoted } from "../base/words.js";
import { Listing } from "../results/listing.js";
import { titleOf } from "./changes.js";
import { changedRowInputs, fitsColumns, newRowInputs, textArea } from "./columns.js";
import { closeEditor, documentEditor } from "./document.js";
import { remember } from "./earlier.js";
import { confirmChanges } from "./preview.js";

const TYPES = ["json", "text", "integer", "decimal", "float", "boolean", "timestamp", "bytes", "null"];
const UNITS = ["seconds", "minutes", "hours", "days"];
/** The columns of `MEMBERS OF` that each type of collection fills. */
const MEMBERS = {
  LIST: "member, value",
  SET: "member",
  ZSET: "member, score",
  HASH: "member, value",
  STREAM: "member, value",
};
const changed = () => ({
  message: `somebody else has changed or deleted this ${store.noun(store.namespace)}, so nothing was written`,
  hint: "reopen the row to see its current value",
});

/** Reads a pair again. Returns its `value`, its `revision`, and `tools` that call `onChanged` after a change. */
export async function openPair(namespace, key, onChanged, list) {
  const [name, shape] = [quoted(namespace), await store.shapeOf(namespace)];
  const byKey = `WHERE ${shape.key} = ${literal(key)}`;
  const read = (revision) => rows(`SELECT ${shape.value}, key.expires_at, ${revision}, key.type FROM ${name} ${byKey}`);
  // a Redis has no revisions, so there the value must be the same
  const [found] = await read("key.revision").catch((error) =>
    error.sqlstate === "0A000" ? read("NULL") : Promise.reject(error),
  );
  if (!found) throw new Failure({ message: `this ${store.noun(namespace)} no longer exists` });
  const [value, expiresAt, revision, type] = found;
  const where = `${byKey} AND ${revision === null ? `value = ${literal(value)}` : `key.revision = ${literal(revision)}`}`;
  const title = cut(titleOf(shape, key, value), 60);
  const edit = () => {
    const byColumn = fitsColumns(value, shape.columns);
    const { inputs, written } = byColumn ? changedRowInputs(shape.columns, value) : valueInputs(value);
    const assignments = () => (byColumn ? written() : `${shape.value} = ${written()}`);
    ask(`Edit ${title}`, inputs, () => `UPDATE ${name} SET ${assignments()}\n${where}`, onChanged);
  };
  const expire = () => {
    const { inputs, written } = timeInputs();
    ask(`Expire ${title}`, inputs, () => `UPDATE ${name} SET key.ttl = ${written() ?? "NULL"}\n${where}`, onChanged);
  };
  const problem = el("div");
  const remove = () => carryOut(`DELETE FROM ${name}\n${where}`, problem, onChanged);
  const members = () =>
    list(new Listing({ source: `MEMBERS OF "${namespace}"`, columns: MEMBERS[type] }).filtered("key", key, true));
  const first = type in MEMBERS ? { Members: members } : { Edit: edit };
  const buttons = Object.entries({ ...first, Expire: expire, Delete: remove }).map(([text, onclick]) =>
    el("button", { onclick }, text),
  );
  if (revision !== null) buttons.push(el("button", { onclick: () => store.askForCommits(namespace, key) }, "Commits"));
  const life = el("p.muted", expiresAt === null ? "Never expires" : `Expires at ${textOf(expiresAt)}`);
  return { value, revision, tools: [el("div.tools", buttons), life, problem] };
}

export async function addPair(namespace, onChanged) {
  const { columns } = await store.shapeOf(namespace);
  const { inputs, written } = columns.length ? newRowInputs(columns) : pairInputs();
  ask(`Add to ${namespace}`, inputs, () => `INSERT INTO ${quoted(namespace)} ${written()}`, onChanged);
}

// Each of these returns its `inputs`, and a function that has them `written` as a part of a statement.

function pairInputs() {
  const [key, value] = [el("input", { name: "key", required: true }), valueInputs({ $json: "{}" })];
  const written = () => `(key, value) VALUES (${literal(key.value)}, ${value.written()})`;
  return { inputs: [el("label", "Key", key), value.inputs], written };
}

function valueInputs(cell) {
  const type = choice("type", TYPES, typeOf(cell));
  const { area, isEscaped, read, check } = cell?.$json
    ? documentEditor(indented(cell))
    : textArea(cell?.$bytes ?? textOf(cell ?? ""), { name: "value", rows: 12 });
  const written = () => {
    if (type.value === "null") return "NULL";
    if (type.value === "text") return literal(read());
    if (type.value === "bytes") return `decode(${literal(read().trim())}, 'hex')`;
    if (type.value === "json") check?.();
    const sql = type.value === "integer" ? "bigint" : type.value; // an SQL integer has only 32 bits
    return `${literal(read().trim())}::${sql}`;
  };
  const input = cell?.$json ? area : el("label", isEscaped ? "Value, as a JSON string" : "Value", area);
  return { inputs: [input, el("label", "Type", type)], written };
}

function timeInputs() {
  const amount = el("input", { name: "amount", type: "number", min: 1, placeholder: "never" });
  const unit = choice("unit", UNITS, "hours");
  const written = () => (amount.value ? `INTERVAL '${amount.valueAsNumber} ${unit.value}'` : null);
  return { inputs: [el("label", "Expires in", amount), el("label", "Unit", unit)], written };
}

const choice = (name, texts, chosen) =>
  el(
    "select",
    { name },
    texts.map((text) => el("option", { selected: text === chosen }, text)),
  );

/** Shows a form. It stays open after an error, so that nothing typed is lost. */
function ask(title, inputs, statement, onChanged) {
  const problem = el("div");
  const onsubmit = (event) => {
    event.preventDefault();
    try {
      carryOut(statement(), problem, () => (made.close(), onChanged()));
    } catch (error) {
      fill(problem, message(error));
    }
  };
  const cancel = el("button", { type: "button", onclick: () => made.close() }, "Cancel");
  const bar = el(
    "div.bar",
    el("span.muted", "Press Ctrl+Enter to preview the change"),
    cancel,
    el("button.primary", "Preview"),
  );
  const onkeydown = (event) => {
    if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    if (!event.repeat) form.requestSubmit();
  };
  const form = el("form", { onsubmit, onkeydown }, el("div.inputs", inputs), problem, bar);
  const made = dialog("dialog", title, form);
  made.addEventListener("close", () => closeEditor(form));
  form.querySelector("input:enabled, textarea:enabled, .cm-content")?.focus();
}

/** Whether a change is being previewed or applied, so that a double click doesn't start another. */
let isBusy = false;

async function carryOut(text, problem, onChanged) {
  if (isBusy) return;
  isBusy = true;
  fill(problem);
  try {
    if (!(await confirmChanges([{ text, writes: true, dry_run: true }], {}, { showsText: true, ifNone: changed() })))
      return;
    const results = await commit(text);
    if (!results[0].row_count) throw new Failure(changed());
    const done = `${counted(pairsIn(results), store.nounOf(results))} changed`;
    remember(text, store.namespace, done);
    toast(done);
    store.written();
    onChanged();
  } catch (error) {
    fill(problem, message(error));
  } finally {
    isBusy = false;
  }
}
