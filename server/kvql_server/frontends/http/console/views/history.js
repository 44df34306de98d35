// Shows the commits of a namespace on a slider, what each has changed, and how its state differs from that of now.

import { commit, rows } from "../base/api.js";
import { byId, el, fill, latest, message, sleep, toast } from "../base/dom.js";
import { store } from "../base/store.js";
import { literal, timeOf } from "../base/values.js";
import { counted, cut, number, quoted, when } from "../base/words.js";
import { changesIn, changesSince } from "./comparison.js";
import { confirmChanges } from "./preview.js";

const COMMITS_MAX = 200;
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
  if (found.length < COMMITS_MAX && oldest) commits.push({ revision: oldest, count: 0 });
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
    const [signal, { revision, time, by, comment, count }] = [recompare(), commits[at]];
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
      count ? changesIn(namespace, revision, { signal }) : { items: [] },
      changesSince(namespace, revision, { signal, aside: back }),
    ]);
    if (signal.aborted) return;
    drawChanges(
      made,
      "Changed by this commit",
      own,
      count ? "This commit left the data as it was." : "This commit is no longer in the history.",
    );
    drawChanges(
      since,
      "Changed since then",
      later,
      later.hasDefinitions ? "Only the definition has changed." : "This is the current state.",
    );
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
  const text = `RESTORE FROM ${quoted(namespace)} ${key === undefined ? "" : `WHERE ${shape.key} = ${literal(key)} `}AS OF REVISION ${revision}`;
  try {
    if (!(await confirmChanges([{ text, writes: true, dry_run: true }], {}))) return;
    toast(`${counted((await commit(text))[0].row_count, store.noun(namespace))} restored`);
    await store.written();
    await showHistory();
  } catch (error) {
    view.querySelector(".card > .message")?.remove();
    view.firstChild.append(message(error));
  }
}
