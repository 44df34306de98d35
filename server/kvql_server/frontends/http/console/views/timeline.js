// Lists the commits of the whole store, with a filter. Shows the rows that one has changed, and offers to undo it, or
// all that the filter finds.

import { query, rows } from "../base/api.js";
import { byId, el, fill, latest, message, sleep, walkByArrows } from "../base/dom.js";
import { store } from "../base/store.js";
import { literal, textOf, timeOf } from "../base/values.js";
import { counted, cut, number, quoted, when } from "../base/words.js";
import { changesIn } from "./comparison.js";
import { undo } from "./undo.js";

const PAGE = 50;
const UNDONE_MAX = 100_000;
const TABLES_MAX = 10;
const TYPING_MS = 200;
const COLOURS = { inserted: "added", updated: "changed", deleted: "removed", expired: "removed", erased: "removed" };
/** The kinds of commits that the filter offers, each with its condition. */
const KINDS = {
  "All changes": "expired = 0",
  Deletions: "deleted > 0",
  Updates: "updated > 0",
  Insertions: "inserted > 0",
  Definitions: `changes::text LIKE '%"definition": "%'`,
  "100 rows or more": "inserted + updated + deleted >= 100",
  Expiries: "expired > 0",
};
const SEARCHED = "revision, user, comment, statements, changes::text";
/** The columns of a commit's origin, each with its name for people. */
const ORIGIN = { user: "user", application: "application", system_user: "system user", session: "session" };
/** The digits of an integer in the key of a row. */
const KEY_DIGITS = 12;

const view = byId("view-timeline");
const reload = latest();
const reopen = latest();
const search = el("input", {
  type: "search",
  placeholder: "Search commits",
  "aria-label": "Find commits",
  oninput: () => load({ waitMs: TYPING_MS }),
});
// not a select, because the history also has the commits of users who have been dropped
const userInput = el("input.user", {
  placeholder: "User",
  "aria-label": "User",
  title: "The exact name of the user who made the commit",
  list: "timeline-users",
  autocomplete: "off",
  oninput: () => load({ waitMs: TYPING_MS }),
});
const userNames = el("datalist", { id: "timeline-users" });
const table = el("select", { "aria-label": "Namespace", onchange: () => load() });
const kind = el(
  "select",
  { "aria-label": "Kind of change", onchange: () => load() },
  Object.keys(KINDS).map((name) => el("option", name)),
);
const day = el("input", { type: "date", "aria-label": "Day", onchange: () => load() });
const keyInput = el("input.key", {
  placeholder: "Key",
  "aria-label": "Key",
  oninput: () => ((key = keyInput.value), load({ waitMs: TYPING_MS })),
});
const undoAll = el("button", { hidden: true, onclick: undoFound }, "Undo these commits…");
const narrowed = el("div.tools.narrowed", { role: "group", "aria-label": "Additional filters" });
const commits = el("ol.commits", { "aria-label": "Commits, newest first" });
const detail = el("section.card.commit", { "aria-label": "Selected commit" });
fill(
  view,
  el(
    "div.card.bar.filters",
    [search, userInput, userNames, table, keyInput, kind, day],
    el("button", { onclick: showTimeline }, "Refresh"),
    undoAll,
    narrowed,
  ),
  el("div.sides", el("div.card", commits), detail),
);
walkByArrows(commits, "button");
/** The key whose commits are listed. An input would lose its line breaks. */
let key = "";
/** The conditions that were chosen in a commit, by their kind: each has a `label` and a `condition`. */
const chosenInCommit = new Map();

export function showTimeline() {
  return showOf(table.value);
}

/** Lists the commits that have changed one row. */
export function showCommitsOf(namespace, ofKey) {
  key = keyInput.value = ofKey;
  search.value = userInput.value = day.value = "";
  kind.selectedIndex = 0;
  chosenInCommit.clear();
  return showOf(namespace);
}

function showOf(chosen) {
  fill(
    table,
    el("option", { value: "" }, "All namespaces"),
    store.namespaces.map(({ name }) => Object.assign(el("option", name), { value: name })),
  );
  table.value = store.has(chosen) ? chosen : "";
  suggestUsers();
  search.focus();
  return load();
}

async function suggestUsers() {
  // the filter also works without suggestions
  const found = await rows("SELECT rolname FROM pg_catalog.pg_roles ORDER BY rolname").catch(() => []);
  fill(
    userNames,
    found.map(([value]) => el("option", { value })),
  );
}

/** Returns the conditions of the filter, without those for the namespace and the key. */
function conditions() {
  const searched = `lower(concat_ws(' ', ${SEARCHED}, application, session, system_user))`;
  const words = search.value.toWellFormed().split(/\s+/).filter(Boolean);
  const time = (clock) => `TIMESTAMP '${new Date(`${day.value}T${clock}`).toISOString()}'`;
  return [
    KINDS[kind.value],
    ...(userInput.value ? [`user = ${literal(userInput.value)}`] : []),
    ...words.map((word) => `strpos(${searched}, lower(${literal(word)})) > 0`),
    ...(day.value ? [`time >= ${time("00:00")} AND time < ${time("24:00")}`] : []),
    ...[...chosenInCommit.values()].map(({ condition }) => condition),
  ];
}

/** People type the number of a primary key without the zeros that its key has. */
const chosenKeys = () => [...new Set(/^\d+$/.test(key) ? [key, key.padStart(KEY_DIGITS, "0")] : [key.toWellFormed()])];

/** Returns the newest commits that the filter finds before a revision. */
async function find(most, before, signal) {
  const all = conditions();
  if (key) all.push(`key IN (${chosenKeys().map(literal).join(", ")})`);
  if (before) all.push(`revision < ${before}`);
  const of = table.value && `OF ${quoted(table.value)}`;
  const text = `SHOW HISTORY VERBOSE ${of} WHERE ${all.join(" AND ")} LIMIT ${most}`;
  return (await query(text, { signal, most }))[0].rows;
}

function narrow(what, label, condition) {
  chosenInCommit.set(what, { label, condition });
  search.focus();
  load();
}

function drawNarrowed() {
  const chip = ([what, { label }]) => {
    const onclick = () => (chosenInCommit.delete(what), search.focus(), load());
    return el("button", { onclick, "aria-label": `Remove the condition ${label}` }, el("span.cut", label), "×");
  };
  fill(narrowed, [...chosenInCommit].map(chip)).hidden = !chosenInCommit.size;
}

/** Opens the dialog that undoes all commits which the filter finds now, also those that are not listed yet. */
async function undoFound() {
  undoAll.disabled = true;
  try {
    const found = await find(UNDONE_MAX + 1, 0, reload());
    if (found.length > UNDONE_MAX) throw new Error(`The filter matches more than ${number(UNDONE_MAX)} commits.`);
    if (!found.length) return await load();
    // RESTORE has no OF, so a key could also match in another table of a commit
    const where = key ? [`revision IN (${found.map(([revision]) => revision).join(", ")})`] : conditions();
    if (table.value && !key) where.push(`changes -> ${literal(table.value)} IS NOT NULL`);
    const statement = `RESTORE REVISION ${found.at(-1)[0]} TO ${found[0][0]}\nWHERE ${where.join(" AND ")}`;
    undo(counted(found.length, "commit"), statement, showTimeline);
  } catch (error) {
    if (error.name !== "AbortError") fill(detail, message(error));
  } finally {
    undoAll.disabled = false;
  }
}

async function load({ before, waitMs = 0 } = {}) {
  const signal = reload();
  view.setAttribute("aria-busy", true);
  if (!before) undoAll.hidden = true;
  drawNarrowed();
  await sleep(waitMs);
  try {
    const found = (await find(PAGE, before, signal)).map(commitOf);
    const isFiltered = key || table.value || kind.selectedIndex || conditions().length > 1;
    if (!before) undoAll.hidden = !(isFiltered && found.length > 1);
    const items = found.map(listed);
    if (before) commits.lastChild.replaceWith(...items);
    else showFirst(items.length ? items : el("li.empty", "No commits were found."));
    if (before) items[0]?.firstChild.focus();
    const older = () => load({ before: found.at(-1).revision });
    if (found.length === PAGE) commits.append(el("li", el("button.older", { onclick: older }, "Show older commits")));
  } catch (error) {
    if (signal.aborted) return;
    showFirst(el("li", message(error)));
  }
  view.setAttribute("aria-busy", false);
}

function showFirst(items) {
  reopen();
  fill(detail, el("p.empty", "Select a commit to see the rows that it changed."));
  fill(commits, items).scrollTo(0, 0);
  commits.querySelector("button")?.click();
}

/** Converts a row of SHOW HISTORY to an object. */
export function commitOf([revision, time, user, changes, comment, statements, application, session, system_user]) {
  const tables = Object.entries(JSON.parse(textOf(changes)));
  return { revision, time: when(timeOf(time)), user, tables, comment, statements, application, session, system_user };
}

function badges(counts) {
  return [
    counts.definition && el("span.badge.defined", counts.definition),
    Object.entries(COLOURS).map(
      ([name, colour]) => name in counts && el(`span.badge.${colour}`, `${number(counts[name])} ${name}`),
    ),
    counts.history && el("span.badge.defined", "no history"),
  ];
}

/** Returns an element that counts the changes of a commit in each table. */
export function tableCounts(tables) {
  return el(
    "span.counts",
    tables.slice(0, TABLES_MAX).map(([name, counts]) => el("span", el("span.name.cut", name), badges(counts))),
    tables.length > TABLES_MAX && el("span.muted", `and ${tables.length - TABLES_MAX} more`),
  );
}

function listed(commit) {
  const { revision, time, user, tables, comment, statements, application } = commit;
  const button = el(
    "button",
    { onclick: () => open(commit, button) },
    el(
      "span.title",
      el("b", revision),
      el("span.cut", user ?? "the server"),
      application && el("span.application.cut", application),
      el("span.muted", time),
    ),
    statements && el("code.cut", cut(statements, 200)),
    comment && el("span.muted.cut", `“${cut(comment, 200)}”`),
    tableCounts(tables),
  );
  return el("li", button);
}

/** Returns the parts of a commit's origin and its place, as buttons that narrow the filter. */
function narrowing(commit) {
  const button = (what, label, condition, title) =>
    el("button", { title, onclick: () => narrow(what, label, condition) }, el("span.cut", label));
  const same = ([column, name]) =>
    commit[column] &&
    button(
      column,
      `${name}: ${commit[column]}`,
      `${column} = ${literal(commit[column])}`,
      `Show only commits with this ${name}`,
    );
  const { revision } = commit;
  return el(
    "div.tools.origin",
    { role: "group", "aria-label": "Filter by this commit's details" },
    Object.entries(ORIGIN).map(same),
    button("from", `from ${revision} on`, `revision >= ${revision}`, "Hide older commits"),
    button("to", `up to ${revision}`, `revision <= ${revision}`, "Hide newer commits"),
  );
}

async function open(commit, button) {
  const { revision, time, user, tables, comment, statements } = commit;
  const signal = reopen();
  commits.querySelector("[aria-current]")?.removeAttribute("aria-current");
  button.setAttribute("aria-current", true);
  const parts = el(
    "div.parts",
    { tabindex: 0, role: "group", "aria-label": "Rows before and after" },
    narrowing(commit),
    statements && el("pre", statements.replaceAll("; ", ";\n")),
    comment && el("p.muted", `“${comment}”`),
  );
  const about = el("div.cut", el("h2", `Revision ${revision}`), el("p.muted.cut", time, user && ` · by ${user}`));
  const onclick = () => undoCommit(revision);
  fill(detail, el("div.bar", about, el("button.primary", { onclick }, "Undo…")), parts);
  for (const [name, counts] of tables) {
    const found = await rowsOf(name, counts, revision, signal);
    if (signal.aborted) return;
    parts.append(el("div", el("h3", el("span.name.cut", name), badges(counts)), found));
  }
}

async function rowsOf(name, counts, revision, signal) {
  if (!Object.keys(COLOURS).some((one) => one in counts)) return null;
  const aside = (ofKey) =>
    el("button", { "aria-label": `Commits for ${ofKey}`, onclick: () => showCommitsOf(name, ofKey) }, "Commits");
  const { items, more, error } = await changesIn(name, revision, { signal, aside, keys: key ? chosenKeys() : null });
  if (error) return message(error);
  const rest = key
    ? "Only the changes to the key in the filter are shown."
    : more > 0
      ? `and ${number(more)} more`
      : !items.length && "The values stayed the same.";
  return el("ol.changes", items, rest && el("li.muted", rest));
}

/** Opens the dialog that undoes a commit, together with the others of its bulk call. */
async function undoCommit(revision) {
  const condition = `WHERE same_call(${revision})`;
  // if this fails, the dialog shows the error
  const call = await rows(`SHOW HISTORY ${condition} LIMIT 2`).catch(() => []);
  if (call.length > 1) undo(`the bulk call of revision ${revision}`, `RESTORE REVISION ${condition}`, showTimeline);
  else undo(`revision ${revision}`, `RESTORE REVISION ${revision}`, showTimeline);
}
