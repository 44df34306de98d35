// Shows a sheet as a grid. Only the rows in view are elements, so the number of rows does not matter.

import { el, fill, toast } from "../base/dom.js";
import { compare, kindOf, shown, sortKey, textOf } from "../base/values.js";
import { cut } from "../base/words.js";
import { PAGE } from "./listing.js";

const ROW_PX = 28;
const SPARE_ROWS = 6;
const MOVES = { ArrowUp: [-1, 0], ArrowDown: [1, 0], ArrowLeft: [0, -1], ArrowRight: [0, 1] };

export class Table {
  #head = el("div.head", { role: "rowgroup" });
  #rows = el("div.rows", { role: "rowgroup" });
  #grid = el("div.grid", { role: "grid", tabindex: 0, "aria-label": "Rows" }, this.#head, this.#rows);
  #sheet;
  #on;
  #order = null;
  #sort = null;
  #at = [0, 0];
  #numbers = [];
  #drawn = new Map();

  /**
   * `on.choose` gets a row, the position of a cell, and whether the user has asked to open it. `on.filter` gets the
   * first two. `on.sort` gets a position and a way, and returns true if the rows here must not be sorted.
   */
  constructor(parent, on) {
    this.#on = on;
    fill(parent, this.#grid);
    this.#grid.addEventListener("scroll", () => this.#draw(), { passive: true });
    this.#grid.addEventListener("keydown", (event) => this.#onKey(event));
    this.#rows.addEventListener("click", ({ target }) => {
      const id = target.closest("[role=gridcell]")?.id;
      if (!id) return;
      const [row, column] = id.split("-").slice(1).map(Number);
      if (target.matches(".only")) on.filter(this.rows[row], this.#sheet.shown[column]);
      else if (getSelection().isCollapsed) this.#move(row, column, true);
    });
    new ResizeObserver(() => this.#draw()).observe(this.#grid);
  }

  /** The rows in the order in which they are shown. */
  get rows() {
    return this.#order ?? this.#sheet.rows;
  }

  /** The order of the rows in the form of `Listing.sort`, or null. */
  get sort() {
    const by = this.#sort && this.#sheet.expressions[this.#sheet.shown[this.#sort.column]];
    return by ? { by, way: this.#sort.way } : null;
  }

  get firstNumber() {
    return (this.#sheet.result.listing?.page ?? 0) * PAGE + 1;
  }

  focus() {
    this.#grid.focus();
  }

  /** Shows another sheet, or the same one with more rows. */
  show(sheet) {
    if (sheet !== this.#sheet) {
      const staysAtColumn = String(this.#sheet?.names) === String(sheet.names) && sheet.result.total !== undefined;
      [this.#sheet, this.#at] = [sheet, [0, staysAtColumn ? this.#at[1] : 0]];
      this.#grid.scrollTo(staysAtColumn ? this.#grid.scrollLeft : 0, 0);
      this.#sort = this.#order = null;
    } else if (this.rows.length !== sheet.rows.length) this.#sort = this.#order = null;
    const { by, way } = sheet.result.listing?.sort ?? {};
    if (by) this.#sort = { column: sheet.shown.indexOf(sheet.expressions.indexOf(by)), way };
    this.#layOut();
  }

  #layOut() {
    const { names, shown: columns, rows } = this.#sheet;
    const step = Math.ceil(rows.length / 200);
    const sample = Array.from(
      { length: Math.min(rows.length, 200) },
      (_, n) => rows[Math.min(n * step, rows.length - 1)],
    );
    const widths = columns.map((at) => Math.max(names[at].length + 2, ...sample.map((row) => textOf(row[at]).length)));
    this.#numbers = columns.map(
      (at) =>
        sample.some((row) => row[at] != null) && sample.every((row) => row[at] == null || kindOf(row[at]) === "number"),
    );
    const most = columns.length > 2 ? 44 : 90;
    const sizes = [String(this.firstNumber + rows.length).length, ...widths].map(
      (width) => `calc(${Math.min(width + 0.5, most)}ch + 24px)`,
    );
    this.#grid.style.setProperty("--columns", `${sizes.join(" ")} 1fr`);
    this.#grid.setAttribute("aria-rowcount", rows.length + 1);
    this.#rows.style.height = `${rows.length * ROW_PX}px`;
    const header = (at, column) => {
      const sort = this.#sort?.column === column ? this.#sort.way : null;
      const properties = {
        role: "columnheader",
        "aria-sort": sort,
        title: cut(names[at], 200),
        onclick: () => this.#sortBy(column),
      };
      return el(this.#numbers[column] ? "div.right" : "div", properties, cut(names[at], 200) || '""');
    };
    fill(
      this.#head,
      el(
        "div",
        { role: "row", "aria-rowindex": 1 },
        el("div.index", { role: "columnheader" }, "#"),
        columns.map(header),
      ),
    );
    this.#draw(true);
  }

  #draw(anew = false) {
    if (!this.#sheet) return;
    const first = Math.max(0, Math.floor(this.#grid.scrollTop / ROW_PX) - SPARE_ROWS);
    const rows = this.rows.slice(first, first + Math.ceil(this.#grid.clientHeight / ROW_PX) + 2 * SPARE_ROWS);
    // keep the rows that are drawn already, so that scrolling builds only a few
    const isKept = (index) => !anew && index >= first && index < first + rows.length;
    for (const [index, element] of this.#drawn) if (!isKept(index) && this.#drawn.delete(index)) element.remove();
    rows.forEach((row, n) => {
      if (this.#drawn.has(first + n)) return;
      this.#drawn.set(first + n, this.#row(row, first + n));
      if (n) this.#drawn.get(first + n - 1).after(this.#drawn.get(first + n));
      else this.#rows.prepend(this.#drawn.get(first));
    });
    const active = this.#rows.querySelector("[aria-selected]");
    if (active) this.#grid.setAttribute("aria-activedescendant", active.id);
    else this.#grid.removeAttribute("aria-activedescendant");
  }

  #row(row, index) {
    const cells = this.#sheet.shown.map((at, column) => {
      const isActive = index === this.#at[0] && column === this.#at[1];
      const properties = { role: "gridcell", id: `cell-${index}-${column}`, "aria-selected": isActive };
      const only = this.#sheet.result.listing && el("span.only", { title: "Show only rows with this value (F)" });
      return el(this.#numbers[column] ? "div.right" : "div", properties, shown(row[at]), only);
    });
    const properties = { role: "row", "aria-rowindex": index + 2, style: { top: `${index * ROW_PX}px` } };
    return el(
      index === this.#at[0] ? "div.active" : "div",
      properties,
      el("div.index", { role: "rowheader" }, index + this.firstNumber),
      cells,
    );
  }

  #sortBy(column) {
    const before = this.#sort?.column === column ? this.#sort.way : null;
    const way = before === null ? "ascending" : before === "ascending" ? "descending" : null;
    if (this.#on.sort(this.#sheet.shown[column], way)) return;
    this.#sort = this.#order = null;
    if (way) {
      const [at, sign] = [this.#sheet.shown[column], way === "ascending" ? 1 : -1];
      const keyed = this.#sheet.rows.map((row) => [...sortKey(row[at]), row]);
      keyed.sort((a, b) => sign * compare(a, b));
      [this.#sort, this.#order] = [{ column, way }, keyed.map((one) => one[3])];
    }
    this.#layOut();
  }

  #move(row, column, opens = false) {
    const within = (value, count) => Math.max(0, Math.min(value, count - 1));
    this.#at = [within(row, this.rows.length), within(column, this.#sheet.shown.length)];
    const [grid, top] = [this.#grid, this.#at[0] * ROW_PX];
    grid.scrollTop = Math.min(
      top,
      Math.max(grid.scrollTop, top + ROW_PX + this.#head.offsetHeight - grid.clientHeight),
    );
    this.#draw(true);
    this.#rows.querySelector("[aria-selected]")?.scrollIntoView({ block: "nearest", inline: "nearest" });
    if (this.rows.length) this.#on.choose(this.rows[this.#at[0]], this.#sheet.shown[this.#at[1]], opens);
  }

  #onKey(event) {
    const [row, column] = this.#at;
    const page = Math.floor(this.#grid.clientHeight / ROW_PX) - 2;
    const move = { ...MOVES, PageUp: [-page, 0], PageDown: [page, 0], Home: [-Infinity, 0], End: [Infinity, 0] }[
      event.key
    ];
    const isCommand = event.ctrlKey || event.metaKey;
    if (event.altKey || !this.rows.length) return;
    if (move) this.#move(row + move[0], column + move[1]);
    else if (event.key === "Enter" && !isCommand) this.#move(row, column, true);
    else if (event.key === "s" && !isCommand) this.#sortBy(column);
    else if (event.key === "f" && !isCommand) this.#on.filter(this.rows[row], this.#sheet.shown[column]);
    else if (event.key === "c" && isCommand && getSelection().isCollapsed) {
      navigator.clipboard.writeText(textOf(this.rows[row][this.#sheet.shown[column]])).then(() => toast("Copied"));
    } else return;
    event.preventDefault();
  }
}
