// Holds what all parts of the page share: the namespaces, and the one in use.

import { rows } from "./api.js";
import { changesOf } from "./counts.js";
import { numberOf } from "./values.js";
import { quoted } from "./words.js";

const SAVED = "kvql.namespace";

/** Sends `namespaces` when the list was read, `namespace` when another is in use, and `written` after a change. */
class Store extends EventTarget {
  namespaces = [];
  namespace = sessionStorage.getItem(SAVED) ?? "";
  /** The answer of /v1/me. */
  about = null;
  #described = new Map();
  /** The namespaces that `shapeOf` has found to be secret. */
  secret = new Set();

  on(name, listener) {
    this.addEventListener(name, listener);
  }

  has(name) {
    return this.namespaces.some((one) => one.name === name);
  }

  isView(name) {
    return this.namespaces.some((one) => one.name === name && one.isView);
  }

  /** Returns "row" if all names are tables, and otherwise "pair". */
  noun(...names) {
    const isTable = (name) => this.namespaces.some((one) => one.name === name && one.isTable);
    return names.length > 0 && names.every(isTable) ? "row" : "pair";
  }

  /** Returns the word for the things that results have changed. */
  nounOf(results) {
    return this.noun(...changesOf(results).map(({ table }) => table));
  }

  use(name) {
    if (name === this.namespace) return;
    this.namespace = name;
    sessionStorage.setItem(SAVED, name);
    this.dispatchEvent(new Event("namespace"));
  }

  /** Sends `commits`, so that the timeline lists those of a row. */
  askForCommits(namespace, key) {
    this.dispatchEvent(new CustomEvent("commits", { detail: { namespace, key } }));
  }

  /**
   * Returns the declared `columns` of a namespace, their names as `fields`, its `constraints`, the columns for
   * `naming` a row, and the expressions for `key` and `value`, which fields can hide. It never fails: the query that
   * follows reports the error.
   */
  async shapeOf(name) {
    const described = this.#described.get(name) ?? (await rows(`DESCRIBE ${quoted(name)}`).catch(() => []));
    if (described.length) this.#described.set(name, described);
    const of = (kind) => described.filter((row) => row[0] === kind);
    const columns = of("field").map(([, name, text]) => ({
      name,
      type: text.replace(/ NOT NULL$/, ""),
      notNull: text.endsWith(" NOT NULL"),
      isComputed: of("generated").some((row) => row[1] === name && row[2].startsWith("GENERATED ALWAYS")),
    }));
    const fields = columns.map((column) => column.name);
    const [key, value] = ["key", "value"].map((word) =>
      fields.some((one) => one.toLowerCase() === word) ? `key.${word}` : word,
    );
    const constraints = of("constraint").map((row) => row[2]);
    const naming = primaryKey(constraints) ?? fields;
    const isKeyed = of("key").length > 0; // the key is computed from the primary key
    const isSecret = of("setting").some((row) => row[1] === "secret");
    if (isSecret) this.secret.add(name);
    else if (described.length) this.secret.delete(name);
    return { columns, fields, constraints, naming, key, value, isKeyed, isSecret, isView: of("view").length > 0 };
  }

  /** Returns a map with the shapes of those names that are tables. */
  async shapesOf(names) {
    const unique = [...new Set(names)].filter((name) => this.noun(name) === "row");
    return new Map(await Promise.all(unique.map(async (name) => [name, await this.shapeOf(name)])));
  }

  async read() {
    const found = await rows("SHOW NAMESPACES");
    const tables = await rows("SHOW TABLES");
    const kinds = new Map(tables);
    this.namespaces = found.map(([name, , count]) => ({
      name,
      count: numberOf(count),
      isTable: kinds.get(name) === "table",
    }));
    for (const [name, kind] of tables) if (kind === "view") this.namespaces.push({ name, count: NaN, isView: true });
    this.dispatchEvent(new Event("namespaces"));
  }

  /** Reads everything again, because data has changed. A lost connection is reported elsewhere. */
  async written() {
    this.#described.clear();
    this.dispatchEvent(new Event("written"));
    await this.read().catch(() => {});
  }
}

function primaryKey(constraints) {
  const [, list] = constraints.find((text) => text.startsWith("PRIMARY KEY"))?.match(/\(((?:"[^"]*"|[^")])*)\)/) ?? [];
  return list?.match(/(?:"[^"]*")+|[^\s,]+/g).map((name) => name.replace(/^"|"$/g, "").replaceAll('""', '"'));
}

export const store = new Store();
