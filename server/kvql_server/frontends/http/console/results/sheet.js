// Prepares a result for the table and the chart: if its values are JSON objects, each field becomes a column.

import { isObject, members } from "../base/values.js";
import { quoted } from "../base/words.js";

const FIELDS_MAX = 100;
const DEPTH_MAX = 3;

/** Returns [path, cell] for the fields of an object, and of the objects in it. */
function leaves(object, path = []) {
  return members(object).flatMap(([name, cell]) => {
    const opens = isObject(cell) && cell.$json !== "{}" && path.length + 1 < DEPTH_MAX;
    return opens ? leaves(cell, [...path, name]) : [[[...path, name], cell]];
  });
}

export class Sheet {
  #fields = new Map();
  #valueAt;
  #fieldsMax;

  /** A sheet that `isSaved` to a file also has the key of a table's rows, and all fields. */
  constructor(result, isSaved = false) {
    this.result = result;
    this.#fieldsMax = isSaved ? Infinity : FIELDS_MAX;
    this.rows = [];
    this.names = result.columns.map(({ name }) => name);
    /** For each column, how a query on the same source names it. */
    this.expressions = (result.listing?.aliases ?? this.names).map((name) =>
      name === result.listing?.key ? name : quoted(name),
    );
    /** The positions of the columns that are shown. */
    this.shown = [...this.names.keys()];
    if (result.listing?.hidesKey && !isSaved) this.shown.pop();
    this.#valueAt = this.names.indexOf("value");
    const first = result.rows.slice(0, 50).map((row) => row[this.#valueAt]);
    this.hasFields = first.filter(isObject).length > first.length / 2;
    if (this.hasFields) this.shown.splice(this.#valueAt, 1);
    else this.rows = result.rows;
    this.update();
  }

  /** Takes over the rows that have arrived since the last call. */
  update() {
    for (let at = this.rows.length; at < this.result.rows.length; at++)
      this.rows.push(this.#spread(this.result.rows[at]));
  }

  #spread(given) {
    const row = [...given];
    const found = isObject(row[this.#valueAt]) ? leaves(row[this.#valueAt]) : [];
    let fits = found.length > 0;
    for (const [path, cell] of found) {
      const id = path.join("\0");
      if (!this.#fields.has(id) && this.#fields.size < this.#fieldsMax) {
        const name = path.join(".");
        this.#fields.set(id, this.names.length);
        this.shown.push(this.names.length);
        this.names.push(this.names.includes(name) ? `value.${name}` : name);
        this.expressions.push(`value.${path.map(quoted).join(".")}`);
      }
      if (this.#fields.has(id)) row[this.#fields.get(id)] = cell;
      else fits = false;
    }
    // the whole value is shown, too, if the fields would hide a part of it
    if (!fits && !this.shown.includes(this.#valueAt)) this.shown.push(this.#valueAt);
    return row;
  }
}
