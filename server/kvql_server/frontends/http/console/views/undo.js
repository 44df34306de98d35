// Shows what RESTORE REVISION would change and its conflicts, and carries it out.

import { commit, query } from "../base/api.js";
import { dialog, el, fill, latest, message, toast } from "../base/dom.js";
import { store } from "../base/store.js";
import { counted, number } from "../base/words.js";
import { change, titleOf } from "./changes.js";
import { expiryChanges } from "./comparison.js";
import { OF_DRY_RUN } from "./preview.js";

const SHOWN_MAX = 100;
const MERGE = " ON CONFLICT MERGE";
const SKIP = " ON CONFLICT DO NOTHING";
/** The heading of the notices about changes that an undo has left in place. */
const NOT_UNDONE = "not undone:";
/** The ways to handle conflicts, each with its clause and its explanation. */
const CHOICES = {
  "Merge by cell": [MERGE, "Keep what was set or added later, and undo the rest"],
  "Keep the later changes": [SKIP, "Leave each conflicting row as it is"],
  "Overwrite them": [" ON CONFLICT DO UPDATE", "Also undo later changes to these cells"],
};

/**
 * Opens the dialog for a RESTORE REVISION, whose commits are called `what`. Calls `onDone` after they were undone.
 * `caution` is an optional notice to show above the preview.
 */
export function undo(what, statement, onDone, caution) {
  const restart = latest();
  const content = el("div.content", { tabindex: 0, role: "group", "aria-label": "Changes" });
  const buttons = Object.entries(CHOICES).map(([name, [value, title]]) =>
    el("button", { value, title, onclick: () => preview(value) }, name),
  );
  const choices = el("div.segments", { role: "group", "aria-label": "Conflicts", hidden: true }, buttons);
  const apply = el("button.primary", { onclick: carryOut }, "Undo");
  const cancel = el("button", { autofocus: true, onclick: () => made.close() }, "Cancel ", el("kbd", "Esc"));
  const bar = el("div.bar", el("span.muted", "Nothing has changed yet."), choices, cancel, apply);
  const made = dialog("dialog.wide.undo", `Undo ${what}`, caution && message(caution, "notice"), content, bar);
  made.addEventListener("close", restart);
  let hasConflicts = false;
  let text = statement;
  // DO NOTHING lists the conflicts, but MERGE is the better default: it repairs the other cells of those rows
  preview(SKIP, MERGE);

  /** Shows the dry run for a clause. If there are conflicts, switches to `clauseForConflicts`, if that is given. */
  async function preview(clause, clauseForConflicts) {
    const signal = restart();
    apply.disabled = true;
    for (const button of buttons) button.setAttribute("aria-pressed", button.value === clause);
    fill(content, el("p.muted", "Looking for conflicts…"));
    try {
      const [result] = await query(`DRY RUN ${statement}${clause}`, { signal });
      const shapes = await store.shapesOf(result.rows.filter(([, key]) => key !== null).map((row) => row[4]));
      const expiryOf = await expiryChanges([result], [statement + clause], { signal });
      if (signal.aborted) return;
      for (const row of result.rows) row[6] = expiryOf(row[4], row[1]);
      for (const row of result.rows) row[1] = titleOf(shapes.get(row[4]), row[1], row[2], row[3]);
      const skipped = result.rows.filter(([event]) => event === "SKIP");
      if (clause === SKIP) hasConflicts = skipped.length > 0;
      // without the clause, a conflict that arises after the preview fails the statement
      text = hasConflicts ? statement + clause : statement;
      choices.hidden = !hasConflicts;
      if (hasConflicts && clauseForConflicts) return await preview(clauseForConflicts);
      const changes = result.rows.filter(([event]) => event !== "SKIP");
      fill(
        content,
        el("pre.statement", text),
        result.notices?.map((notice) => message(notice, "notice")),
        shownConflicts(skipped),
        shownChanges(changes, result),
      );
      apply.disabled = !changes.length;
    } catch (error) {
      if (signal.aborted) return;
      text = statement;
      fill(content, message(error));
      apply.disabled = !OF_DRY_RUN.test(error.sqlstate);
    }
  }

  async function carryOut() {
    apply.disabled = true;
    let result;
    try {
      [result] = await commit(text);
    } catch (error) {
      fill(content, message(error));
      if (!made.open) toast(error.message);
      return;
    }
    made.close();
    const isPartial = result.notices?.some((notice) => notice.message.startsWith(NOT_UNDONE));
    toast(`${what[0].toUpperCase()}${what.slice(1)} ${isPartial ? "partly undone" : "undone"}`);
    await store.written();
    onDone();
  }
}

function limited(rows, show, count = rows.length) {
  const rest = count > SHOWN_MAX && el("li.muted", `and ${number(count - SHOWN_MAX)} more`);
  return el("ol.changes", rows.slice(0, SHOWN_MAX).map(show), rest);
}

function inWords(badge, key, namespace, words) {
  const place = [el("span.key.cut", key ?? namespace), key !== null && el("span.muted", namespace)];
  return el("li", el("div.title", badge, place), el("div.difference", words));
}

function shownConflicts(conflicts) {
  const show = ([, key, , , namespace, why]) => inWords(el("span.badge.defined", "CONFLICT"), key, namespace, why);
  const title = el("h3", `${counted(conflicts.length, "conflict")} with later changes`);
  return conflicts.length > 0 && el("div.conflicts", title, limited(conflicts, show));
}

function shownChanges(changes, result) {
  const count = changes.length + result.row_count - result.rows.length;
  // the server lists the rows that need attention first, and `finding` says what to check in them
  const show = ([event, key, before, after, namespace, finding, expiry]) => {
    if (key === null) return inWords(el("span.badge", event), key, namespace, after);
    const item = change(event, key, before, after, el("span.muted", namespace), null, expiry);
    if (finding) item.append(el("div.difference.finding", finding));
    return item;
  };
  if (!count) return el("p.muted", "There is nothing to change.");
  return [el("h3", counted(count, "change")), limited(changes, show, count)];
}
