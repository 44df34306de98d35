// The editor. The server parses its text, so colours, errors and completion come from the grammar itself.

import { assist, isSecret } from "../base/api.js";
import { el, visible } from "../base/dom.js";
import * as cm from "../vendor/codemirror.js";
import { complete, offsets } from "./completion.js";

const SAVED = "kvql.text";
const setColours = cm.StateEffect.define();
const setError = cm.StateEffect.define();

function marks(effect, onChange) {
  return cm.StateField.define({
    create: () => cm.Decoration.none,
    update: (old, change) =>
      change.effects.find((one) => one.is(effect))?.value ?? (change.docChanged ? onChange(old, change.changes) : old),
    provide: (field) => cm.EditorView.decorations.from(field),
  });
}

class Note extends cm.WidgetType {
  constructor(text) {
    super();
    this.text = text;
  }

  toDOM() {
    return el("div.in-place", this.text);
  }
}

export const mark = (name, from, to, attributes) => cm.Decoration.mark({ class: name, attributes }).range(from, to);

/** Chromium would copy the colours of the replaced text into a style attribute, which the page's policy forbids. */
function replaceSelection({ inputType, data }, view) {
  if (view.state.selection.main.empty || !/^(insertText|deleteContent)/.test(inputType)) return false;
  view.dispatch(view.state.replaceSelection(data ?? ""), { userEvent: "input.type", scrollIntoView: true });
  return true;
}

/** Returns the extensions that every editor has. `keys` maps keys such as Mod-Enter to functions. */
export function basics(label, keys) {
  const own = Object.entries(keys).map(([key, run]) => ({ key, run: () => (run(), true) }));
  return [
    cm.EditorView.cspNonce.of(document.querySelector("script[nonce]").nonce),
    cm.EditorView.contentAttributes.of({ "aria-label": label, tabindex: 0 }),
    cm.EditorView.lineWrapping,
    cm.EditorView.domEventHandlers({ beforeinput: replaceSelection }),
    cm.keymap.of([...own, ...cm.defaultKeymap, ...cm.historyKeymap]),
    cm.highlightSpecialChars({ addSpecialChars: /[\u202a-\u202e\u2066-\u2069]/ }),
    cm.history(),
    cm.lineNumbers(),
  ];
}

export class Editor {
  #view;
  #isAsking = false;

  constructor(parent, keys) {
    const extensions = [
      basics("Statements", keys),
      cm.EditorView.updateListener.of(({ docChanged }) => docChanged && this.#changed()),
      cm.keymap.of([{ key: "Tab", run: cm.acceptCompletion }]),
      cm.autocompletion({ override: [complete], icons: false, maxRenderedOptions: 10 }),
      cm.placeholder("Type a statement, or help"),
      marks(setColours, (old, changes) => old.map(changes)),
      marks(setError, () => cm.Decoration.none),
    ];
    this.#view = new cm.EditorView({ parent, extensions, doc: sessionStorage.getItem(SAVED) ?? "" });
  }

  get text() {
    return this.#view.state.doc.toString();
  }

  /** Replaces the text. The user can undo this. */
  set text(text) {
    this.#view.dispatch({
      changes: { from: 0, to: this.#view.state.doc.length, insert: text },
      selection: { anchor: this.#view.state.toText(text).length },
      annotations: cm.isolateHistory.of("full"),
    });
  }

  /** Returns the selected text or else the whole, with its start, and the cursor in it. */
  chosen() {
    const { from, to, head, empty } = this.#view.state.selection.main;
    cm.closeCompletion(this.#view);
    return empty
      ? { text: this.text, start: 0, cursor: head }
      : { text: this.text.slice(from, to), start: from, cursor: 0 };
  }

  focus() {
    this.#view.focus();
  }

  /** Underlines a part of the text, and shows a message below its line, until the text changes. */
  showError(start, end, text) {
    const doc = this.#view.state.doc;
    const to = Math.min(Math.max(end, start + 1), doc.length);
    const from = Math.max(0, Math.min(start, to - 1));
    if (from === to) return;
    const note = cm.Decoration.widget({ widget: new Note(text), block: true, side: 1 }).range(doc.lineAt(to).to);
    const effects = [
      setError.of(cm.Decoration.set([mark("wrong", from, to), note], true)),
      cm.EditorView.scrollIntoView(from, { y: "center" }),
    ];
    this.#view.dispatch({ effects });
  }

  clearError() {
    this.#view.dispatch({ effects: setError.of(cm.Decoration.none) });
  }

  #changed() {
    const isKept = !isSecret(this.text) && this.text.length < 200_000;
    sessionStorage.setItem(SAVED, isKept ? this.text : "");
    this.colour();
  }

  /** Asks the server for the colours. One request runs at a time, and the next has the newest text. */
  async colour() {
    if (this.#isAsking) return;
    this.#isAsking = true;
    const text = this.text;
    const read = await assist(text).catch(() => null); // a text that is too long, for example, stays as it is
    this.#isAsking = false;
    if (text !== this.text) return this.colour();
    if (!read) return;
    const at = offsets(text);
    const words = read.tokens
      .filter(([, from, to]) => from < to)
      .map(([kind, from, to]) => mark(`is-${kind}`, at(from), at(to)));
    const cursor = this.#view.state.selection.main.head;
    for (const { error } of read.statements) {
      const [from, to] = (error?.span ?? [0, 0]).map(at);
      // the word at the cursor may not be complete yet
      if (from >= to || to > text.length || (from <= cursor && cursor <= to) || !text.slice(from).trim()) continue;
      words.push(mark("wrong", from, to, { title: visible([error.message, error.hint].filter(Boolean).join("\n")) }));
    }
    this.#view.dispatch({ effects: setColours.of(cm.Decoration.set(words, true)) });
  }
}
