// Shows the diff of one commit, including its changes to definitions and expiry times.
//
// SHOW DIFF identifies a row only by its key, and shows a new or deleted collection only as a summary. The page reads
// the primary keys and the members with further queries.

import { query, rows as rowsOf } from "../base/api.js";
import { el, fill, list, message } from "../base/dom.js";
import { store } from "../base/store.js";
import { isObject, literal, members, textOf } from "../base/values.js";
import { cut, quoted } from "../base/words.js";
import { badgeOf, isSummary, line, titleOf } from "./changes.js";

const ROWS = 100;
const CHARACTERS = 240;
/** Each click on "Show more" multiplies both limits by this factor. */
const GROWTH = 10;
/** The reason of the notice that tells a user how to list the members. */
const MEMBERS_NOT_SHOWN = "members_not_shown";
const KEYS_PER_QUERY = 500;

export class CommitDiff {
  element = el("div.diff");
  /** False if rows were left out, changes were shortened, or the diff couldn't be read. */
  isComplete = false;
  /** The factor by which the user has raised the limits. */
  scale = 1;
  #revision;

  constructor(revision) {
    this.#revision = revision;
  }

  /** Reads and draws the diff. An error is shown in its place, so that the other commits can still be reviewed. */
  async load(signal, scale = 1) {
    this.scale = scale;
    const rowsMax = ROWS * scale;
    const charactersMax = CHARACTERS * scale;
    let result;
    try {
      [result] = await query(`SHOW DIFF VERBOSE REVISION ${this.#revision} LIMIT ${rowsMax + 1}`, { signal });
    } catch (error) {
      fill(this.element, message(error));
      return;
    }
    const failures = [];
    const allRows = await this.#withMembers(result.rows, rowsMax + 1, signal).catch((error) => {
      failures.push(message(error));
      return result.rows;
    });
    const rows = allRows.slice(0, rowsMax);
    const nameOf = await this.#rowNames(rows, signal);
    const cells = rows.map(([event, namespace, key, path, before, after]) => [
      badgeOf(event),
      el("span.name", namespace),
      nameOf(namespace, key),
      line([event, path, before, after], charactersMax),
    ]);
    const isCut = cells.some(([, , , values]) => values.querySelector(".omitted"));
    const hasLongValue = rows.some((row) => row.slice(3).some((cell) => textOf(cell).length > charactersMax));
    this.isComplete = allRows.length <= rowsMax && !isCut && !failures.length;
    const more = el("button", { onclick: () => this.load(signal, scale * GROWTH) }, "Show more of this diff");
    fill(
      this.element,
      result.notices?.filter(({ reason }) => reason !== MEMBERS_NOT_SHOWN).map((notice) => message(notice, "notice")),
      failures,
      rows.length
        ? list(["Change", "Table", "Key", "Values"], cells)
        : el("p.muted", "There are no differences to show."),
      (!this.isComplete || hasLongValue) && el("p", more),
    );
  }

  /** Returns the rows of a diff, with the members of each new or deleted collection after its summary. */
  async #withMembers(rows, limit, signal) {
    const added = new Map(rows.map((row) => [row, []]));
    for (const [event, column, revision] of [
      ["DELETE", 4, this.#revision - 1],
      ["INSERT", 5, this.#revision],
    ]) {
      const summaries = rows.filter((row) => row[3] === null && isSummary(row[column]));
      for (const [namespace, own] of Map.groupBy(summaries, (row) => row[1])) {
        const byKey = new Map(own.map((row) => [row[2], row]));
        const select = `SELECT key, key.type, member, score, value FROM MEMBERS OF ${quoted(namespace)}`;
        const found = await readKeys(`${select} AS OF REVISION ${revision} WHERE key`, byKey.keys(), limit, signal);
        for (const [key, type, member, score, value] of found) {
          // a list's positions mean nothing to a reader, and a set's members are their own values
          const path = type === "LIST" ? "item" : type === "SET" ? "member" : textOf(member);
          added.get(byKey.get(key)).push([event, namespace, key, path, score ?? value, score ?? value]);
        }
      }
    }
    return rows.flatMap((row) => [row, ...added.get(row)]);
  }

  /** Returns a function that draws a key. It shows a table's row by its primary key and its first other text. */
  async #rowNames(rows, signal) {
    const keyed = rows.filter(([, , key]) => key !== null);
    const tables = new Map();
    for (const [name, shape] of await store.shapesOf(keyed.map((row) => row[1]))) {
      const own = keyed.filter((row) => row[1] === name);
      const values = new Map(own.filter((row) => row[3] === null).map((row) => [row[2], row[5] ?? row[4]]));
      const missing = new Set(own.map((row) => row[2]).filter((key) => !values.has(key)));
      const select = `SELECT ${shape.key}, ${shape.value} FROM ${quoted(name)} AS OF REVISION ${this.#revision}`;
      // without these values, the keys still identify the rows
      const found = await readKeys(`${select} WHERE ${shape.key}`, missing, missing.size, signal).catch(() => []);
      tables.set(name, { shape, values: new Map([...values, ...found]) });
    }
    return (namespace, key) => {
      const { shape, values } = tables.get(namespace) ?? {};
      const value = values?.get(key);
      const others = isObject(value) ? members(value).filter(([name]) => !shape.naming.includes(name)) : [];
      const label = others.find(([, cell]) => typeof cell === "string" && cell.trim())?.[1];
      return [
        el("span.key", { title: key }, titleOf(shape, key, value)),
        label && el("div.muted.label", cut(label, 40)),
      ];
    };
  }
}

/** Completes a query that ends in a column with `IN (keys)`, and returns at least its first `limit` rows. */
async function readKeys(start, keys, limit, signal) {
  const literals = [...keys].map(literal);
  let found = [];
  while (literals.length && found.length < limit) {
    const text = `${start} IN (${literals.splice(0, KEYS_PER_QUERY).join(", ")}) LIMIT ${limit}`;
    found = found.concat(await rowsOf(text, { signal }));
  }
  return found;
}
