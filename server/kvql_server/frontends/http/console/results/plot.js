// Draws bars, lines and histograms. The last two are SVG, and are drawn again when their size changes.

import { el, fill, svg } from "../base/dom.js";
import { counted, cut, number, short } from "../base/words.js";
import { extent, stepOf, stretches } from "./series.js";

const MARGIN = { top: 12, right: 20, bottom: 26, left: 56 };
const DAY_MS = 86_400_000;
const TIME_STEPS_MS = [1, 5, 15, 30, 60, 300, 900, 3600, 10_800, 21_600, 43_200].map((seconds) => seconds * 1000);

/** Returns horizontal bars for a list of [label, amount, all its digits, the number of its colour]. */
export function bars(amounts) {
  const [low, high] = extent([0, ...amounts.map(([, amount]) => amount)]);
  // the same number of digits after the point, so that the numbers line up
  const hasCents =
    amounts.some(([, amount]) => !Number.isInteger(amount)) &&
    amounts.every(([, amount]) => !amount || Math.abs(amount) >= 0.1);
  const written = hasCents
    ? new Intl.NumberFormat("en", { minimumFractionDigits: 2, maximumFractionDigits: 2 }).format
    : number;
  const share = (amount) => `${(100 * amount) / (high - low || 1)}%`;
  const bar = ([label, amount, digits = amount, colour = 0]) => [
    el("span.cut", { title: cut(label, 200) }, cut(label, 200)),
    el(
      `span.track.series-${colour}`,
      el(amount < 0 ? "i.negative" : "i", {
        style: { left: share(Math.min(amount, 0) - low), width: share(Math.abs(amount)) },
      }),
    ),
    el("span.right", { title: digits }, written(digits)),
  ];
  return el("div.bars", { tabindex: 0, role: "group", "aria-label": "Bars" }, amounts.map(bar));
}

function numberTicks(low, high, count) {
  const step = stepOf(high - low, count);
  const first = Math.ceil(low / step - 1e-9);
  const length = Math.min(Math.floor(high / step + 1e-9) - first + 1, 50);
  return Array.from({ length }, (_, n) => (first + n) * step + 0);
}

/** Returns labels for round numbers. They are short, unless two would then be the same. */
function labelled(values, format = short) {
  const areDifferent = new Set(values.map(format)).size === values.length;
  return values.map((value) => [value, areDifferent ? format(value) : String(Number(value.toPrecision(12)))]);
}

/** Writes a number that may be a year or a code. */
const plain = (value) => (Number.isInteger(value) && Math.abs(value) < 1e6 ? String(value) : short(value));

function timeTicks(low, high, count) {
  const wanted = (high - low) / count;
  const written = (time, parts) => new Date(time).toLocaleString("en-GB", { timeZone: "UTC", ...parts });
  if (wanted > 14 * DAY_MS) {
    const months =
      [1, 2, 3, 6].find((size) => size * 31 * DAY_MS >= wanted) ?? 12 * Math.max(1, stepOf(wanted / 365 / DAY_MS, 1));
    const [year, ticks] = [new Date(low).getUTCFullYear(), []];
    for (let month = 0, time; (time = new Date(0).setUTCFullYear(year, month, 1)) <= high; month += months) {
      if (time >= low) ticks.push([time, written(time, month % 12 ? { month: "short" } : { year: "numeric" })]);
    }
    return ticks;
  }
  const step = [...TIME_STEPS_MS, DAY_MS, 2 * DAY_MS, 7 * DAY_MS].find((size) => size >= wanted) ?? 14 * DAY_MS;
  const first = Math.ceil(low / step);
  const clock = { timeStyle: step < 60_000 ? "medium" : "short" };
  return Array.from({ length: Math.floor(high / step) - first + 1 }, (_, n) => (first + n) * step).map((time) => [
    time,
    written(time, time % DAY_MS ? clock : { day: "numeric", month: "short" }),
  ]);
}

/** Returns an element with axes. `marks` gets the functions that place x and y, and returns what is drawn on them. */
function frame(label, { xs, ys, isTime, format, tipAt }, marks) {
  const holder = el("div.plot", { role: "img", "aria-label": label });
  const draw = () => {
    const { clientWidth: width, clientHeight: height } = holder;
    if (!width || !height) return;
    const [right, bottom] = [width - MARGIN.right, height - MARGIN.bottom];
    const [first, last] = xs[0] < xs[1] ? xs : [xs[0] - (isTime ? 1000 : 1), xs[0] + (isTime ? 1000 : 1)];
    const step = stepOf(ys[1] - ys[0], Math.max(2, height / 60));
    const [low, high] = [
      Math.floor(ys[0] / step) * step,
      Math.max(Math.ceil(ys[1] / step), Math.floor(ys[0] / step) + 1) * step,
    ];
    const x = (value) => MARGIN.left + ((value - first) / (last - first)) * (right - MARGIN.left);
    const y = (value) => bottom - ((value - low) / (high - low)) * (bottom - MARGIN.top);
    const count = Math.max(2, (right - MARGIN.left) / 75);
    const across = isTime ? timeTicks(first, last, count) : labelled(numberTicks(first, last, count), plain);
    const up = labelled(
      Array.from({ length: Math.min(50, Math.round((high - low) / step) + 1) }, (_, n) => low + n * step),
      format,
    );
    const [rule, tip] = [svg("line.rule", { y1: MARGIN.top, y2: bottom }), el("div.tip")];
    holder.onpointermove = ({ clientX }) => {
      const left = clientX - holder.getBoundingClientRect().left;
      const [value, lines] = tipAt(first + ((left - MARGIN.left) / (right - MARGIN.left)) * (last - first));
      for (const end of ["x1", "x2"]) rule.setAttribute(end, x(value));
      fill(
        tip,
        lines.map((text) => el("div", text)),
      );
      tip.style.left = `${x(value) > width / 2 ? x(value) - tip.offsetWidth - 10 : x(value) + 10}px`;
    };
    const axes = [
      up.map(([value, text]) => [
        svg("line.level", { x1: MARGIN.left, x2: right, y1: y(value), y2: y(value) }),
        svg("text", { x: MARGIN.left - 8, y: y(value) + 4, "text-anchor": "end" }, text),
      ]),
      across.map(([value, text]) => svg("text", { x: x(value), y: bottom + 18, "text-anchor": "middle" }, text)),
    ];
    fill(holder, svg("svg", { width, height }, axes, marks(x, y, y(Math.max(low, Math.min(0, high)))), rule), tip);
  };
  new ResizeObserver(draw).observe(holder);
  return holder;
}

/** Returns only the lowest and the highest point of each pixel, because no more can be seen. */
function thinned(points, x) {
  const pixels = [...Map.groupBy(points, ([at]) => Math.round(x(at))).values()];
  return pixels.flatMap((some) => {
    const ends = extent(some.map(([, value]) => value));
    return [...new Set(ends)].map((end) => some.find(([, value]) => value === end)).sort((a, b) => a[0] - b[0]);
  });
}

/** Returns a chart for a list of [name, points]. The points are [x, y], in the order of x. */
export function lines(label, named, { isTime, format } = {}) {
  const all = named.flatMap(([, points]) => points);
  const [low, high] = extent(all.map(([, value]) => value));
  const ys = [Math.min(0, low), Math.max(0, high)];
  const tipAt = (wanted) => {
    const [at] = all.reduce((best, point) => (Math.abs(point[0] - wanted) < Math.abs(best[0] - wanted) ? point : best));
    const when = isTime
      ? new Date(at)
          .toISOString()
          .replace(/(T00:00:00\.000|\.\d+)Z/, "")
          .replace("T", " ")
      : String(at);
    const found = named.map(([name, points]) => [name, points.filter(([x]) => x === at).map(([, value]) => value)]);
    const range = (values) => [...new Set(extent(values))].map((end) => (format ?? number)(end)).join(" to ");
    return [
      at,
      [
        when,
        ...found.filter(([, values]) => values.length).map(([name, values]) => `${cut(name, 30)}: ${range(values)}`),
      ],
    ];
  };
  return frame(label, { xs: extent(all.map(([at]) => at)), ys, isTime, format, tipAt }, (x, y, base) =>
    named.map(([, given], n) => {
      // several values for one x make no line
      const isLine = given.every(([at], index) => at !== given[index - 1]?.[0]);
      const parts = isLine ? stretches(given) : [];
      const paths = parts.map((part) => thinned(part, x).map(([at, value]) => [x(at), y(value)]));
      const alone = isLine && given.length > 40 ? parts.filter((part) => part.length === 1).flat() : given;
      const dots = new Set(alone.map(([at, value]) => `M${Math.round(x(at))},${Math.round(y(value))}h0`));
      return svg(
        `g.series-${n}`,
        named.length === 1 &&
          svg("path.area", { d: paths.map((path) => `M${path[0][0]},${base}L${path.join("L")}V${base}z`).join("") }),
        isLine && svg("path.line", { d: paths.map((path) => `M${path.join("L")}`).join("") }),
        svg("path.dots", { d: [...dots].join("") }),
      );
    }),
  );
}

export function histogram(label, bins) {
  const tipAt = (wanted) => {
    const { from, to, count } = bins.find((bin) => wanted < bin.to) ?? bins.at(-1);
    return [(from + to) / 2, [`${number(from)} to under ${number(to)}`, counted(count, "row")]];
  };
  const ys = extent([0, ...bins.map(({ count }) => count)]);
  return frame(label, { xs: [bins[0].from, bins.at(-1).to], ys, tipAt }, (x, y, base) =>
    bins.map(({ from, to, count }) =>
      svg("rect.bin", {
        x: x(from) + 1,
        width: Math.max(1, x(to) - x(from) - 2),
        y: y(count),
        height: base - y(count),
        rx: 2,
      }),
    ),
  );
}
