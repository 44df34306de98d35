// Previews a file that is dropped on the page or chosen, and imports it.

import { APPLICATION, upload } from "../base/api.js";
import { byId, dialog, el, fill, latest, list, message, sleep, toast } from "../base/dom.js";
import { store } from "../base/store.js";
import { members, shown } from "../base/values.js";
import { bytes, counted, cut, quoted } from "../base/words.js";

const COLUMNS_MAX = 40;

/** `onImported` gets the name of the namespace. */
export function startUploads(onImported) {
  const hasFiles = (event) => event.dataTransfer.types.includes("Files") && !document.querySelector("dialog[open]");
  const open = (files) => {
    if (files.length > 1) toast("Drop one file at a time.");
    else if (files.length) showFile(files[0], onImported);
  };
  byId("import").onclick = () => byId("file").click();
  byId("file").onchange = ({ target }) => {
    open([...target.files]);
    target.value = "";
  };
  const onDrag = (event) => {
    if (!event.dataTransfer.types.includes("Files")) return;
    // otherwise the browser would leave the page, or the editor would insert the file
    event.preventDefault();
    event.stopPropagation();
    const isOver = event.type === "dragover" || (event.type === "dragleave" && event.relatedTarget);
    byId("drop").hidden = !isOver || !hasFiles(event);
    if (event.type === "drop" && hasFiles(event)) open(event.dataTransfer.files);
  };
  for (const type of ["dragover", "dragleave", "drop"]) document.addEventListener(type, onDrag, true);
}

function showFile(file, onImported) {
  const stem = file.name
    .replace(/\.(gz|bz2|xz)$/i, "")
    .replace(/\.[^.]*$/, "")
    .normalize("NFKD")
    .replace(/[^a-z0-9]/gi, "");
  const namespace = el("input", { value: stem.slice(0, 64) || "data", required: true, spellcheck: "false" });
  const key = el("select", el("option", { value: "" }, "generated"));
  const clauses = el("input", { placeholder: "WITH (delimiter = ';', decimal = ',')", spellcheck: "false" });
  const [content, summary] = [
    el("div.content", { tabindex: 0, role: "group", "aria-label": "Preview" }),
    el("span.muted", { role: "status" }),
  ];
  const submit = el("button.primary", { disabled: true }, "Import");
  const cancel = el("button", { type: "button", onclick: () => made.close() }, "Cancel");
  const fields = el(
    "div.options",
    el("label", "Namespace", namespace),
    el("label", "Key", key),
    el("label", "Additional IMPORT clauses", clauses),
  );
  const form = el(
    "form",
    { oninput: () => preview(400), onsubmit: carryOut },
    fields,
    content,
    el("div.bar", summary, cancel, submit),
  );
  const made = dialog("dialog.wide", `Import ${cut(file.name, 80)}`, form);
  const restart = latest();
  let [columns, isImporting] = [[], false];
  const options = () => ({
    namespace: namespace.value.trim(),
    application_name: APPLICATION,
    clauses: `${key.selectedIndex ? `KEY ${quoted(columns[key.selectedIndex - 1])} ` : ""}${clauses.value}`,
  });

  async function preview(delayMs) {
    const signal = restart();
    submit.disabled = true;
    fill(summary, "Reading the file…");
    await sleep(delayMs);
    try {
      const most = store.about.import_bytes_max;
      if (file.size > most)
        throw {
          message: `the file is too large to upload (${bytes(file.size)}; the limit is ${bytes(most)})`,
          hint: "compress it with gzip, or use IMPORT in the shell",
        };
      const [{ rows, notices = [] }] = await upload(file, { ...options(), dry_run: true }, signal);
      const of = (kind) => rows.filter((row) => row[0] === kind).map((row) => row.slice(1));
      if (!key.selectedIndex) {
        const found = of("key")[0]?.[1];
        fill(
          key.firstChild,
          of("column").some(([name]) => name === found) ? `${cut(found, 60)} (detected)` : (found ?? "generated"),
        );
        columns = of("column").map(([name]) => name);
        fill(
          key,
          key.firstChild,
          columns.map((name) => el("option", cut(name, 60))),
        );
      }
      const exists = store.has(options().namespace) && {
        message: `namespace ${options().namespace} already exists; the rows will be added to it`,
      };
      fill(
        content,
        el(
          "p.facts",
          of("file").map(([name, value]) => el("span", el("span.muted", name), ` ${value}`)),
        ),
        sample(of("column"), of("row")),
        [exists, ...notices].map((notice) => notice && message(notice, "notice")),
      );
      const counts = Object.fromEntries(of("count"));
      fill(
        summary,
        [
          counted(Number(counts.rows), "row"),
          counts.rejected !== "0" && `${counts.rejected} rejected`,
          bytes(file.size),
        ]
          .filter(Boolean)
          .join(" · "),
      );
      submit.disabled = false;
    } catch (error) {
      if (signal.aborted) return;
      fill(content, message(error));
      fill(summary);
    }
  }

  async function carryOut(event) {
    event.preventDefault();
    const [signal, chosen] = [restart(), options()];
    submit.disabled = fields.inert = isImporting = true;
    fill(summary, "Importing…");
    try {
      const [report, rejected] = await upload(file, chosen, signal);
      isImporting = false;
      await store.written();
      onImported(chosen.namespace);
      const done = `${counted(report.row_count, store.noun(chosen.namespace))} imported`;
      if (!rejected) {
        toast(done);
        return made.close();
      }
      fill(summary, done);
      fill(cancel, "Close").focus();
      submit.remove();
      const first = rejected.rows
        .slice(0, 200)
        .map(([line, reason, text]) => [line, cut(reason, 200), el("code", cut(text ?? "", 200))]);
      fill(
        content,
        message({ message: `${counted(rejected.row_count, "row")} rejected` }),
        list(["Line", "Reason", "Row"], first),
      );
    } catch (error) {
      [fields.inert, isImporting] = [false, false];
      store.written();
      if (signal.aborted) return;
      fill(content, message(error));
      fill(summary);
    }
  }

  made.addEventListener("close", () => {
    if (isImporting) toast("The import was stopped. Rows that were already imported have been kept.");
    restart();
  });
  preview(0);
}

/** Returns the first rows as a table, with the type of each column below its name. */
function sample(all, rows) {
  const columns = all.slice(0, COLUMNS_MAX);
  const cells = (text) => {
    const found = new Map(text[0] === "{" && columns.length && text.endsWith("}") ? members({ $json: text }) : []);
    return found.size ? columns.map(([name]) => shown(found.get(name), 40)) : [shown(text, 120)];
  };
  const names = columns.length ? columns.map(([name, type]) => [cut(name, 40), el("small", type)]) : ["value"];
  return list(
    ["key", ...names],
    rows.map(([key, text]) => [shown(key ?? undefined, 40), ...cells(text)]),
  );
}
