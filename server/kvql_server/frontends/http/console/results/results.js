// Shows the results of a run: messages, and for the chosen result a table, a chart or a plan, and one of its rows.

import { query } from "../base/api.js";
import { changesOf, described, pairsIn } from "../base/counts.js";
import { byId, el, fill, latest, message, sleep, toast } from "../base/dom.js";
import { store } from "../base/store.js";
import { shown } from "../base/values.js";
import { counted, cut, duration, number } from "../base/words.js";
import { showBrowsing } from "./browsing.js";
import { chart } from "./chart.js";
import { saveCsv, saveJson } from "./download.js";
import { isPlan, plan } from "./plan.js";
import { choose } from "./series.js";
import { Sheet } from "./sheet.js";
import { Table } from "./table.js";
import { tree } from "./tree.js";

const TABS_MAX = 12;
const NOTICES_MAX = 20;
const table = new Table(byId("table"), { choose: inspect, filter, sort });
const reinspect = latest();
/** Set by the view: `list` runs a listing, `add` asks for a new pair, and `open` reads the pair of a row. */
export const actions = {};
/** The result that is shown, with what the user has chosen for it. */
let view = null;

/** A result may have a `listing` that reads it again. If it is a page of this, it has the `total` of all pages. */
const totalOf = (result) => result.total ?? result.row_count;
const hasAll = (result) => result.isWhole && result.rows.length === totalOf(result);

export function sizeOf(result) {
  const part = result.rows.length < totalOf(result) ? `${number(result.rows.length)} of ` : "";
  return part + counted(totalOf(result), "row") + (result.isWhole ? "" : ", incomplete");
}

/** Shows the rows of a run that has not ended. */
export function showGrowing(results) {
  const result = results.findLast(({ rows }) => rows.length);
  if (!result) return;
  fill(byId("messages"));
  byId("which").hidden = true;
  select(result, false);
  fill(byId("summary"), `${counted(result.row_count, "row")} so far…`);
}

/** Shows the results of a run that has ended, and its error if it has one. */
export function showResults(results, { error, seconds }) {
  const notices = results.flatMap((result) => result.notices ?? []).slice(0, NOTICES_MAX);
  const writes = results.filter(({ columns, isRolledBack }) => !columns && !isRolledBack);
  const rolledBack = results.filter(({ isRolledBack }) => isRolledBack).length;
  if (rolledBack)
    notices.push({ message: `${counted(rolledBack, "write")} ${rolledBack === 1 ? "was" : "were"} rolled back` });
  const changes = changesOf(writes);
  const noun = store.nounOf(writes);
  if (changes.length > 1 && !error) notices.push({ message: `changed ${noun}s: ${described(changes)}` });
  fill(
    byId("messages"),
    error && message(error),
    notices.map((notice) => message(notice, "notice")),
  );
  const tables = results.filter(({ columns, isWhole, rows }) => columns && (isWhole || rows.length)).slice(-TABS_MAX);
  const changed = pairsIn(writes);
  const show = (result) => {
    select(result, true);
    tables.forEach((one, at) => byId("which").children[at].setAttribute("aria-pressed", one === result));
    const rows = result && sizeOf(result);
    const parts = [rows, changed > 0 && !error && `${counted(changed, noun)} changed`, duration(seconds)];
    fill(byId("summary"), parts.filter(Boolean).join(" · "));
  };
  const tab = (result) =>
    el("button", { title: "Show this statement's result", onclick: () => show(result) }, results.indexOf(result) + 1);
  fill(byId("which"), tables.map(tab)).hidden = tables.length < 2;
  show(tables.at(-1));
  if (!tables.length)
    fill(
      byId("nothing"),
      !error && el("b", changed ? `${counted(changed, noun)} changed` : rolledBack ? "Rolled back" : "Done"),
    );
}

/** Shows a text in place of results. */
export function showInstead(...content) {
  select(null);
  for (const id of ["messages", "summary"]) fill(byId(id));
  byId("which").hidden = true;
  fill(byId("nothing"), content);
}

function select(result, hasEnded) {
  if (hasEnded || !result || view?.result !== result) showBrowsing(result ?? {}, actions);
  if (view?.result !== result) view = result && { result, sheet: new Sheet(result), hasTable: true };
  if (view) {
    view.sheet.update();
    if (hasEnded && !view.chosen && result.rows.length) {
      view.chosen = isPlan(result) ? { kind: "plan", isClear: true } : choose(view.sheet);
      [view.hasPicture, view.hasTable] = [view.chosen.isClear && !result.listing?.key, !isPlan(result)];
    }
  }
  arrange();
  if (view) table.show(view.sheet);
}

function arrange() {
  const [hasRow, isPlanned] = [Boolean(view?.hasRow), view?.chosen?.kind === "plan"];
  const hasPicture = Boolean(view?.hasPicture) && !hasRow;
  const parts = { table: view?.hasTable, picture: hasPicture, inspector: hasRow, nothing: !view, "result-tools": view };
  for (const [id, isShown] of Object.entries(parts)) byId(id).hidden = !isShown;
  byId("table").classList.toggle("beside", hasPicture);
  byId("show-table").setAttribute("aria-pressed", Boolean(view?.hasTable));
  fill(byId("show-chart"), isPlanned ? "Plan" : "Chart").setAttribute("aria-pressed", hasPicture);
  byId("show-chart").disabled = !view?.chosen;
  if (hasPicture && isPlanned) fill(byId("picture"), plan(view.result));
  else if (hasPicture) chart(byId("picture"), view.sheet, view.chosen, !hasAll(view.result) && sizeOf(view.result));
}

function filter(row, at, keeps = true) {
  const { listing } = view.result;
  if (listing?.hidesValues && view.sheet.expressions[at] !== listing.key) return toast("These values are hidden.");
  // the table may have sorted the rows itself, in which case the listing doesn't know the order
  if (listing)
    actions.list(
      listing.with({ sort: table.sort ?? listing.sort }).filtered(view.sheet.expressions[at], row[at], keeps),
    );
}

function sort(at, way) {
  const { result, sheet } = view;
  if (hasAll(result) && result.total === undefined) return false;
  if (result.listing) actions.list(result.listing.with({ sort: way && { by: sheet.expressions[at], way } }));
  else toast("Only part of this result is loaded. Use ORDER BY to sort it.");
  return true;
}

async function inspect(row, at, opens) {
  if (!opens && !view.hasRow) return;
  const [signal, { listing, columns, revision }] = [reinspect(), view.result];
  const close = el("button", { onclick: closeRow }, "Close ", el("kbd", "Esc"));
  const title = el("h2", `Row ${number(table.rows.indexOf(row) + table.firstNumber)}`);
  const filters =
    listing &&
    el(
      "div.tools.about",
      el("span.cut", el("span.name", cut(view.sheet.names[at], 40), " "), shown(row[at] ?? null, 60)),
      el("button", { onclick: () => filter(row, at) }, "Only this value"),
      el("button", { onclick: () => filter(row, at, false) }, "Exclude this value"),
    );
  const [pair, values] = [
    el("div.about"),
    el(
      "div.tree",
      tree(
        columns.map(({ name }, n) => [name, row[n]]),
        3,
      ),
    ),
  ];
  fill(byId("inspector"), el("div.bar", title, close), filters, listing?.key && pair, values);
  view.hasRow = true;
  arrange();
  if (opens) byId("inspector").scrollIntoView({ block: "nearest" }); // on a phone, it is below the table
  if (!listing?.key) return;
  const key = row[view.sheet.expressions.indexOf(listing.key)];
  if (!opens) await sleep(100); // an arrow may be held down
  if (signal.aborted) return;
  try {
    const now = await actions.open(listing.namespace, key);
    const isNewer = now.revision > revision && !listing.hidesValues;
    const reveal = () => fill(values, tree([["value", now.value]], 3));
    fill(
      pair,
      now.tools,
      listing.hidesValues && el("button", { onclick: reveal }, "Show value"),
      isNewer &&
        message(
          {
            message: `this ${store.noun(listing.namespace)} has changed since the query ran; its new value is shown below`,
          },
          "notice",
        ),
    );
    if (isNewer)
      fill(
        values,
        tree(
          [
            ["key", key],
            ["value", now.value],
          ],
          3,
        ),
      );
  } catch (error) {
    fill(pair, message(error, "notice"));
  }
}

function closeRow() {
  view.hasRow = false;
  arrange();
  table.focus();
}

export const focusRows = () => table.focus();

export function togglePicture() {
  if (!view?.chosen) return;
  view.hasPicture = view.hasRow || !view.hasPicture;
  [view.hasRow, view.hasTable] = [false, view.hasTable || !view.hasPicture];
  arrange();
}

function toggleTable() {
  if (!view.chosen) return;
  view.hasTable = !view.hasTable;
  [view.hasRow, view.hasPicture] = [false, view.hasPicture || !view.hasTable];
  arrange();
}

/** Only a listing runs again for this, because another statement may change data. */
async function download(save) {
  const { result, sheet } = view;
  if (hasAll(result) && !result.listing?.hidesValues) {
    const saved = new Sheet(result, true);
    const positions = new Map(sheet.rows.map((row, at) => [row, at]));
    const rows = table.rows.map((row) => saved.rows[positions.get(row)]);
    return save("result", saved, rows);
  }
  if (!result.listing) return toast("Only part of this result is loaded.");
  toast(`Reading ${counted(totalOf(result), "row")}…`);
  try {
    const [all] = await query(result.listing.wholeText, { namespace: result.readIn, most: Infinity });
    const whole = new Sheet(all, true);
    save("result", whole, whole.rows);
  } catch (error) {
    fill(byId("messages"), message(error));
  }
}

byId("show-table").onclick = toggleTable;
byId("show-chart").onclick = togglePicture;
byId("save-csv").onclick = () => download(saveCsv);
byId("save-json").onclick = () => download(saveJson);
byId("panes").addEventListener("keydown", ({ key }) => key === "Escape" && view?.hasRow && closeRow());
