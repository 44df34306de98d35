// The editor for a JSON value. The value stays text, so its numbers keep their digits.

import { Failure } from "../base/api.js";
import { el } from "../base/dom.js";
import * as cm from "../vendor/codemirror.js";
import { basics, mark } from "./editor.js";

const WORD = /("[^"\\\n]*(?:\\.[^"\\\n]*)*"?)( *:)?|(-?\d[\d.eE+-]*)|true|false|null/g;

/** Colours the lines on the screen. No word of JSON has several lines. */
function colours({ state, viewport: { from, to } }) {
  const words = [...state.sliceDoc(from, to).matchAll(WORD)].map((found) => {
    const [word, text, colon, number] = found;
    const kind = colon ? "name" : text ? "text" : number ? "number" : "keyword";
    return mark(`is-${kind}`, from + found.index, from + found.index + word.length);
  });
  return cm.Decoration.set(words);
}

/** Returns the editor's `area`, and functions that `read` its text and `check` that it is JSON. */
export function documentEditor(text) {
  const area = el("div.document");
  // the form handles Mod-Enter, for which CodeMirror would add a line
  const extensions = [basics("Value", { "Mod-Enter": () => {} }), cm.EditorView.decorations.of(colours)];
  const view = new cm.EditorView({ parent: area, root: document, extensions, doc: text });
  const read = () => view.state.doc.toString();
  const check = () => {
    try {
      JSON.parse(read());
    } catch ({ message }) {
      const place = / at position (\d+)/.exec(message); // not every browser names it
      if (place) view.dispatch({ selection: { anchor: Number(place[1]) }, scrollIntoView: true });
      view.focus();
      throw new Failure({ sqlstate: "22P02", message: "invalid input syntax for type json", hint: message });
    }
  };
  return { area, read, check };
}

/** Frees the editor of a form that was closed, if it has one. */
export const closeEditor = (form) => cm.EditorView.findFromDOM(form)?.destroy();
