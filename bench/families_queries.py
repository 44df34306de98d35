"""The queries of ROW=families.

A field stands in braces: ``{total}``, ``{address.city}``, or with the alias of its source ``{o:total}``. SQLite reads
it with ``->>``. Answers are compared without their order, so each LIMIT needs an ORDER BY without ties.
"""

from __future__ import annotations

import re
from typing import NamedTuple


class Query(NamedTuple):
    """A question, named ``family: question``. A peer has a text of its own only if it spells something differently."""

    name: str
    kvql: str
    sqlite: str | None = None
    duckdb: str | None = None

    def text(self, database: str) -> str:
        """Return the statement for ``kvql``, ``sqlite`` or ``duckdb``."""

        def field(found: re.Match[str]) -> str:
            source = f"{found[1]}." if found[1] else ""
            return f"({source}doc ->> '$.{found[2]}')" if database == "sqlite" else source + found[2]

        return re.sub(r"(?<!')\{(?:(\w+):)?([\w.]+)\}", field, getattr(self, database) or self.kvql)


def spelled(name: str, text: str, *parts: tuple[str, str, str]) -> Query:
    """Return a query whose ``$1``, ``$2`` … are spelled in three ways: for KVQL, SQLite and DuckDB."""
    texts = [text] * 3
    for number, spellings in enumerate(parts, 1):
        texts = [old.replace(f"${number}", new) for old, new in zip(texts, spellings, strict=True)]
    return Query(name, *texts)


_ITEMS = (
    "orders AS o, unnest(o.items) AS item",
    "orders AS o, json_each(o.doc, '$.items') AS item",
    "(SELECT *, unnest(items) AS item FROM orders) AS o",
)
_SKU, _QTY, _PRICE = [(f"item.{f}", f"(item.value ->> '{f}')", f"item.{f}") for f in ("sku", "qty", "price")]

QUERIES = [
    Query("filter: one text", "SELECT count(*) FROM orders WHERE {status} = 'paid'"),
    Query(
        "filter: range, list and nested field",
        "SELECT count(*), sum({total}) FROM orders "
        "WHERE {total} BETWEEN 100 AND 300 AND {address.city} IN ('Oslo', 'Rome') AND NOT {gift}",
    ),
    Query(
        "filter: OR and NULL",
        "SELECT count(*) FROM orders WHERE {discount} IS NULL AND ({priority} > 4 OR {shipped} IS NOT NULL)",
    ),
    Query("filter: two fields", "SELECT count(*) FROM orders WHERE {total} > {priority} * 150"),
    Query("filter: a few rows", "SELECT key, {status}, {total} FROM orders WHERE {coupon} = 'c07919'"),
    Query("expression: net sum", "SELECT sum({total} * (1 - coalesce({discount}, 0))) FROM orders"),
    Query("expression: histogram", "SELECT floor({total} / 100), count(*) FROM orders GROUP BY 1"),
    Query("expression: integers", "SELECT {id} % 7, max(abs({priority} * 1000 - {id})) FROM orders GROUP BY 1"),
    Query("expression: floats", "SELECT {kind}, avg(sqrt({score}) * ln({ms} + 1)) FROM events GROUP BY 1"),
    Query(
        "case: classes",
        "SELECT CASE WHEN {total} < 50 THEN 'small' WHEN {total} < 500 THEN 'medium' ELSE 'large' END, count(*) "
        "FROM orders GROUP BY 1",
    ),
    Query(
        "case: pivot",
        "SELECT {address.city}, sum(CASE {status} WHEN 'paid' THEN {total} ELSE 0 END), "
        "count(*) FILTER (WHERE {status} = 'returned') FROM orders GROUP BY 1",
    ),
    Query("text: LIKE", "SELECT count(*) FROM orders WHERE {note} LIKE '%gift%door%'"),
    Query("text: any case", "SELECT count(*) FROM orders WHERE lower({note}) LIKE '%urgent%'"),
    spelled(
        "text: regular expression",
        "SELECT count(*) FROM events WHERE $1",
        ("path ~ '^/(shop|cart)/4.7$'", "{path} GLOB '/[sc][ha][or][pt]/4?7'", "path ~ '/(shop|cart)/4.7'"),
    ),
    Query(
        "text: parts",
        "SELECT substr({address.zip}, 1, 1) || '-' || upper({status}), max(length({note})) FROM orders GROUP BY 1",
    ),
    spelled(
        "text: domains",
        "SELECT $1, count(*) FROM users GROUP BY 1",
        ("split_part(email, '@', 2)", "substr({email}, instr({email}, '@') + 1)", "split_part(email, '@', 2)"),
    ),
    spelled(
        "time: range",
        "SELECT count(*), sum({total}) FROM orders WHERE {placed} >= $1 '2024-03-01' AND {placed} < $1 '2024-06-01'",
        ("TIMESTAMP", "", "TIMESTAMP"),
    ),
    spelled(
        "time: months",
        "SELECT $1, sum({total}) FROM orders GROUP BY 1",
        (
            "date_trunc('month', placed::timestamp)",
            "strftime('%Y-%m-01T00:00:00Z', {placed})",
            "date_trunc('month', placed)",
        ),
    ),
    spelled(
        "time: hours of the day",
        "SELECT $1, count(*) FROM events GROUP BY 1",
        ("extract(hour FROM seen::timestamp)", "strftime('%H', {seen}) + 0", "extract(hour FROM seen)"),
    ),
    spelled(
        "time: difference",
        "SELECT count(*) FROM orders WHERE $1",
        (
            "shipped::timestamp - placed::timestamp > INTERVAL '3 days'",
            "unixepoch({shipped}) - unixepoch({placed}) > 3 * 86400",
            "shipped - placed > INTERVAL '3 days'",
        ),
    ),
    Query("group: few", "SELECT {status}, count(*), sum({total}), avg({total}) FROM orders GROUP BY 1"),
    Query(
        "group: two fields", "SELECT {address.city}, {priority}, min({total}), max({placed}) FROM orders GROUP BY 1, 2"
    ),
    Query("group: 70,000", "SELECT {coupon}, sum({priority}) FROM orders GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10"),
    Query(
        "group: HAVING",
        "SELECT {customer}, count(*) FROM orders GROUP BY 1 HAVING avg({total}) > 600 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
    Query("top: largest", "SELECT key, {total} FROM orders ORDER BY {total} DESC, key LIMIT 10"),
    Query("top: latest", "SELECT key, {placed} FROM orders WHERE {status} = 'open' ORDER BY 2 DESC, 1 LIMIT 20"),
    Query(
        "top: expression and OFFSET",
        "SELECT key FROM events ORDER BY {kind}, {ms} * {device.version} DESC, key LIMIT 10 OFFSET 200",
    ),
    Query("distinct: rows", "SELECT DISTINCT {device.os}, {kind} FROM events"),
    Query("distinct: count", "SELECT {status}, count(DISTINCT {customer}) FROM orders GROUP BY 1"),
    Query(
        "distinct: ON",
        "SELECT DISTINCT ON (address.city) address.city, id FROM orders ORDER BY address.city, id DESC",
        "SELECT {address.city}, max({id}) FROM orders GROUP BY 1",
    ),
    Query(
        "join: by key",
        "SELECT {u:plan}, sum({o:total}) FROM orders AS o JOIN users AS u ON {o:customer} = u.key GROUP BY 1",
    ),
    Query(
        "join: condition on both",
        "SELECT count(*) FROM orders AS o JOIN users AS u ON {o:customer} = u.key "
        "WHERE {u:city} = {o:address.city} AND {u:age} < 30",
    ),
    Query(
        "join: LEFT, with groups",
        "SELECT {u:city}, count(*), sum(b.n) FROM users AS u LEFT JOIN "
        "(SELECT {visitor} AS who, count(*) AS n FROM events WHERE {kind} = 'buy' GROUP BY 1) AS b "
        "ON b.who = u.key GROUP BY 1",
    ),
    Query(
        "join: three, by fields",
        "WITH e AS (SELECT DISTINCT {visitor} AS who, {device.os} AS os FROM events WHERE {kind} = 'error') "
        "SELECT e.os, {u:plan}, count(*) FROM orders AS o JOIN e ON e.who = {o:customer} "
        "JOIN users AS u ON u.key = e.who GROUP BY 1, 2",
        "WITH e AS MATERIALIZED (SELECT DISTINCT {visitor} AS who, {device.os} AS os FROM events "
        "WHERE {kind} = 'error'), o AS MATERIALIZED (SELECT {customer} AS who FROM orders) "
        "SELECT e.os, {u:plan}, count(*) FROM o JOIN e ON e.who = o.who JOIN users AS u ON u.key = e.who GROUP BY 1, 2",
    ),
    Query(
        "subquery: above the average",
        "SELECT count(*) FROM orders AS o WHERE {o:total} > (SELECT avg({p:total}) FROM orders AS p)",
    ),
    Query(
        "subquery: IN",
        "SELECT sum({o:total}) FROM orders AS o "
        "WHERE {o:customer} IN (SELECT u.key FROM users AS u WHERE {u:plan} = 'pro')",
    ),
    Query(
        "subquery: NOT EXISTS",
        "SELECT count(*) FROM users AS u WHERE NOT EXISTS (SELECT 1 FROM orders AS o WHERE o.customer = u.key)",
        "SELECT count(*) FROM users WHERE key NOT IN (SELECT {customer} FROM orders)",
    ),
    Query(
        "subquery: correlated",
        "SELECT count(*) FROM orders AS o WHERE o.total = (SELECT max(p.total) FROM orders AS p WHERE p.shop = o.shop)",
        "SELECT count(*) FROM orders WHERE ({shop}, {total}) IN (SELECT {shop}, max({total}) FROM orders GROUP BY 1)",
    ),
    Query(
        "with: groups of groups",
        "WITH c AS (SELECT {customer}, count(*) AS n, sum({total}) AS spent FROM orders GROUP BY 1) "
        "SELECT n, count(*), avg(spent) FROM c GROUP BY n",
    ),
    Query(
        "with: RECURSIVE",
        "WITH RECURSIVE steps(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM steps WHERE n < 5), "
        "p AS (SELECT {priority} AS level, count(*) AS amount FROM orders GROUP BY 1) "
        "SELECT steps.n, sum(p.amount) FROM steps JOIN p ON p.level <= steps.n GROUP BY 1",
    ),
    Query("set: UNION", "SELECT count(*) FROM (SELECT {customer} FROM orders UNION SELECT {visitor} FROM events) AS s"),
    Query(
        "set: INTERSECT and EXCEPT",
        "SELECT count(*) FROM (SELECT {customer} FROM orders WHERE {gift} INTERSECT SELECT {visitor} FROM events "
        "EXCEPT SELECT key FROM users WHERE {plan} = 'free') AS s",
    ),
    Query(
        "window: best of each group",
        "SELECT sum(t) FROM (SELECT {total} AS t, row_number() OVER (PARTITION BY {customer} ORDER BY {total} DESC) "
        "AS n FROM orders) AS r WHERE n <= 3",
    ),
    Query(
        "window: running total",
        "SELECT avg(s) FROM (SELECT sum({total}) OVER (PARTITION BY {status} ORDER BY {id}) AS s FROM orders) AS r",
    ),
    Query(
        "window: lag and a frame",
        "SELECT max(step), avg(mean) FROM (SELECT {ms} - lag({ms}) OVER (ORDER BY {seen}) AS step, "
        "avg({ms}) OVER (ORDER BY {seen} ROWS BETWEEN 9 PRECEDING AND CURRENT ROW) AS mean FROM events) AS r",
    ),
    Query(
        "statistics: percentiles",
        "SELECT kind, median(ms), percentile_cont(0.95) WITHIN GROUP (ORDER BY ms) FROM events GROUP BY 1",
        "SELECT {kind}, median({ms}), percentile_cont({ms}, 0.95) FROM events GROUP BY 1",
    ),
    Query(
        "statistics: deviation",
        "SELECT status, stddev(total) FROM orders GROUP BY 1",
        "SELECT s, sqrt((sum(t * t) - sum(t) * avg(t)) / (count(*) - 1)) "
        "FROM (SELECT {status} AS s, {total} AS t FROM orders) GROUP BY 1",
    ),
    spelled(
        "unnest: best sellers", "SELECT $2, sum($3) FROM $1 GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10", _ITEMS, _SKU, _QTY
    ),
    spelled(
        "unnest: revenue", "SELECT {o:status}, sum($2 * $3) FROM $1 WHERE $3 > 20 GROUP BY 1", _ITEMS, _QTY, _PRICE
    ),
    spelled(
        "unnest: tags",
        "SELECT $2, count(*) FROM users, $1 GROUP BY 1",
        ("unnest(tags) AS tag", "json_each(doc, '$.tags') AS tag", "unnest(tags) AS t(tag)"),
        ("tag", "tag.value", "tag"),
    ),
    spelled(
        "json: ->> and a position",
        "SELECT $1, sum($2) FROM orders GROUP BY 1",
        ("value -> 'address' ->> 'city'", "{address.city}", "address.city"),
        ("items[0].qty", "doc ->> '$.items[0].qty'", "items[1].qty"),
    ),
    spelled(
        "json: length",
        "SELECT $1, avg({total}) FROM orders GROUP BY 1",
        ("jsonb_array_length(items)", "json_array_length(doc, '$.items')", "len(items)"),
    ),
    spelled(
        "json: contains",
        "SELECT count(*) FROM orders WHERE $1",
        (
            """items @> '[{"sku": "p0042"}]'""",
            "EXISTS (SELECT 1 FROM json_each(doc, '$.items') WHERE value ->> 'sku' = 'p0042')",
            "list_contains([i.sku FOR i IN items], 'p0042')",
        ),
    ),
    spelled(
        "json: ANY",
        "SELECT {plan}, count(*) FROM users WHERE $1 GROUP BY 1",
        ("'vip' = ANY (tags)", "'vip' IN (SELECT value FROM json_each(doc, '$.tags'))", "list_contains(tags, 'vip')"),
    ),
    Query("plain: values", "SELECT value % 10, count(*), sum(value) FROM counters WHERE value > 99 GROUP BY 1"),
    Query("plain: keys", "SELECT count(*), max(value) FROM counters WHERE key LIKE '%77%'"),
    spelled(
        "plain: metadata",
        "SELECT $1, count(*) FROM counters WHERE $2 GROUP BY 1",
        ("key.type", "upper(typeof(value))", "replace(typeof(value), 'BIGINT', 'INTEGER')"),
        ("key.updated_at <= now() AND key.version < 1000000", "value < 1000000", "value < 1000000"),
    ),
    spelled(
        "write: UPDATE",
        "UPDATE orders SET $1 WHERE {total} * {priority} > 4990 AND {status} = 'open' RETURNING key",
        ("priority = 1", "doc = json_set(doc, '$.priority', 1)", "priority = 1"),
    ),
    Query("write: DELETE", "DELETE FROM events WHERE {kind} = 'error' AND {ms} > 3300 RETURNING key"),
    spelled(
        "as of: groups",
        "SELECT {status}, count(*), sum({total}) FROM orders $1 GROUP BY 1",
        ("AS OF REVISION :earlier", "", ""),
    ),
    spelled(
        "as of: now and then",
        "SELECT (SELECT sum({total}) FROM orders WHERE {gift}) / (SELECT sum({total}) FROM orders $1)",
        ("AS OF REVISION :earlier", "", ""),
    ),
]
DIFFERENT_VALUES = [
    "SELECT count(*) FROM orders WHERE {} LIKE '%77'",
    "SELECT count(DISTINCT {}) FROM orders",
    "SELECT {}, sum(total) FROM orders GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
]
"""Each is asked about ``shop``, which has 1,000 different values, and about ``coupon``, which has 70,000."""
