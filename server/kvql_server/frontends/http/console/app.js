// Starts the page, and joins its parts: the views, the keys and the theme.

import { hooks, logOut, me, health } from "./base/api.js";
import { byId, dialog, el, fill, list, message } from "./base/dom.js";
import { store } from "./base/store.js";
import { focusRows, showInstead, togglePicture } from "./results/results.js";
import { forget, fromAddress } from "./views/earlier.js";
import { showHistory } from "./views/history.js";
import { showLive } from "./views/live.js";
import { askForLogin, useLink } from "./views/login.js";
import { overviewOf } from "./views/profile.js";
import { ask, editor, listNamespace, offer, run, stop } from "./views/query.js";
import { showReview } from "./views/review.js";
import { startSidebar } from "./views/sidebar.js";
import { showStatus } from "./views/status.js";
import { showCommitsOf, showTimeline } from "./views/timeline.js";
import { startUploads } from "./views/upload.js";

const VIEWS = {
  query: () => editor.focus(),
  history: showHistory,
  timeline: showTimeline,
  review: showReview,
  status: showStatus,
};
const COMMAND = /Mac|iPhone|iPad/.test(navigator.platform) ? "⌘" : "Ctrl";
/** What Alt does with each key. */
const SHORTCUTS = {
  Digit1: ["Query editor", () => showView("query")],
  Digit2: ["History", () => showView("history")],
  Digit3: ["Status", () => showView("status")],
  KeyT: ["Commit timeline and undo", () => showView("timeline")],
  KeyA: ["Review changes by accounts that have a budget", () => showView("review")],
  KeyN: ["Find a table or namespace", () => byId("filter").select()],
  KeyQ: ["Earlier queries", () => (showView("query", false), byId("earlier").click())],
  KeyR: ["Go to the results", focusRows],
  KeyC: ["Show or hide the chart", togglePicture],
  KeyL: ["Show or hide live changes", () => byId("live-switch").click()],
  KeyI: ["Import a file", () => byId("file").click()],
};

function showView(name, enters = true) {
  for (const button of document.querySelectorAll("[data-view]")) {
    button.setAttribute("aria-pressed", button.dataset.view === name);
    byId(`view-${button.dataset.view}`).hidden = button.dataset.view !== name;
  }
  if (enters) VIEWS[name]();
}

function showKeys() {
  const keys = [
    [`${COMMAND} Enter`, "Run all statements, or just the selection"],
    [`${COMMAND} Shift Enter`, "Show the plan of the statement at the cursor"],
    ["Ctrl Space", "Complete the word"],
    ["Esc", "Stop the running statement"],
    ...Object.entries(SHORTCUTS).map(([code, [text]]) => [`Alt ${code.at(-1)}`, text]),
    ["Enter", "In the results: show the whole row"],
    ["F", "In the results: filter by this value"],
    ["S", "In the results: sort by the column"],
    [`${COMMAND} C`, "In the results: copy the cell"],
  ];
  const rows = keys.map(([key, text]) => [key.split(" ").map((one) => el("kbd", one)), text]);
  const close = el("button", { onclick: () => made.close() }, "Close");
  const made = dialog(
    "dialog",
    "Keyboard shortcuts",
    list(["Keys", "Action"], rows),
    el("div.bar", el("span.muted", `KVQL ${store.about?.version}`), close),
  );
}

function showLogoutFailure(error) {
  const close = el("button", { onclick: () => made.close() }, "Close");
  const made = dialog("dialog", "You are still logged in", message(error), el("div.bar", close));
}

function showStoreNotices(notices) {
  if (!notices.length) return;
  const close = el("button", { onclick: () => card.remove() }, "Dismiss");
  const texts = notices.map((notice) => message(notice, "notice"));
  const card = el("div.card.store-notices", el("div", { tabindex: 0 }, texts), close);
  byId("view-query").prepend(card);
}

function onKey(event) {
  if (event.defaultPrevented || document.querySelector("dialog[open]")) return;
  // on a Mac, Alt with a key types a sign such as @ or ~
  const types = COMMAND === "⌘" && !event.ctrlKey && event.target.closest("input, .cm-editor");
  const shortcut =
    event.altKey &&
    !event.getModifierState("AltGraph") &&
    (COMMAND === "⌘" || !event.ctrlKey) &&
    !types &&
    SHORTCUTS[event.code];
  if (shortcut) shortcut[1]();
  else if (event.key === "Escape") return stop();
  else if (event.key === "Enter" && (event.ctrlKey || event.metaKey) && !byId("view-query").hidden) run(event.shiftKey);
  else return;
  event.preventDefault();
}

function startTheme() {
  const root = document.documentElement;
  root.dataset.theme = localStorage.getItem("kvql.theme") ?? "";
  byId("theme").onclick = () => {
    const isDark = root.dataset.theme
      ? root.dataset.theme === "dark"
      : matchMedia("(prefers-color-scheme: dark)").matches;
    localStorage.setItem("kvql.theme", (root.dataset.theme = isDark ? "light" : "dark"));
  };
}

async function showOverview(name) {
  store.use(name);
  showView("query", false);
  const found = store.namespaces.find((one) => one.name === name);
  const before = editor.text;
  const text = found && (await overviewOf(found).catch(() => null));
  if (found && editor.text === before) await (text ? ask(text) : listNamespace(name));
}

function showWelcome() {
  const example =
    'USE shop;\nPUT ann {"age": 31, "city": "Ulm"}, bob {"age": 27, "city": "Bonn"};\nSELECT * FROM shop;';
  const buttons = [
    el("button.primary", { onclick: () => byId("file").click() }, "Import a file"),
    el("button", { onclick: () => ask(example) }, "Try an example"),
  ];
  showInstead(
    el("b", "No data yet"),
    el("p", "Drop a CSV, JSON or Excel file on this page, or write a statement."),
    el("div.tools", buttons),
  );
}

async function start() {
  const isNew = await useLink();
  // after a reload, the editor has a newer text than the address
  const shared = editor.text && performance.getEntriesByType("navigation")[0]?.type === "reload" ? null : fromAddress();
  if (shared) editor.text = shared.text;
  const about = (store.about = await me());
  document.title = `${about.store} – KVQL`;
  fill(byId("store"), about.store);
  showStoreNotices(about.notices);
  fill(byId("logout"), `Log out ${about.user}`).hidden = !(await health()).passwords;
  await store.read();
  const first = [...(isNew ? [] : [store.namespace]), about.namespace, store.namespaces[0]?.name].find((name) =>
    store.has(name),
  );
  store.use(first ?? about.namespace);
  showLive(innerWidth >= 1280);
  editor.colour();
  editor.focus();
  if (shared) offer(shared);
  else if (!first) showWelcome();
  else if (editor.text) showInstead(el("p", `${COMMAND}+Enter runs the statements in the editor.`));
  else await showOverview(first);
  document.body.classList.add("ready");
}

const tryToStart = () => start().catch((error) => showInstead(message(error)));

hooks.needLogin = askForLogin;
hooks.backOnline = () => (store.about ? store.written() : tryToStart());
startTheme();
showView("query", false);
startUploads(showOverview);
startSidebar((text) => {
  if (text || byId("view-history").hidden) showView("query", false);
  if (text) ask(text);
  else if (!byId("view-query").hidden) listNamespace(store.namespace);
});
store.on("commits", ({ detail }) => (showView("timeline", false), showCommitsOf(detail.namespace, detail.key)));
store.on("namespace", () => !byId("view-history").hidden && showHistory());
for (const button of document.querySelectorAll("[data-view]")) button.onclick = () => showView(button.dataset.view);
fill(byId("run").querySelector("kbd"), `${COMMAND} ↵`);
byId("help").onclick = showKeys;
byId("logout").onclick = () =>
  logOut()
    .then(forget)
    .then(() => location.reload(), showLogoutFailure);
document.addEventListener("keydown", onKey);
addEventListener("hashchange", () => {
  if (new URLSearchParams(location.hash.slice(1)).has("token")) return location.reload();
  const shared = fromAddress();
  if (!shared) return;
  showView("query");
  offer(shared);
});
tryToStart();
