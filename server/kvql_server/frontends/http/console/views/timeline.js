// Lists the commits of the whole store, with a filter. Shows the rows that one has changed, and offers to undo it.

import { rows } from "../base/api.js";
import { byId, el, fill, latest, message, sleep, walkByArrows } from "../base/dom.js";
import { store } from "../base/store.js";
import { textOf, timeOf } from "../base/values.js";
import { cut, number, quoted, when } from "../base/words.js";
import { compare } from "./history.js";
import { undo } from "./undo.js";

const PAGE = 50;
const TABLES_MAX = 10;
const TYPING_MS = 200;
const COLOURS = { inserted: "added", updated: "changed", deleted: "removed", expired: "removed" };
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
const SEARCHED = "lower(concat_ws(' ', revision, user, comment, statements, changes::text))";

const view = byId("view-timeline");
const reload = latest();
const reopen = latest();
const search = el("input", {
  type: "search",
  placeholder: "Find a user, statement or comment",
  "aria-label": "Find commits",
  oninput: () => load({ waitMs: TYPING_MS }),
});
const table = el("select", { "aria-label": "Namespace", onchange: () => load() });
const kind = el(
  "select",
  { "aria-label": "Kind of change", onchange: () => load() },
  Object.keys(KINDS).map((name) => el("option", name)),
);
const day = el("input", { type: "date", "aria-label": "Day", onchange: () => load() });
const commits = el("ol.commits", { "aria-label": "Commits, the newest first" });
const detail = el("section.card.commit", { "aria-label": "The chosen commit" });
fill(
  view,
  el("div.card.bar.filters", search, table, kind, day, el("button", { onclick: showTimeline }, "Refresh")),
  el("div.sides", el("div.card", commits), detail),
);
walkByArrows(commits, "button");

export function showTimeline() {
  const chosen = table.value;
  fill(
    table,
    el("option", { value: "" }, "All namespaces"),
    store.namespaces.map(({ name }) => Object.assign(el("option", name), { value: name })),
  );
  table.value = store.has(chosen) ? chosen : "";
  search.focus();
  return load();
}

/** Returns the statement for the next page of commits before a revision, and its parameters. */
function asked(before) {
  const conditions = [KINDS[kind.value]];
  const params = search.value.toWellFormed().split(/\s+/).filter(Boolean);
  conditions.push(...params.map(() => `strpos(${SEARCHED}, lower(?)) > 0`));
  if (day.value) {
    const start = new Date(`${day.value}T00:00`);
    const end = new Date(`${day.value}T24:00`);
    conditions.push("time >= ? AND time < ?");
    params.push({ $timestamp: start.toISOString() }, { $timestamp: end.toISOString() });
  }
  if (before) conditions.push(`revision < ${before}`);
  const of = table.value && `OF ${quoted(table.value)}`;
  return [`SHOW HISTORY ${of} WHERE ${conditions.join(" AND ")} LIMIT ${PAGE}`, params];
}

async function load({ before, waitMs = 0 } = {}) {
  const signal = reload();
  view.setAttribute("aria-busy", true);
  await sleep(waitMs);
  try {
    const [text, params] = asked(before);
    const found = (await rows(text, { params, signal })).map(commitOf);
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
  fill(detail, el("p.empty", "The rows of a commit appear here."));
  fill(commits, items).scrollTo(0, 0);
  commits.querySelector("button")?.click();
}

function commitOf([revision, time, user, changes, comment, statements]) {
  const tables = Object.entries(JSON.parse(textOf(changes)));
  return { revision, time: when(timeOf(time)), user, tables, comment, statements };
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

function listed(commit) {
  const { revision, time, user, tables, comment, statements } = commit;
  const button = el(
    "button",
    { onclick: () => open(commit, button) },
    el("span.title", el("b", revision), el("span.cut", user ?? "the server"), el("span.muted", time)),
    statements && el("code.cut", cut(statements, 200)),
    comment && el("span.muted.cut", `“${cut(comment, 200)}”`),
    el(
      "span.counts",
      tables.slice(0, TABLES_MAX).map(([name, counts]) => el("span", el("span.name.cut", name), badges(counts))),
      tables.length > TABLES_MAX && el("span.muted", `and ${tables.length - TABLES_MAX} more`),
    ),
  );
  return el("li", button);
}

async function open({ revision, time, user, tables, comment, statements }, button) {
  const signal = reopen();
  commits.querySelector("[aria-current]")?.removeAttribute("aria-current");
  button.setAttribute("aria-current", true);
  const parts = el(
    "div.parts",
    { tabindex: 0, role: "group", "aria-label": "Rows before and after" },
    statements && el("pre", statements.replaceAll("; ", ";\n")),
    comment && el("p.muted", `“${comment}”`),
  );
  const about = el("div.cut", el("h2", `Revision ${revision}`), el("p.muted.cut", time, user && ` · by ${user}`));
  const onclick = () => undo(revision, showTimeline);
  fill(detail, el("div.bar", about, el("button.primary", { onclick }, "Undo…")), parts);
  for (const [name, counts] of tables) {
    const found = await rowsOf(name, counts, revision, signal);
    if (signal.aborted) return;
    parts.append(el("div", el("h3", el("span.name.cut", name), badges(counts)), found));
  }
}

async function rowsOf(name, counts, revision, signal) {
  if (!Object.keys(COLOURS).some((one) => one in counts)) return null;
  const isFirst = ["created", "replaced"].includes(counts.definition);
  const { items, more, error } = await compare(name, revision - 1, revision, { signal, isFirst });
  return error ? message(error) : el("ol.changes", items, more > 0 && el("li.muted", `and ${number(more)} more`));
}
