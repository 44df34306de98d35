// Writes the queries that filter, sort and page a namespace or another query, so that the store works on all rows.

import { HIDDEN, literal } from "../base/values.js";
import { quoted, uniqueNames } from "../base/words.js";

export const PAGE = 1000;

export class Listing {
  columns = "*";
  conditions = [];
  pattern = "";
  /** The expression `by` which the rows are sorted, and the `way`. */
  sort = null;
  page = 0;
  /** The namespace and the expression for the key, if each row is a pair. */
  namespace = null;
  key = null;
  /** Whether the last column is the key of a table's row, which only serves to find the row again. */
  hidesKey = false;
  /** The expressions that the pattern is matched against, if the key is not what the user sees. */
  searched = null;
  /** Unique names for the columns, if the query gives several the same one. */
  aliases = null;
  /** Whether the pages show only the keys, because the namespace is secret. A download still has the values. */
  hidesValues = false;

  constructor(fields) {
    Object.assign(this, fields);
  }

  /** `shape` comes from `store.shapeOf`. */
  static ofNamespace(name, { key, fields, naming, isView, isKeyed, isSecret }) {
    const last = key === "key" ? key : `${key} AS ${quoted(key)}`;
    if (isView) return new Listing({ source: quoted(name) });
    const listing = new Listing({ source: quoted(name), namespace: name, key, hidesValues: isSecret });
    // the key of a row pads its numbers with zeros, but only the key has all parts of a composite primary key
    const searched = isKeyed
      ? [...naming.map((one) => `${quoted(one)}::text`), ...(naming.length > 1 ? [key] : [])]
      : null;
    if (!fields.length) return listing;
    return listing.with({ columns: `*, ${last}`, hidesKey: isKeyed && !isSecret, searched });
  }

  static ofQuery(text, namespace, columns) {
    const names = uniqueNames(columns);
    const aliases = names.some((name, at) => name !== columns[at].name) ? names : null;
    const source = `(\n${text}\n) AS result${aliases ? ` (${aliases.map(quoted).join(", ")})` : ""}`;
    return new Listing({ source, aliases, namespace, key: namespace && "key" });
  }

  /** Returns a changed copy, which begins at the first page. */
  with(changes) {
    return new Listing({ ...this, page: 0, ...changes });
  }

  /** Returns a copy with only the rows that have this cell, or with only the others. */
  filtered(expression, cell, keeps) {
    const test =
      cell == null ? `IS ${keeps ? "" : "NOT "}NULL` : `${keeps ? "=" : "IS DISTINCT FROM"} ${literal(cell)}`;
    return this.with({ conditions: [...new Set([...this.conditions, `${expression} ${test}`])] });
  }

  get #from() {
    const like = this.pattern
      .replace(/[\\%_]/g, "\\$&")
      .replaceAll("*", "%")
      .replaceAll("?", "_");
    const pattern = literal(/[*?]/.test(this.pattern) ? like : `%${like}%`);
    const tests = (this.searched ?? [this.key]).map((one) => `${one} LIKE ${pattern}`);
    const keys = like ? [tests.length > 1 ? `(${tests.join(" OR ")})` : tests[0]] : [];
    const conditions = [...keys, ...this.conditions].join(" AND ");
    return `FROM ${this.source}${conditions && `\nWHERE ${conditions}`}`;
  }

  get countText() {
    return `SELECT count(*) ${this.#from}`;
  }

  get wholeText() {
    const { by, way } = this.sort ?? {};
    // the key orders equal rows, so that none is on two pages
    const order = by && [by + (way === "descending" ? " DESC" : ""), by !== this.key && this.key].filter(Boolean);
    return `SELECT ${this.columns} ${this.#from}${by ? `\nORDER BY ${order.join(", ")}` : ""}`;
  }

  #withoutValues() {
    const key = this.key === "key" ? this.key : `${this.key} AS ${quoted(this.key)}`;
    return this.with({ columns: `${key}, ${literal(HIDDEN)} AS value` });
  }

  get text() {
    const shown = this.hidesValues ? this.#withoutValues() : this;
    return `${shown.wholeText} LIMIT ${PAGE}${this.page ? ` OFFSET ${this.page * PAGE}` : ""};`;
  }
}
