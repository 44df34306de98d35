// Lists the pairs of one namespace that differ between two states. SHOW DIFF on the server does the comparing.

import { query, rows } from "../base/api.js";
import { store } from "../base/store.js";
import { hidden, literal } from "../base/values.js";
import { quoted } from "../base/words.js";
import { change, titleOf } from "./changes.js";

const KEYS_MAX = 50;
const LINES_MAX = 12;

// Both functions return `items` for the first pairs, and the number of `more` pairs, or else an `error`. The option
// `aside` draws a button for a key, and `keys` leaves out all other keys.

/** Returns what one commit has changed. */
export const changesIn = (namespace, revision, options) =>
  changes(namespace, `SHOW DIFF VERBOSE REVISION ${revision}`, revision, options);

/** Returns how the namespace differs now from its state at a revision. */
export const changesSince = (namespace, revision, options) =>
  changes(namespace, `SHOW DIFF VERBOSE FROM ${quoted(namespace)} AS OF REVISION ${revision}`, revision, options);

const keyIn = (column, keys) => `${column} IN (${keys.map(literal).join(", ")})`;

/** A path can be a member of a set, so it is left out too. */
const withoutValues = ([key, event, path, before, after]) =>
  path === "key.expires_at"
    ? [key, event, path, before, after]
    : [key, event, path && "…", hidden(before), hidden(after)];

/** Each pair that the `diff` shows as updated must exist at the `revision`. */
async function changes(namespace, diff, revision, { signal, aside, keys }) {
  const source = `FROM (${diff}) AS d WHERE namespace = ${literal(namespace)}${keys ? ` AND ${keyIn("key", keys)}` : ""}`;
  try {
    // the rows about definitions have no key
    const groups = await rows(
      `SELECT key, count(*), count(key) OVER () ${source} GROUP BY key ORDER BY key NULLS FIRST LIMIT ${KEYS_MAX + 1}`,
      { signal },
    );
    const hasDefinitions = groups[0]?.[0] === null;
    const lineCounts = new Map(groups.slice(Number(hasDefinitions)).slice(0, KEYS_MAX));
    if (!lineCounts.size) return { items: [], hasDefinitions };
    const shown = [...lineCounts.keys()];
    const numbered = `SELECT *, row_number() OVER (PARTITION BY key) AS n ${source} AND ${keyIn("key", shown)}`;
    const lines = await rows(
      `SELECT key, change, path, old_value, new_value FROM (${numbered}) AS l WHERE n <= ${LINES_MAX} ORDER BY n`,
      { signal },
    );
    const shape = await store.shapeOf(namespace);
    const linesOf = Map.groupBy(shape.isSecret ? lines.map(withoutValues) : lines, ([key]) => key);
    const values = await namingValues(namespace, shape, shown, revision, signal);
    // a write between the two queries may have removed a difference
    const items = shown
      .filter((key) => linesOf.has(key))
      .map((key) => {
        const own = linesOf.get(key).map((line) => line.slice(1));
        const [event, path, before, after] = own[0];
        const title = titleOf(shape, key, values.get(key), path === null && (after ?? before));
        const known = { rows: own, row_count: lineCounts.get(key) };
        return change(path === null ? event : "UPDATE", title, before, after, aside?.(key), known);
      });
    return { items, more: groups[0][2] - shown.length, noun: store.noun(namespace) };
  } catch (error) {
    return { items: [], error };
  }
}

/** Reads rows for their primary keys, which a diff doesn't include. Without them, the keys still identify the rows. */
async function namingValues(namespace, shape, keys, revision, signal) {
  if (!shape.naming.length || shape.isSecret) return new Map();
  const text = `SELECT ${shape.key}, ${shape.value} FROM ${quoted(namespace)} AS OF REVISION ${revision}`;
  return new Map(await rows(`${text} WHERE ${keyIn(shape.key, keys)}`, { signal }).catch(() => []));
}

/**
 * Returns a function that finds the change of a pair's expiry time, as a row for `line`. A dry run only counts these
 * changes, so if its `results` mention any, the `statements` run in a transaction that is rolled back.
 */
export async function expiryChanges(results, statements, options) {
  const byPair = new Map();
  const idOf = (namespace, key) => JSON.stringify([namespace, key]);
  if (results.some(({ notices }) => notices?.some(({ reason }) => reason === "expiry_changes"))) {
    const diff = "SELECT * FROM (SHOW DIFF VERBOSE TRANSACTION) AS d WHERE path = 'key.expires_at' LIMIT 1000";
    // if this fails, the notice still counts the changes
    const ran = await query(["BEGIN", ...statements, diff, "ROLLBACK"].join("\n;"), options).catch(() => []);
    for (const [event, namespace, key, ...cells] of ran.at(-2)?.rows ?? [])
      byPair.set(idOf(namespace, key), [event, ...cells]);
  }
  return (namespace, key) => byPair.get(idOf(namespace, key));
}
