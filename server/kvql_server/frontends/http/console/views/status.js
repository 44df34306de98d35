// Shows the figures of the server with their course over time, and its sessions.

import { query, rows } from "../base/api.js";
import { byId, el, fill, latest, list, message, sleep, toast } from "../base/dom.js";
import { numberOf, textOf, timeOf } from "../base/values.js";
import { bytes, duration, number, short } from "../base/words.js";
import { lines } from "../results/plot.js";

const EVERY_MS = 1000;
const KEPT = 300;
/** The kind of SHOW STATUS and SHOW SESSIONS. The rates leave it out, because this view sends them itself. */
const OWN = "access_list";
const TILES = [
  ["pairs", "Pairs", number],
  ["pair_bytes", "Data memory", bytes],
  ["resident_bytes", "Process memory", bytes],
  ["history_bytes", "History memory", bytes],
  ["sessions", "Sessions", number],
  ["watches", "Watches", number],
  ["conflicts_total", "Conflicts", number],
  ["uptime_seconds", "Uptime", duration],
  ["checkpoint_age_seconds", "Checkpoint age", duration],
  ["certificate_days", "Certificate valid for", (days) => `${number(Math.floor(days))} days`],
];
const rate = (value) => short(Number(value.toPrecision(3)));
const view = byId("view-status");
const restart = latest();
const [figures, sessions] = [el("div.figures"), el("section.card", { "aria-label": "Sessions" })];
let samples = [];

/** Reads the status until the view is hidden. */
export async function showStatus() {
  const signal = restart();
  fill(view, figures, sessions);
  while (!signal.aborted && !view.hidden) {
    if (!document.hidden) {
      const status = await rows("SHOW STATUS", { signal }).then(drawFigures, (error) =>
        el("div.card", message(error, "notice")),
      );
      const open = await rows("SHOW SESSIONS", { signal }).then(drawSessions, (error) => message(error, "notice"));
      if (signal.aborted) return;
      fill(figures, status);
      // do not take a button away from under the keyboard
      if (!sessions.contains(document.activeElement)) fill(sessions, el("div.bar", el("h2", "Sessions")), open);
    }
    await sleep(EVERY_MS);
  }
}

function drawFigures(found) {
  const sum = (wanted, test = (kind) => kind !== OWN) =>
    found
      .filter(([name, kind, outcome]) => name === wanted && test(kind, outcome))
      .reduce((total, row) => total + numberOf(row[3]), 0);
  const now = {
    time: Date.now(),
    uptime: sum("uptime_seconds"),
    statements: sum("statements_total"),
    commits: sum("commits_total"),
    seconds: sum("statement_seconds_sum"),
    requests: sum("statement_seconds_count"),
  };
  samples = [...samples.filter(({ uptime, time }) => uptime < now.uptime && time > now.time - KEPT * EVERY_MS), now];
  const course = (title, above, below, format) => {
    const points = samples
      .slice(1)
      .map((one, at) => [one.time, (one[above] - samples[at][above]) / (one[below] - samples[at][below]) || 0]);
    const chart =
      points.length > 1 ? lines(title, [[title, points]], { isTime: true, format }) : el("p.empty", "Measuring…");
    return el(
      "div.card.course",
      el("div.bar", el("h2", title), el("b", points.length > 0 && format(points.at(-1)[1]))),
      chart,
    );
  };
  const tiles = TILES.filter(([name]) => found.some((row) => row[0] === name));
  const kinds = [...new Set(found.map(([, kind]) => kind).filter(Boolean))].map((kind) => {
    const of = (name) => sum(`statement_seconds_${name}`, (one) => one === kind);
    const counts = [true, false].map((isOk) =>
      sum("statements_total", (one, outcome) => one === kind && (outcome === "ok") === isOk),
    );
    const bound = (name) => (Number.isFinite(of(name)) ? `≤ ${duration(of(name))}` : "> 1 min");
    return [
      counts[0] + counts[1],
      kind.replaceAll("_", " "),
      ...counts.map(number),
      duration(of("sum") / of("count") || 0),
      bound("p50"),
      bound("p99"),
    ];
  });
  const byKind = kinds.sort((a, b) => b[0] - a[0]).map((row) => row.slice(1));
  return [
    el(
      "dl.tiles",
      tiles.map(([name, title, format]) => el("div.card", el("dt.muted", title), el("dd", format(sum(name))))),
    ),
    el(
      "div.courses",
      course("Statements per second", "statements", "uptime", rate),
      course("Commits per second", "commits", "uptime", rate),
      course("Mean latency", "seconds", "requests", (seconds) => (seconds ? duration(seconds) : "0")),
    ),
    el(
      "div.card.kinds",
      el("div.bar", el("h2", "Statements since startup")),
      list(["Kind", "Succeeded", "Failed", "Mean", "Median", "99 %"], byKind, [1, 2, 3, 4, 5]),
    ),
  ];
}

function drawSessions(found) {
  if (!found.length) return el("p.empty", "There are no sessions in embedded mode.");
  const cancel = async (session) => {
    await query(`CANCEL ${session}`).then(
      () => toast(`Session ${session} cancelled`),
      (error) => toast(error.message),
    );
    view.focus();
  };
  const listed = found
    .slice(0, 200)
    .map(([session, user, address, since, running, runningFor, transactionFor, watches, memory]) => [
      session,
      user,
      address,
      new Date(timeOf(since)).toLocaleTimeString("en-GB"),
      running && `${running}, for ${textOf(runningFor)}`,
      transactionFor && `open for ${textOf(transactionFor)}`,
      watches,
      bytes(memory),
      (running || transactionFor || watches > 0) &&
        el("button", { "aria-label": `Cancel session ${session}`, onclick: () => cancel(session) }, "Cancel"),
    ]);
  return list(
    ["Session", "User", "Address", "Since", "Running", "Transaction", "Watches", "Memory", "Action"],
    listed,
    [6, 7, 8],
  );
}
