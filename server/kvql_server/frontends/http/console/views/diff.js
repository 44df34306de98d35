// Shows the diff of one commit, including its changes to definitions and expiry times.

import { query } from "../base/api.js";
import { el, fill, list, message } from "../base/dom.js";
import { textOf } from "../base/values.js";
import { badgeOf, line } from "./changes.js";

const ROWS = 100;
const CHARACTERS = 240;
/** Each click on "Show more" multiplies both limits by this factor. */
const GROWTH = 10;

export class CommitDiff {
  element = el("div.diff");
  /** False if rows were left out, values were shortened, or the diff couldn't be read. */
  isComplete = false;
  #revision;

  constructor(revision) {
    this.#revision = revision;
  }

  /** Reads and draws the diff. An error is shown in its place, so that the other commits can still be reviewed. */
  async load(signal, scale = 1) {
    const rowsMax = ROWS * scale;
    const charactersMax = CHARACTERS * scale;
    let result;
    try {
      [result] = await query(`SHOW DIFF VERBOSE REVISION ${this.#revision} LIMIT ${rowsMax + 1}`, { signal });
    } catch (error) {
      fill(this.element, message(error));
      return;
    }
    const rows = result.rows.slice(0, rowsMax);
    const hasLongValue = rows.some((row) => row.some((cell) => textOf(cell).length > charactersMax));
    this.isComplete = result.rows.length <= rowsMax && !hasLongValue;
    const cells = rows.map(([event, namespace, key, path, before, after]) => [
      badgeOf(event),
      el("span.name", namespace),
      el("span.key", key),
      line([event, path, before, after], charactersMax),
    ]);
    const more = el("button", { onclick: () => this.load(signal, scale * GROWTH) }, "Show more of this diff");
    fill(
      this.element,
      result.notices?.map((notice) => message(notice, "notice")),
      rows.length
        ? list(["Change", "Table", "Key", "Values"], cells)
        : el("p.muted", "There are no differences to show."),
      !this.isComplete && el("p", more),
    );
  }
}
