// Shows what statements would change, and asks whether to carry them out.

import { Failure, query } from "../base/api.js";
import { changesOf, pairsIn } from "../base/counts.js";
import { dialog, el, message } from "../base/dom.js";
import { store } from "../base/store.js";
import { counted, cut, number } from "../base/words.js";
import { change, titleOf } from "./changes.js";
import { expiryChanges } from "./comparison.js";

const SHOWN_MAX = 100;
const PREFIX = "DRY RUN ";
/** The errors that the statement itself may not have, such as a limit that BATCHES avoids. */
export const OF_DRY_RUN = /^(0A|53|54|57014)/;
/** The errors of a script that can't be previewed in a transaction. After any other, it would only run in part. */
const NOT_PREVIEWABLE = /^(0A|25)/;

/**
 * Returns the text that previews statements, or null. Several run in a transaction that is rolled back, so that each
 * dry run sees the changes before it. A text with a rollback of its own has no preview.
 */
function previewText(statements) {
  const last = statements.findLastIndex((one) => one.dry_run);
  if (last < 0 || statements.some(({ kind }) => ["Rollback", "Savepoint"].includes(kind))) return null;
  const needed = statements.slice(0, last).filter(({ kind, writes }) => writes || kind === "Use");
  const before = needed.flatMap(({ text, dry_run }) => (dry_run ? [PREFIX + text, text] : [text]));
  const all = [...before, PREFIX + statements[last].text];
  return (needed.some(({ writes }) => writes) ? ["BEGIN", ...all, "ROLLBACK"] : all).join("\n;");
}

/**
 * Returns whether the user wants the changes. Each statement has its `text`, and what /v1/assist says about it. If the
 * dry run of a single statement fails, that error is thrown, with its span in this statement. The error `ifNone` is
 * thrown if it finds no pair.
 */
export async function confirmChanges(statements, options, { showsText, ifNone } = {}) {
  const text = previewText(statements);
  let [results, failure] = [[], null];
  try {
    if (text) results = await query(text, { ...options, most: SHOWN_MAX });
  } catch (error) {
    if (error.name === "AbortError" || (statements.length === 1 && !OF_DRY_RUN.test(error.sqlstate))) {
      throw Object.assign(error, { results: [], span: error.span?.map((at) => Math.max(0, at - PREFIX.length)) });
    }
    failure = error;
  }
  const previews = results.filter(({ columns }) => columns?.[0].name === "change" && columns.length >= 4);
  const tables = changesOf(previews);
  const count = pairsIn(previews);
  if (ifNone && !failure && !count) throw new Failure(ifNone);
  // another client may have created a table since the page listed them
  if (!tables.every(({ table }) => store.has(table))) await store.read().catch(() => {});
  const previewed = statements.slice(0, statements.findLastIndex((one) => one.dry_run) + 1);
  const writes = previewed.filter(({ kind, writes }) => writes || kind === "Use").map((one) => one.text);
  const shown = await titled(previews, await expiryChanges(previews, writes, options));
  const isRefused = failure && statements.length > 1 && !NOT_PREVIEWABLE.test(failure.sqlstate);
  const noun = tables.length ? store.nounOf(previews) : store.noun(store.namespace);
  const others = statements.filter(({ writes, dry_run }) => writes && !(dry_run && text && !failure));
  const notices = previews.flatMap((result) => result.notices ?? []).slice(0, SHOWN_MAX);
  const isRisky =
    failure ||
    others.length > 0 ||
    count > SHOWN_MAX ||
    tables.length > 1 ||
    shown.some(([event]) => event === "DELETE");
  const content = el(
    "div.content",
    { tabindex: 0, role: "group", "aria-label": "Changes" },
    showsText && statements.map((one) => el("pre.statement", one.text)),
    failure && message({ ...failure, message: `the dry run failed: ${failure.message}` }),
    notices.map((notice) => message(notice, "notice")),
    others.length > 0 && [
      el("p.muted", "These statements were not previewed:"),
      others.slice(0, SHOWN_MAX).map((one) => el("pre", withoutPassword(one))),
    ],
    el(
      "ol.changes",
      shown.map((row) => change(...row)),
    ),
    count > shown.length && el("p.muted", `and ${number(count - shown.length)} more`),
    previews.length > 0 && !count && !shown.length && el("p.muted", `The dry run found no ${noun}s to change.`),
  );
  const apply = el(
    isRisky ? "button.danger" : "button.primary",
    { autofocus: true, onclick: () => made.close("apply") },
    "Apply ",
    el("kbd", "↵"),
  );
  const cancel = el("button", { onclick: () => made.close() }, "Cancel ", el("kbd", "Esc"));
  const where = tables.length > 1 ? ` in ${counted(tables.length, "table")}` : "";
  const title = previews.length ? `This changes ${counted(count, noun)}${where}` : "Apply these changes?";
  const made = dialog(
    "dialog.wide",
    isRefused ? "These statements would fail" : title,
    content,
    el("div.bar", el("span.muted", "Nothing has changed yet."), cancel, !isRefused && apply),
  );
  // a key that is still held down from Ctrl+Enter must not confirm
  made.addEventListener("keydown", (event) => event.repeat && event.key === "Enter" && event.preventDefault());
  return new Promise((resolve) => made.addEventListener("close", () => resolve(made.returnValue === "apply")));
}

/** Returns the first changes of the previews, with the primary key of a row in the place of its key. */
async function titled(previews, expiryOf) {
  // only an undo names the table of each row; other statements count their own table first
  const all = previews.flatMap(({ rows, changes }) => rows.map((row) => [row[4] ?? changes?.[0]?.table, row]));
  const first = all.slice(0, SHOWN_MAX);
  const shapes = await store.shapesOf(first.map(([table]) => table));
  return first.map(([table, [event, key, before, after, namespace, finding]]) => {
    return [
      event,
      titleOf(shapes.get(table), key, before, after),
      before,
      after,
      [namespace, finding].filter(Boolean).join(" · "),
      null,
      expiryOf(table, key),
    ];
  });
}

const withoutPassword = ({ text }) => cut(text.replace(/(\bPASSWORD\b).*/is, "$1 …"), 300);
