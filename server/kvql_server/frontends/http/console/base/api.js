// Calls the HTTP interface. The tokens are in sessionStorage, so they end with the tab, and no other port gets them.

import { byId, sleep } from "./dom.js";

const ROWS_MAX = 500_000;
const COMPARED_MAX = 200;
const COMPARED_LENGTH_MAX = 250_000;
const RENEW_MS = 120_000;
const LOST = { sqlstate: "08006", message: "the connection to the server was lost" };

export class Failure extends Error {
  constructor(fields) {
    super(fields.message);
    Object.assign(this, fields);
  }
}

/** `needLogin` returns a promise that is fulfilled when the user has logged in again. */
export const hooks = { needLogin: async () => {}, backOnline: () => {} };

// ── logins ──

let tokens = JSON.parse(sessionStorage.getItem("kvql.tokens"));
let renewing = null;

/** Exchanges the content of an Authorization header for tokens. */
export async function logIn(authorization, path = "v1/login") {
  const response = await send(path, { method: "POST", headers: { authorization } });
  const answer = await read(response);
  const renewAt = Date.now() + Math.max(answer.expires_in_s * 500, answer.expires_in_s * 1000 - RENEW_MS);
  tokens = { ...answer, renewAt: renewAt || undefined };
  sessionStorage.setItem("kvql.tokens", JSON.stringify(tokens));
}

/** Returns whether a text may have a password or a token, so that it must not be kept. */
export function isSecret(text) {
  const own = [tokens?.access_token, tokens?.refresh_token].filter(Boolean);
  return /password|#token=|\beyJ[\w-]+\.[\w-]+\./i.test(text) || own.some((token) => text.includes(token));
}

/** Ends the login. If that fails, the server still accepts the tokens, so they are kept for another attempt. */
export async function logOut() {
  const response = await request("v1/logout", { method: "POST" });
  if (!response.ok && response.status !== 401) await read(response);
  sessionStorage.clear();
}

/** Gets new tokens, once for all waiting requests, because a refresh token that is used twice ends the login. */
function renew() {
  renewing ??= (async () => {
    try {
      if (!tokens?.refresh_token) throw new Failure({ sqlstate: "28000" });
      await logIn(`Bearer ${tokens.refresh_token}`, "v1/refresh");
    } catch (error) {
      if (error.sqlstate !== "28000") throw error;
      await hooks.needLogin(tokens !== null);
    }
  })().finally(() => (renewing = null));
  return renewing;
}

// ── requests ──

let waiting = null;

/** Shows that the connection is lost, and returns a promise that is fulfilled when the server answers again. */
function untilOnline() {
  waiting ??= (async () => {
    const isUp = () =>
      fetch("health").then(
        (response) => response.ok,
        () => false,
      );
    if (await isUp()) return;
    byId("offline").hidden = false;
    do await sleep(1000);
    while (!(await isUp()));
    byId("offline").hidden = true;
    hooks.backOnline();
  })().finally(() => (waiting = null));
  return waiting;
}

function lost(error) {
  if (error.name === "AbortError") return error;
  untilOnline();
  return new Failure(LOST);
}

const send = (path, options) => fetch(path, options).catch((error) => Promise.reject(lost(error)));

async function read(response) {
  const answer = await response.json().catch((error) => Promise.reject(lost(error)));
  if (answer.error) throw new Failure(answer.error);
  return answer;
}

async function request(path, options = {}) {
  if (!tokens || Date.now() > tokens.renewAt) await renew();
  for (let tries = 0; ; tries++) {
    const used = tokens;
    const headers = { ...options.headers, authorization: `Bearer ${used.access_token}` };
    const response = await send(path, { ...options, headers });
    if (response.status !== 401 || tries === 2) return response;
    // send it again only if it was refused before any statement ran
    const { error } = JSON.parse((await response.clone().text()).trim().split("\n").at(-1));
    if (error.completed !== undefined) return response;
    if (tokens === used) await renew();
  }
}

export const health = async () => (await send("health")).json();
export const me = async () => read(await request("v1/me"));

export async function assist(text, cursor, namespace) {
  const body = JSON.stringify({ text: text.toWellFormed(), cursor, namespace });
  return read(await request("v1/assist", { method: "POST", body }));
}

const uncompared = [];

/** Returns the first `rows` of the differences of two cells, and their `row_count`. Many calls share one request. */
export function differences(before, after) {
  return new Promise((resolve, reject) => {
    if (uncompared.push({ text: JSON.stringify([before, after]), resolve, reject }) === 1) queueMicrotask(compareAll);
  });
}

async function compareAll() {
  while (uncompared.length) {
    let length = 0;
    const some = uncompared
      .slice(0, COMPARED_MAX)
      .filter(({ text }, at) => (length += text.length) < COMPARED_LENGTH_MAX || !at);
    try {
      const body = `{"values":[${some.map(({ text }) => text)}]}`;
      const { results } = await read(await request("v1/diff", { method: "POST", body }));
      some.forEach(({ resolve }, at) => resolve(results[at]));
    } catch (error) {
      some.forEach(({ reject }) => reject(error));
    }
    uncompared.splice(0, some.length);
  }
}

export async function upload(file, options, signal) {
  const path = `v1/import?${new URLSearchParams({ ...options, name: file.name })}`;
  return (await read(await request(path, { method: "POST", body: file, signal }))).results;
}

/** Yields the whole lines of a response, as many as have arrived. */
async function* linesOf(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ;) {
    const { value, done } = await reader.read().catch((error) => Promise.reject(lost(error)));
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    yield lines;
  }
}

/** The name that the history shows for the commits of this page. */
export const APPLICATION = "kvql console";

/**
 * Carries out statements, and returns their results. Each keeps its first `most` rows, and counts all. `onRows` gets
 * the results while they grow. A Failure has those that arrived before it in `results`.
 */
export async function query(text, { params, namespace, signal, onRows, most = ROWS_MAX } = {}) {
  const body = JSON.stringify({
    query: text.toWellFormed(),
    params,
    namespace,
    values: "exact",
    format: "ndjson",
    changes: true,
    application_name: APPLICATION,
  });
  const results = [];
  let open = null;
  try {
    for await (const lines of linesOf(await request("v1/query", { method: "POST", body, signal }))) {
      for (const line of lines) {
        if (line[0] === "[") {
          if (open.row_count++ < most) open.rows.push(JSON.parse(line));
          continue;
        }
        const part = JSON.parse(line);
        if (part.complete) return results;
        if (part.error) throw new Failure(part.error);
        if (!open) results.push((open = { rows: [], row_count: 0 }));
        Object.assign(open, part, { isWhole: !part.columns });
        if (open.isWhole) open = null;
      }
      onRows?.(results);
    }
    throw lost(new Error());
  } catch (error) {
    throw Object.assign(error.name === "SyntaxError" ? lost(error) : error, { results });
  }
}

export const MAY_BE_COMMITTED = "the change may have been committed; check before you retry";

/** Does the same as `query` for a change. If its reply is lost, the Failure says that it may have taken effect. */
export async function commit(text, options) {
  try {
    return await query(text, options);
  } catch (error) {
    throw error.sqlstate === LOST.sqlstate ? Object.assign(error, { hint: MAY_BE_COMMITTED }) : error;
  }
}

export const rows = async (text, options) => (await query(text, options)).at(-1).rows;

/**
 * Yields the events of a namespace in lists, the first of which is empty. After a lost connection it goes on where it
 * was. `place.id` is that position; pass the same object again to continue.
 */
export async function* watch(namespace, place, signal) {
  const path = `v1/watch?${new URLSearchParams({ namespace, values: "exact" })}`;
  for (;;) {
    try {
      const response = await request(path, { headers: { "last-event-id": place.id ?? "" }, signal });
      if (!response.ok) await read(response);
      let fields = {};
      for await (const lines of linesOf(response)) {
        const events = [];
        for (const line of lines) {
          const colon = line.indexOf(": ");
          if (line) fields[line.slice(0, colon)] = line.slice(colon + 2);
          else if (fields.event !== "failed") {
            if (fields.data) events.push(JSON.parse(fields.data));
            [place.id, fields] = [fields.id, {}];
          }
        }
        yield events;
        if (fields.event === "failed" && fields.data) throw new Failure(JSON.parse(fields.data));
      }
    } catch (error) {
      if (!["08006", "28000", "57P01", "57P03"].includes(error.sqlstate)) throw error;
    }
    await Promise.all([untilOnline(), sleep(300)]);
  }
}
