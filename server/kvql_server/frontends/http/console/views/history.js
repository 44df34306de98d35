// Shows the commits of a namespace on a slider, what each has changed, and how its state differs from that of now.

import { differences, query, rows } from "../base/api.js";
import { byId, el, fill, latest, message, sleep, toast } from "../base/dom.js";
import { store } from "../base/store.js";
import { timeOf } from "../base/values.js";
import { counted, cut, number, quoted, when } from "../base/words.js";
import { change, isSummary, titleOf } from "./changes.js";
import { confirmChanges } from "./preview.js";

const COMMITS_MAX = 200;
const MEMBERS_MAX = 12;
const SHOWN_MAX = 50;
const view = byId("view-history");
const [reload, recompare] = [latest(), latest()];

export async function showHistory() {
  const [signal, namespace] = [reload(), store.namespace];
  try {
    const commits = store.has(namespace) ? await commitsOf(quoted(namespace), signal) : null;
    if (commits?.length) return drawHistory(namespace, commits);
    fill(
      view,
      el("p.card.empty", commits ? `${namespace} has no history.` : "Choose a table or namespace to see its history."),
    );
  } catch (error) {
    if (!signal.aborted) fill(view, el("div.card", message(error)));
  }
}

/** Returns the newest commits that can be read, the oldest first. */
async function commitsOf(name, signal) {
  const reach = (await rows(`DESCRIBE ${name}`, { signal })).find(([kind]) => kind === "history")?.[2];
  if (!reach || reach === "none is kept") return [];
  const oldest = Number(/^revision (\d+)/.exec(reach)?.[1] ?? 0);
  const found = await rows(
    `SELECT key.revision, min(key.updated_at), min(key.updated_by), min(key.comment), count(*) FROM HISTORY OF ${name}
     WHERE key.revision > ${oldest} GROUP BY 1 ORDER BY 1 DESC LIMIT ${COMMITS_MAX}`,
    { signal },
  );
  const commits = found.map(([revision, time, by, comment, count]) => ({
    revision,
    time: timeOf(time),
    by,
    comment,
    count,
  }));
  if (found.length < COMMITS_MAX) {
    if (oldest) commits.push({ revision: oldest, count: 0 });
    else if (found.length) commits.at(-1).isFirst = true;
  }
  return commits.reverse();
}

function drawHistory(namespace, commits) {
  const hadFocus =
    view.contains(document.activeElement) ||
    document.activeElement.dataset.view ||
    document.activeElement === document.body;
  const most = Math.log1p(Math.max(1, ...commits.map(({ count }) => count)));
  const marks = commits.map(({ count }, at) =>
    el(
      "span",
      { onclick: () => select(at) },
      el("i", { style: { height: `${12 + (88 * Math.log1p(count)) / most}%` } }),
    ),
  );
  const slider = el("input", {
    type: "range",
    min: 0,
    max: commits.length - 1,
    "aria-label": "Commit",
    oninput: () => select(slider.valueAsNumber),
  });
  const [title, about] = [el("h2"), el("p.muted")];
  const [made, since] = [
    el("section.card", { "aria-label": "This commit" }),
    el("section.card", { "aria-label": "Since then" }),
  ];
  const restoreAll = el(
    "button.primary",
    { onclick: () => restore(namespace, commits[slider.valueAsNumber].revision) },
    "Restore this state",
  );

  async function select(at) {
    const [signal, { revision, time, by, comment, count, isFirst }] = [recompare(), commits[at]];
    slider.value = at;
    slider.setAttribute("aria-valuetext", `revision ${revision}`);
    marks.forEach((mark, n) => (mark.className = n === at ? "chosen" : n > at ? "later" : ""));
    fill(title, `${namespace} at revision ${revision}`);
    fill(
      about,
      count
        ? [when(time), by && `by ${by}`, comment && `“${cut(comment, 200)}”`].filter(Boolean).join(" · ")
        : "The oldest available state",
    );
    view.setAttribute("aria-busy", true);
    await sleep(60); // the slider may still be moving
    const back = (key) =>
      el("button", { "aria-label": `Restore ${key}`, onclick: () => restore(namespace, revision, key) }, "Restore");
    const [own, later] = await Promise.all([
      count ? compare(namespace, revision - 1, revision, { signal, isFirst }) : { items: [] },
      compare(namespace, revision, null, { signal, aside: back }),
    ]);
    if (signal.aborted) return;
    drawChanges(made, "Changed by this commit", own, "This commit is no longer in the history.");
    drawChanges(since, "Changed since then", later, "This is the current state.");
    restoreAll.disabled = !later.items.length && !later.more;
    view.setAttribute("aria-busy", false);
  }

  const range =
    commits.length < COMMITS_MAX
      ? counted(commits.filter(({ count }) => count).length, "commit")
      : `the last ${COMMITS_MAX} commits`;
  const timeline = el(
    "div.timeline",
    { style: { "--stops": commits.length } },
    el("div.marks", { "aria-hidden": true }, marks),
    slider,
    el("div.ends.muted", el("span", when(commits[0].time)), el("span", range), el("span", when(commits.at(-1).time))),
  );
  const tools = [el("button", { onclick: showHistory }, "Refresh"), restoreAll];
  fill(view, el("div.card", el("div.bar", el("div.cut", title, about), tools), timeline), el("div.sides", made, since));
  if (hadFocus) slider.focus();
  return select(commits.length - 1);
}

/** Returns the differences between two revisions, for the first keys that have changed. `to` is null for now. */
export async function compare(namespace, from, to, { signal, isFirst, aside }) {
  const name = quoted(namespace);
  const changed = `FROM HISTORY OF ${name} WHERE key.revision > ${from}${to ? ` AND key.revision <= ${to}` : ""}`;
  try {
    const shape = await store.shapeOf(namespace);
    const listed = await query(
      `SELECT count(DISTINCT ${shape.key}) ${changed}; SELECT DISTINCT ${shape.key} ${changed} LIMIT ${SHOWN_MAX}`,
      { signal },
    );
    const keys = listed[1].rows.flat();
    const state = async (revision) => {
      const text = `SELECT ${shape.key}, ${shape.value} FROM ${stateOf(name, revision)} WHERE ${shape.key} IN (${keys.map(() => "?")})`;
      return new Map(keys.length ? await rows(text, { params: keys, signal }) : []);
    };
    const [before, after] = await Promise.all([isFirst ? new Map() : state(from), state(to)]);
    const found = new Map();
    const kept = keys.filter((key) => before.has(key) && after.has(key));
    for (const key of kept.filter((one) => isSummary(before.get(one))))
      found.set(key, await changedMembers(name, from, to, key, signal));
    const compareValues = async (key) => found.set(key, await differences(before.get(key), after.get(key)));
    await Promise.all(kept.filter((key) => !found.has(key)).map(compareValues));
    const different = keys.filter((key) => to || before.has(key) !== after.has(key) || found.get(key)?.row_count);
    const event = (key) => (!after.has(key) ? "DELETE" : before.has(key) ? "UPDATE" : "PUT");
    const items = different.map((key) => {
      const title = titleOf(shape, key, after.get(key), before.get(key));
      return change(event(key), title, before.get(key), after.get(key), aside?.(key), found.get(key));
    });
    return { items, more: listed[0].rows[0][0] - keys.length, noun: store.noun(namespace) };
  } catch (error) {
    return { items: [], error };
  }
}

const stateOf = (name, revision) => (revision === null ? name : `${name} AS OF REVISION ${revision}`);

/** Does the same as `differences` for a collection, whose value is only a summary. */
async function changedMembers(name, from, to, key, signal) {
  const text = `SHOW DIFF FROM ${stateOf(name, from)} TO ${stateOf(name, to)} LIKE ?`;
  const [result] = await query(text, { params: [key.replace(/[%_\\]/g, "\\$&")], signal, most: MEMBERS_MAX });
  return { ...result, rows: result.rows.map(([event, , , ...cells]) => [event, ...cells]) };
}

function drawChanges(card, title, { items, more = 0, noun, error }, nothing) {
  const list = el(
    "ol.changes",
    { tabindex: 0, "aria-label": title },
    items,
    more > 0 && el("li.muted", `and ${number(more)} more`),
  );
  const size = el("span.muted", items.length + more > 0 && counted(items.length + more, noun));
  fill(
    card,
    el("div.bar", el("h2", title), size),
    error ? message(error) : items.length + more ? list : el("p.empty", nothing),
  );
}

async function restore(namespace, revision, key) {
  const shape = await store.shapeOf(namespace);
  const text = `RESTORE FROM ${quoted(namespace)} ${key === undefined ? "" : `WHERE ${shape.key} = ? `}AS OF REVISION ${revision}`;
  const options = { params: key === undefined ? [] : [key] };
  try {
    if (!(await confirmChanges([{ text, writes: true, dry_run: true }], options))) return;
    toast(`${counted((await query(text, options))[0].row_count, store.noun(namespace))} restored`);
    await store.written();
    await showHistory();
  } catch (error) {
    view.querySelector(".card > .message")?.remove();
    view.firstChild.append(message(error));
  }
}
