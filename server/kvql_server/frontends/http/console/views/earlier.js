// Keeps the queries that ran: in a list for each user and store, and the newest in the page's address.

import { isSecret } from "../base/api.js";
import { dialog, el, fill, walkByArrows } from "../base/dom.js";
import { store } from "../base/store.js";
import { cut, when } from "../base/words.js";

const KEPT_MAX = 200;
const LENGTH_MAX = 10_000;

const place = () => `kvql.earlier:${JSON.stringify([location.pathname, store.about?.store, store.about?.user])}`;
const isNamed = (name, text) => text.toLowerCase().includes(name.toLowerCase());
const usesSecrets = (text, namespace) => [...store.secret].some((name) => name === namespace || isNamed(name, text));
const isKept = (text, namespace) => text.length <= LENGTH_MAX && !isSecret(text) && !usesSecrets(text, namespace);

function kept() {
  try {
    return [...JSON.parse(localStorage.getItem(place()) ?? "[]")];
  } catch {
    return [];
  }
}

export async function remember(text, namespace, outcome) {
  // only a statement that writes is likely to have a value, and the shapes tell which namespaces are secret
  if (/\b(put|upsert|update|insert|merge|purge|push)\b/i.test(text)) {
    const used = store.namespaces.filter(({ name }) => name === namespace || isNamed(name, text));
    await Promise.all(used.map(({ name }) => store.shapeOf(name)));
  }
  if (usesSecrets(text, namespace)) showInAddress("");
  if (!isKept(text, namespace)) return;
  const others = kept().filter((one) => one.text !== text || one.namespace !== namespace);
  try {
    localStorage.setItem(
      place(),
      JSON.stringify([{ text, namespace, outcome, time: Date.now() }, ...others].slice(0, KEPT_MAX)),
    );
  } catch {
    // a full storage must not fail a statement that has run
  }
}

export function forget() {
  localStorage.removeItem(place());
  showInAddress("");
}

/** Puts a query into the fragment, which a browser never sends. Returns false if the text may not stand there. */
export function showInAddress(query, namespace) {
  const fragment = query && isKept(query, namespace) ? `#${new URLSearchParams({ namespace, query })}` : "";
  history.replaceState(null, "", location.pathname + fragment);
  return fragment !== "";
}

/** Returns the text and the namespace in the address, or null. */
export function fromAddress() {
  const { query: text, namespace = "" } = Object.fromEntries(new URLSearchParams(location.hash.slice(1)));
  showInAddress(text, namespace);
  return text ? { text, namespace } : null;
}

/** Shows the list. `onChoose` gets the text and the namespace of a query. */
export function showEarlier(onChoose) {
  const item = (one) => {
    const about = [when(one.time), one.namespace && `in ${one.namespace}`, one.outcome].filter(Boolean).join(" · ");
    return el(
      "button",
      { onclick: () => (made.close(), onChoose(one)) },
      el("code", cut(one.text, 300)),
      el("small", about),
    );
  };
  const draw = () => {
    const words = search.value.toLowerCase().split(/\s+/);
    const found = kept().filter(({ text }) => words.every((word) => text.toLowerCase().includes(word)));
    fill(items, found.map(item), !found.length && el("p.muted", "No queries"));
  };
  const search = el("input", { type: "search", placeholder: "Search", "aria-label": "Search", oninput: draw });
  const items = el("div.content.earlier");
  const bar = el(
    "div.bar",
    el("span.muted", "Select a query to load it into the editor without running it."),
    el("button", { onclick: () => (forget(), draw()) }, "Clear"),
    el("button", { onclick: () => made.close() }, "Close"),
  );
  const made = dialog("dialog.wide", "Earlier queries", el("div.inputs", search), items, bar);
  walkByArrows(made, "input, .earlier button");
  draw();
}
