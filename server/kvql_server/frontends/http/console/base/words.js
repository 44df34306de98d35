// Writes numbers, times and names for people and for statements.

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 2 });
const small = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const KEYWORDS = new Set(
  `all and any array as asc between by case cast cross default desc distinct else end except exists false fetch for from
  full group having history ilike in inner intersect interval into is join lateral left like limit natural not null
  offset on or order right select set table then timestamp true union using values when where window with`.split(/\s+/),
);

export const number = (value) => (Math.abs(value) < 1 ? small : whole).format(value);
export const short = (value) => (Math.abs(value) < 10_000 ? number(value) : compact.format(value));
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
export const cut = (text, most) => (text.length > most ? `${text.slice(0, most - 1).toWellFormed()}…` : text);

function scaled(value, units) {
  const [size, unit] = units.findLast(([least]) => Math.abs(value) >= least) ?? units[0];
  return `${small.format(value / size)} ${unit}`;
}

export const bytes = (count) =>
  scaled(count, [
    [1, "B"],
    [1e3, "kB"],
    [1e6, "MB"],
    [1e9, "GB"],
  ]);
export const duration = (seconds) =>
  scaled(seconds, [
    [1e-6, "µs"],
    [1e-3, "ms"],
    [1, "s"],
    [60, "min"],
    [3600, "h"],
    [86400, "days"],
  ]);

/** Returns a name as a statement needs it: in double quotes, unless it is a plain word. */
export function quoted(name) {
  return /^[a-z_]\w*$/i.test(name) && !KEYWORDS.has(name.toLowerCase()) ? name : `"${name.replaceAll('"', '""')}"`;
}

/** Returns the names of columns, with a number after each repeated one. */
export function uniqueNames(columns) {
  const names = [];
  for (const { name } of columns) {
    let free = name;
    for (let n = 2; names.includes(free); n++) free = `${name}_${n}`;
    names.push(free);
  }
  return names;
}

/** Returns the expression for a field of the value. */
export const field = (name) => (/^(key|value)$/i.test(name) ? `value.${name}` : quoted(name));

/** Returns whether a column of this name has years or codes, which are not amounts. */
export const isCode = (name) =>
  /(^|[_ .])(id|no|nr|year|zip|code|postcode|phone)$/i.test(name.replace(/([a-z])([A-Z])/g, "$1_$2"));

export const when = (time) =>
  time ? new Date(time).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" }) : "";
