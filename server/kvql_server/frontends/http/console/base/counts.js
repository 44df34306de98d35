// Adds up and describes the changes that results count for each table.

import { number } from "./words.js";

const KINDS = ["inserted", "updated", "deleted", "upserted"];

/** Returns the changes of several results, with one entry for each table. */
export function changesOf(results) {
  const tables = new Map();
  for (const one of results.flatMap((result) => result.changes ?? [])) {
    const sum = tables.get(one.table) ?? { table: one.table };
    for (const kind of KINDS) sum[kind] = (sum[kind] ?? 0) + one[kind];
    tables.set(one.table, sum);
  }
  return [...tables.values()];
}

/** Returns the number of pairs that results have changed. Some results have only a row count. */
export function pairsIn(results) {
  const counts = ({ changes, row_count }) =>
    changes?.flatMap((one) => KINDS.map((kind) => one[kind])) ?? Math.max(0, row_count);
  return results.flatMap(counts).reduce((sum, count) => sum + count, 0);
}

/** Returns a text such as "1 deleted in firms, 500 deleted in bills". */
export function described(changes) {
  const counts = (one) => KINDS.filter((kind) => one[kind]).map((kind) => `${number(one[kind])} ${kind}`);
  return changes.map((one) => `${counts(one).join(" and ")} in ${one.table}`).join(", ");
}
