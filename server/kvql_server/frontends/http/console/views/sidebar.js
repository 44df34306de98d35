// Lists the namespaces, and the fields of the one in use with their distributions.

import { byId, el, fill, message, svg, walkByArrows } from "../base/dom.js";
import { store } from "../base/store.js";
import { cut, number, short } from "../base/words.js";
import { heightsOf, profileOf, queryOf } from "./profile.js";

const SHOWN_MAX = 300;
const fields = el("div.fields");

/** `onQuery` gets the query for a field that the user has chosen, or null for the namespace itself. */
export function startSidebar(onQuery) {
  const draw = () => keepingFocus(() => drawNamespaces(onQuery));
  for (const name of ["namespaces", "namespace"]) {
    store.on(name, () => {
      if (name === "namespace") fill(fields);
      draw();
      drawFields(onQuery);
    });
  }
  byId("filter").addEventListener("input", draw);
  walkByArrows(byId("side"), "input, button");
}

function keepingFocus(draw) {
  const { item } = document.activeElement.dataset;
  draw();
  if (item) [...byId("side").querySelectorAll("button")].find((button) => button.dataset.item === item)?.focus();
}

function drawNamespaces(onQuery) {
  const names = store.namespaces.filter(({ isView }) => !isView).map(({ name }) => name);
  const hasTables = names.some((name) => store.noun(name) === "row");
  const label = `Find a ${store.noun(...names) === "row" ? "table" : hasTables ? "table or namespace" : "namespace"}`;
  Object.assign(byId("filter"), { placeholder: label, ariaLabel: label });
  const wanted = byId("filter").value.toLowerCase();
  const found = store.namespaces.filter(({ name }) => name.toLowerCase().includes(wanted));
  const item = ({ name, count }) => {
    const isUsed = name === store.namespace;
    const onclick = () => {
      store.use(name);
      onQuery(null);
    };
    const size = count >= 0 && el("span.muted", { title: `${number(count)} ${store.noun(name)}s` }, short(count));
    return el(
      "li",
      el("button.namespace", { "aria-current": isUsed, "data-item": name, onclick }, el("span.cut", name), size),
      isUsed && fields,
    );
  };
  const rest =
    found.length > SHOWN_MAX ? `and ${number(found.length - SHOWN_MAX)} more` : !found.length && "No namespaces";
  fill(byId("namespaces"), found.slice(0, SHOWN_MAX).map(item), rest && el("li.note.muted", rest));
}

async function drawFields(onQuery) {
  const namespace = store.namespace;
  if (!store.has(namespace)) return;
  const item = (one) =>
    el(
      "button.field",
      {
        "data-item": `.${one.name}`,
        title: `${one.summary}\nChart this field`,
        onclick: () => onQuery(queryOf(namespace, one)),
      },
      el("span.name.cut", cut(one.name, 60)),
      el("span.kind.muted", one.kind),
      el("span.summary.muted.cut", one.summary),
    );
  const profile = await profileOf(namespace).catch((error) => ({ error, fields: [] }));
  if (namespace !== store.namespace) return;
  const [{ error, sample, out, about }, items] = [profile, profile.fields.map(item)];
  const note = (text) => el("p.note.muted", text);
  keepingFocus(() =>
    fill(
      fields,
      error && message(error, "notice"),
      sample && note(`Based on ${sample}`),
      items,
      out > 0 && note(`and ${number(out)} more`),
      about?.map(note),
    ),
  );
  const heights = await heightsOf(namespace, profile);
  profile.fields.forEach((one, at) => heights.has(one) && items[at].append(spark(heights.get(one), one.sort)));
}

function spark(heights, sort) {
  const [most, width] = [Math.max(...heights), Math.min(9, 72 / heights.length)];
  const bar = (count, at) => {
    const height = count && Math.max(1.5, (24 * count) / most);
    return svg("rect", { x: at * width, width: width - 1, y: 24 - height, height, rx: 1 });
  };
  return svg(`svg.spark.of-${sort}`, { width: 72, height: 24, "aria-hidden": true }, heights.map(bar));
}
