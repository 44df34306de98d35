// Shows the changes of the namespace in use as they are committed, by whomever.

import { watch } from "../base/api.js";
import { byId, el, fill, latest, message } from "../base/dom.js";
import { store } from "../base/store.js";
import { hidden } from "../base/values.js";
import { number } from "../base/words.js";
import { change, titleOf } from "./changes.js";

const SHOWN_MAX = 100;
const REDRAW_MS = 100;
const REREAD_MS = 3000;
const restart = latest();
/** The watched namespace, the position in its history, and the events that are not drawn yet. */
let feed = { namespace: null };
let isPaused = false;

export function showLive(isShown) {
  byId("live").hidden = !isShown;
  byId("live-switch").setAttribute("aria-pressed", isShown);
  feed = { namespace: null };
  follow();
}

/** Watches while somebody can see it. A browser has only six connections to a server, for all of its tabs. */
async function follow() {
  const [signal, namespace] = [restart(), store.namespace];
  if (feed.namespace !== namespace) {
    feed = { namespace, place: {}, count: 0, waiting: [] };
    fill(byId("events"));
    fill(byId("live-count"));
  }
  const own = feed;
  setWatching(false);
  if (byId("live").hidden || document.hidden || isPaused) return;
  if (!store.has(namespace)) {
    own.place = {};
    return note("Choose a table or namespace to see its changes.");
  }
  if (store.isView(namespace)) return note("A view has no changes of its own. Choose one of its tables.");
  own.isFollowing = true;
  try {
    for await (const events of watch(namespace, own.place, signal)) {
      if (signal.aborted && own !== feed) return;
      setWatching(true);
      own.count += events.length;
      own.waiting = [...own.waiting, ...events].slice(-SHOWN_MAX);
      note(!own.count && ["Changes to ", el("b", namespace), " from any client appear here as they happen."]);
      if (!events.length) continue;
      own.drawing ??= setTimeout(() => draw(own), REDRAW_MS);
      own.reading ??= setTimeout(() => store.written().then(() => (own.reading = null)), REREAD_MS);
    }
  } catch (error) {
    if (signal.aborted) return;
    own.place = {};
    setWatching(false);
    note(
      message(error, "notice"),
      error.sqlstate !== "0A000" && el("button", { onclick: follow }, "Watch from now on"),
    );
  }
}

function setWatching(isWatching) {
  feed.isFollowing = isWatching;
  byId("live-switch").classList.toggle("watching", isWatching);
}

function note(...content) {
  fill(byId("live-note"), content).hidden = !content[0];
}

async function draw(own) {
  const shape = await store.shapeOf(own.namespace);
  own.drawing = null;
  if (own !== feed) return;
  const list = byId("events");
  for (const { event, key, old_value, value, by, revision } of own.waiting.splice(0)) {
    const [before, after] = shape.isSecret ? [old_value, value].map(hidden) : [old_value, value];
    const title = titleOf(store.noun(own.namespace) === "row" ? shape : null, key, after, before);
    list.prepend(change(event, title, before, after, el("span.muted", { title: `revision ${revision}` }, by)));
  }
  while (list.children.length > SHOWN_MAX) list.lastChild.remove();
  fill(byId("live-count"), own.count > SHOWN_MAX ? `last ${SHOWN_MAX} of ${number(own.count)}` : own.count);
}

store.on("namespace", follow);
store.on("namespaces", () => !feed.isFollowing && follow());
document.addEventListener("visibilitychange", follow);
byId("live-switch").onclick = () => showLive(byId("live").hidden);
byId("live-pause").onclick = () => {
  isPaused = !isPaused;
  fill(byId("live-pause"), isPaused ? "Resume" : "Pause");
  follow();
};
