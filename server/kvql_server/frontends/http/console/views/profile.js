// Describes the fields of a namespace with SUMMARIZE, and writes the queries for their distributions.

import { query, rows } from "../base/api.js";
import { sleep } from "../base/dom.js";
import { store } from "../base/store.js";
import { isObject, numberOf, textOf, timeOf } from "../base/values.js";
import { cut, field, isCode, number, quoted } from "../base/words.js";
import { isDrawn, stepOf } from "../results/series.js";

const WHOLE_MAX = 100_000;
const SAMPLE = 10_000;
const FIELDS_MAX = 60;
const DEPTH_MAX = 3;
const BARS = 16;
const DAY_MS = 86_400_000;
const known = new Map();

store.on("written", () => known.forEach((one) => (one.isStale = true)));

/** Returns a promise of the `fields`, the number of those left `out`, and the words for the `sample` if it is one. */
export function profileOf(namespace) {
  const old = known.get(namespace);
  if (old && !(old.hasBegun && old.isStale)) return old.profile;
  const made = {};
  made.profile = (async () => {
    // while others write, the summaries may take only a small share of the store's time
    await old?.profile.catch(() => {});
    if (old?.restsUntil > Date.now()) await sleep(old.restsUntil - Date.now());
    const begun = Date.now();
    Object.assign(made, { hasBegun: true, isStale: false });
    const profile = await read(namespace);
    made.restsUntil = Date.now() + 5 * (Date.now() - begun);
    return profile;
  })();
  made.profile.catch(() => (made.isStale = true));
  known.set(namespace, made);
  return made.profile;
}

async function read(namespace) {
  const { count } = store.namespaces.find(({ name }) => name === namespace) ?? {};
  const shape = await store.shapeOf(namespace);
  if (shape.isSecret) return { fields: [], sample: false, out: 0, about: ["The values are secret"] };
  const isDeclared = shape.isView || shape.fields.length > 0;
  const [isWhole, isSpread] = [count <= WHOLE_MAX, count > WHOLE_MAX];
  const part = isWhole ? "" : isSpread ? `WHERE random() < ${(SAMPLE / count).toFixed(12)}` : `LIMIT ${SAMPLE}`;
  const summarize = (columns) => rows(`SUMMARIZE SELECT ${columns} FROM ${quoted(namespace)} ${part}`);
  const top = await summarize("*");
  const size = top[0]?.[2] ?? 0;
  const sample = isSpread
    ? `a random sample of ${number(size)} ${store.noun(namespace)}s`
    : !isWhole && size === SAMPLE && `the first ${number(size)} rows`;
  const [fields, left] = [[], []];
  const add = async (row, name, expression, depth) => {
    if (fields.length === FIELDS_MAX) return left.push(name);
    const declared = depth === 1 ? shape.columns.find((column) => column.name === name)?.type : undefined;
    fields.push({ name, expression, ...described(row, sample, declared) });
    if (depth === DEPTH_MAX || shape.isView || !row.slice(6).some(isObject)) return;
    const path = !isDeclared && /^value\./.test(expression) ? expression : `${shape.value}.${expression}`;
    const members = await summarize(`${path}.*`).catch(() => []);
    // without any members, `.*` returns the field itself
    const isItself = (inner) => inner[0] === row[0] && JSON.stringify(inner.slice(6)) === JSON.stringify(row.slice(6));
    for (const inner of members.filter((one) => !isItself(one)))
      await add(inner, `${name}.${inner[0]}`, `${expression}.${quoted(inner[0])}`, depth + 1);
  };
  for (const row of top) {
    const [name] = row;
    if (isDeclared) await add(row, name, quoted(name), 1);
    else if (name !== "key")
      await add(row, name, /^value(\.key|\.value)?$/.test(name) ? name : field(name), name === "value" ? DEPTH_MAX : 1);
  }
  return { fields, sample, out: left.length, about: shape.isView ? ["A view"] : shape.constraints };
}

function described([name, type, count, nulls, , distinct, ...ends], isSample, declared) {
  const isNumber = /^(integer|decimal|float| or )+$/.test(type);
  const isTime = ["text", "timestamp"].includes(type) && ends.map(timeOf).every(Number.isFinite);
  const sort = isNumber ? "number" : isTime ? "time" : type === "json" ? "json" : "text";
  const written = (cell) =>
    isTime ? textOf(cell).slice(0, 10) : isNumber && !isCode(name) ? grouped(textOf(cell)) : cut(textOf(cell), 30);
  const hasRange = isNumber || isTime || (distinct === 1 && sort === "text");
  const values = hasRange ? [...new Set(ends.map(written))].join(" – ") : `${number(distinct)} distinct`;
  // rounding must turn neither some into none, nor most into all
  const percent = (100 * nulls) / count;
  const share = percent < 1 ? "<1" : percent > 99 ? ">99" : Math.round(percent);
  const [low, high] = ends.map(isTime ? timeOf : numberOf);
  return {
    type,
    sort,
    distinct,
    low,
    high,
    isUnique: distinct === count - nulls,
    kind: distinct ? (declared || type) + (nulls ? ` · ${share}% NULL` : "") : "",
    summary: distinct ? values : isSample ? "no value in the sample" : "no value",
  };
}

const grouped = (digits) => digits.replace(/^-?\d+/, (whole) => whole.replace(/\B(?=(\d{3})+$)/g, ","));

/** Returns the expression that puts a field's values into ranges, and its name; or null if they stay as they are. */
function ranges({ name, expression, type, sort, distinct, low, high }) {
  const span = high - low;
  if (sort === "time") {
    const unit = span > 200 * DAY_MS ? "month" : span > 3 * DAY_MS ? "day" : span > DAY_MS / 8 ? "hour" : "minute";
    const length = { month: 7, day: 10 }[unit] ?? 16;
    return type === "text"
      ? [`left(${expression}, ${length})`, length === 16 ? "time" : unit]
      : [`date_trunc('${unit}', ${expression})`, unit];
  }
  if (sort !== "number" || distinct <= 24 || !isDrawn(span)) return null;
  const step = Number(stepOf(span, 24).toPrecision(1));
  return [`floor(${expression} / ${step}${/[.e]/.test(step) ? "" : ".0"}) * ${step}`, `${name}_from`];
}

/** Returns the query that shows the distribution of a field. With `measure`, it adds up that field, too. */
export function queryOf(namespace, one, measure) {
  const [range, name] = ranges(one) ?? [];
  const sum = measure ? `, sum(${measure.expression}) AS ${quoted(`sum_of_${measure.name}`)}` : "";
  const order = range || one.sort === "number" ? 1 : `${measure ? 3 : 2} DESC`;
  const what = range ? `${range} AS ${quoted(name)}` : one.expression;
  const counts = store.noun(namespace) === "row" ? "count" : "pairs";
  return `SELECT ${what}, count(*) AS ${counts}${sum}\nFROM ${quoted(namespace)}\nGROUP BY 1 ORDER BY ${order};`;
}

/** Returns a promise of a map from fields to the heights of a few bars. A sample gets none: these read all pairs. */
export function heightsOf(namespace, profile) {
  const fields = profile.sample
    ? []
    : profile.fields.filter((one) => one.sort !== "json" && one.distinct && (ranges(one) || one.distinct <= 24));
  const ask = async () => {
    const results = fields.length ? await query(fields.map((one) => queryOf(namespace, one)).join("\n")) : [];
    return new Map(
      fields.map((one, at) => [
        one,
        heights(
          one,
          results[at].rows.filter(([cell]) => cell !== null),
        ),
      ]),
    );
  };
  return (profile.heights ??= ask().catch(() => new Map()));
}

/** Keeps a place for each range without values, so that gaps and outliers are seen. */
function heights({ sort }, counts) {
  const xs = counts.map(([cell]) => (sort === "time" ? timeOf : numberOf)(cell));
  if (sort === "text" || xs.length < 2 || !xs.every(isDrawn))
    return counts.slice(0, 2 * BARS).map(([, count]) => count);
  const span = xs.at(-1) - xs[0];
  const least = xs.slice(1).reduce((found, x, at) => Math.min(found, x - xs[at]), span);
  const last =
    xs.length === 2
      ? BARS
      : Math.min(2 * BARS, span / least < 1.1 * xs.length ? xs.length - 1 : Math.round(span / least));
  const made = Array(last + 1 || 1).fill(0);
  counts.forEach(([, count], at) => (made[Math.round((last * (xs[at] - xs[0])) / span) || 0] += count));
  return made;
}

/** Returns a first query with a chart for a namespace, or null if its fields allow none or it is huge. */
export async function overviewOf({ name, count }) {
  const fields = count <= 1_000_000 ? (await profileOf(name)).fields.filter((one) => one.name !== "value") : [];
  const numbers = fields.filter((one) => one.sort === "number" && !isCode(one.name));
  const measure = numbers.findLast((one) => /(^|[_ .])(total|amount|revenue|sales|quantity)$/i.test(one.name));
  const groups = fields.filter(
    ({ sort, distinct, isUnique }) => sort === "text" && !isUnique && distinct > 1 && distinct <= 40,
  );
  const by =
    groups.toSorted((a, b) => Math.abs(a.distinct - 10) - Math.abs(b.distinct - 10))[0] ??
    fields.find(({ sort }) => sort === "time");
  if (by) return queryOf(name, by, measure);
  return numbers.length && count > 20 ? queryOf(name, measure ?? numbers.at(-1)) : null;
}
