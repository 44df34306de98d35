// Runs the text of the editor: reads it, previews its changes, carries it out, and shows the results or the error.

import { assist, Failure, MAY_BE_COMMITTED, query } from "../base/api.js";
import { pairsIn } from "../base/counts.js";
import { byId, el, fill, toast } from "../base/dom.js";
import { store } from "../base/store.js";
import { counted } from "../base/words.js";
import { Listing, PAGE } from "../results/listing.js";
import { actions, showGrowing, showInstead, showResults, sizeOf } from "../results/results.js";
import { offsets } from "./completion.js";
import { remember, showEarlier, showInAddress } from "./earlier.js";
import { Editor } from "./editor.js";
import { addPair, openPair } from "./pairs.js";
import { confirmChanges } from "./preview.js";

const REDRAW_MS = 250;
const LENGTH_MAX = 200_000;
const EXPLAIN = /^(Explain|DryRun)$/;
let running = null;
/** The listing that last wrote the text of the editor, and the last query that ran. */
let [listed, lastQuery] = [null, ""];

export const editor = new Editor(byId("editor"), { "Mod-Enter": () => run(), "Mod-Shift-Enter": () => run(true) });

/** Puts a query into the editor, and runs it in place of one that only reads. */
export async function ask(text) {
  if (running?.writes) return;
  stop();
  await running?.ended;
  editor.text = text;
  await run();
}

function list(listing) {
  listed = listing;
  return ask(listing.text);
}

export async function listNamespace(name) {
  const shape = await store.shapeOf(name);
  if (name === store.namespace) await list(Listing.ofNamespace(name, shape));
}

/** Puts a query into the editor, and does not run it. */
export function offer({ text, namespace }) {
  editor.text = text;
  if (namespace) store.use(namespace);
  showInstead(el("p", "Review the query, then click Run."));
  editor.focus();
}

async function share() {
  if (!showInAddress(editor.text, store.namespace))
    return toast("You can't share a query that is empty, is very long, or contains a password or token.");
  const isCopied = await navigator.clipboard?.writeText(location.href).then(
    () => true,
    () => false,
  );
  toast(isCopied ? "Link to this query copied" : "Copy the link from the address bar");
}

export const stop = () => running?.controller.abort();

/** Runs the selection or the whole text. With `explains`, shows the plan of the statement at the cursor instead. */
export async function run(explains = false) {
  const [chosen, whole] = [editor.chosen(), editor.text];
  if (running || !chosen.text.trim()) return;
  const task = {
    ...chosen,
    typed: chosen.text,
    namespace: store.namespace,
    prefix: "",
    controller: new AbortController(),
    begun: performance.now(),
  };
  const slow = setTimeout(() => showRunning(true), 200);
  running = task;
  showInAddress(task.typed, task.namespace);
  editor.clearError();
  byId("results").setAttribute("aria-busy", true);
  task.ended = carryOut(task, explains)
    .catch((error) => showFailure(error, task, editor.text === whole))
    .finally(() => {
      clearTimeout(slow);
      showRunning(false);
      byId("results").setAttribute("aria-busy", false);
      running = null;
      if (task.writes) store.written();
    });
  await task.ended;
}

function showRunning(isRunning) {
  const [from, to] = (isRunning ? ["run", "stop"] : ["stop", "run"]).map(byId);
  const hasFocus = document.activeElement === from;
  [from.hidden, to.hidden] = [true, false];
  if (hasFocus) to.focus();
}

async function carryOut(task, explains) {
  const options = { namespace: store.namespace, signal: task.controller.signal };
  if (task.text.length > LENGTH_MAX)
    throw new Failure({
      message: `the script is too long for the console (the limit is ${counted(LENGTH_MAX, "character")})`,
      hint: "save it to a file, and use kvql run FILE TARGET",
    });
  const at = offsets(task.text);
  const { statements: read, tokens, help } = await assist(task.text, null, store.namespace ?? "");
  if (help) return showInstead(el("pre.help", { tabindex: 0 }, help));
  const wrong = read.find(({ error }) => error);
  if (wrong) throw new Failure(wrong.error);
  let statements = read.map((one) => ({ ...one, text: task.text.slice(...one.span.map(at)) }));
  if (explains) statements = statements.filter(({ span }, n) => !n || at(span[0]) <= task.cursor).slice(-1);
  if (statements.length === 1) {
    const [{ text, span, kind, writes }] = statements;
    const name =
      kind === "Use" &&
      task.text.slice(
        ...tokens
          .findLast(([sort]) => !/comment|punctuation/.test(sort))
          .slice(1)
          .map(at),
      );
    Object.assign(task, { text, start: task.start + at(span[0]) });
    if (name && !explains) {
      store.use(name.replace(/^["']|["']$/g, ""));
      return showResults([], { seconds: 0 });
    }
    if (explains && !EXPLAIN.test(kind)) task.prefix = writes ? "EXPLAIN " : "EXPLAIN ANALYZE ";
  }
  if (!task.prefix && statements.some(({ writes }) => writes)) {
    if (!(await confirmChanges(statements, options))) return;
    task.writes = true;
  }
  const listing = !explains && listed?.text === task.typed ? listed : null;
  let drawn = (task.begun = performance.now());
  const onRows = (results) => {
    if (listing || performance.now() - drawn < REDRAW_MS) return;
    showGrowing(results);
    drawn = performance.now();
  };
  const results = await query(task.prefix + task.text, { ...options, onRows });
  const last = results.at(-1);
  markRolledBack(statements, results);
  if (statements.length === 1 && statements[0].query && !task.prefix && !task.writes) {
    const { pairs_of: named } = statements[0];
    const isKeyed = named !== undefined && last.columns.filter(({ name }) => name === "key").length === 1;
    const shape = !listing && isKeyed && (await store.shapeOf(named || task.namespace));
    const namespace = shape.key === "key" && !shape.isView ? named || task.namespace : null;
    Object.assign(last, {
      listing: listing ?? Listing.ofQuery(task.text, namespace, last.columns),
      readIn: task.namespace,
    });
    if (listing)
      last.total =
        listing.page || last.row_count === PAGE
          ? (await query(listing.countText, options))[0].rows[0][0]
          : last.row_count;
    lastQuery = task.typed;
  }
  remember(
    task.typed,
    task.namespace,
    last?.columns
      ? sizeOf(last)
      : last?.row_count > 0
        ? `${counted(pairsIn([last]), store.nounOf([last]))} changed`
        : "done",
  );
  showResults(results, { seconds: (performance.now() - task.begun) / 1000 });
  store.use(results.findLast(({ namespace }) => namespace)?.namespace ?? store.namespace);
}

/** Sets `isRolledBack` on the result of each write that a later ROLLBACK has taken back. */
function markRolledBack(statements, results) {
  const savepointIn = (text) => /("[^"]*"|\w+)$/.exec(text)?.[1].toLowerCase();
  /** The position of BEGIN, under the empty name, and those of the savepoints. */
  const starts = new Map();
  for (const [at, { kind, text }] of statements.entries()) {
    if (kind === "Begin") starts.set("", at);
    if (kind === "Savepoint") starts.set(savepointIn(text), at);
    if (kind !== "Rollback") continue;
    const start = starts.get(/\sTO\s/i.test(text) ? savepointIn(text) : "") ?? at;
    for (let undone = start; undone < at; undone++) results[undone].isRolledBack = statements[undone].writes;
  }
}

function showFailure(error, task, isSameText) {
  const isStopped = error.name === "AbortError";
  const shown = isStopped ? { message: "the statement was stopped" } : { ...error, message: error.message };
  const isUnknown = task.writes && (isStopped || error.sqlstate === "08006");
  const outcome = isUnknown
    ? MAY_BE_COMMITTED
    : task.writes && error.completed > 0 && `${counted(error.completed, "statement")} had already taken effect`;
  shown.hint = [shown.hint, outcome].filter(Boolean).join("; ");
  remember(task.typed, task.namespace, isStopped ? "stopped" : "failed");
  showResults(error.results ?? [], { error: shown, seconds: (performance.now() - task.begun) / 1000 });
  if (error.span && isSameText) {
    const [from, to] = error.span.map((at) => task.start + offsets(task.text)(Math.max(0, at - task.prefix.length)));
    editor.showError(from, to, error.message);
  }
}

function showNamespace() {
  fill(byId("in-use"), store.namespace ? ["in ", el("b", store.namespace)] : "No namespace in use");
}

const readAgain = () => ask(lastQuery);
actions.list = list;
actions.open = (namespace, key) => openPair(namespace, key, readAgain, list);
actions.add = (namespace) => addPair(namespace, readAgain).catch((error) => toast(error.message));
byId("earlier").onclick = () => showEarlier(offer);
byId("share").onclick = share;
showNamespace();
store.on("namespace", showNamespace);
byId("run").onclick = () => run();
byId("explain").onclick = () => run(true);
byId("stop").onclick = stop;
