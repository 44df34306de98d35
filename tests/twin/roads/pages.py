"""Generate the queries that stop early: pages through joins, groups and UNION, subqueries that need only their first
rows, and conditions that must find their way to an index. Each result has one right order."""

from __future__ import annotations

import re
from random import Random

from tests.twin.roads.cases import Case, Sent

_TABLES = {"a": 12, "b": 30, "c": 45}
_COLUMNS = "id int PRIMARY KEY, up bigint, n int NOT NULL, m int, s varchar(9), at timestamptz NOT NULL, ok boolean"
_INDEXES = ("up, at", "up, m", "n", "n, id", "m, n", "s", "s, m", "at, id", "ok", "up, n, s")
_VIEW = "CREATE VIEW v AS SELECT b.id, b.up, b.n, a.m, a.s, b.at, a.ok FROM b JOIN a ON a.id = b.up"
_WORDS = {
    "table": ("a", "b", "c"),
    "source": ("a", "b", "c", "b", "c", "v", "{union}", "{groups}", "{ranked}", "{chain}"),
    "union": (
        "(SELECT * FROM {table} x WHERE {x} UNION ALL SELECT * FROM {table})",
        "(SELECT * FROM b UNION SELECT * FROM v)",
        "(SELECT id, up, n, m, s::text, at, ok FROM a UNION ALL SELECT id, id, m, n, 'k', at, ok FROM c)",
    ),
    "groups": (
        "(SELECT x.id, x.up, count(y.id) AS n, sum(y.m) AS m, x.s, x.at, x.ok"
        " FROM {table} x {join} c y ON {link} GROUP BY x.id)",
        "(SELECT min(id) AS id, up, n, max(m) AS m, min(s) AS s, max(at) AS at, true AS ok FROM c GROUP BY up, n)",
        "(SELECT DISTINCT y.* FROM {table} x JOIN {table} y ON {link} WHERE {x})",
        "(SELECT DISTINCT ON (up) * FROM c ORDER BY up, at DESC, id)",
    ),
    "ranked": ("(SELECT id, up, n, rank() OVER (PARTITION BY {number} ORDER BY at) AS m, s, at, ok FROM c)",),
    "chain": (
        "(SELECT x.id, y.up, z.n, z.m, y.s, z.at, x.ok FROM c x {join} b y ON y.id = x.up {join} a z ON z.id = y.up)",
        "(WITH RECURSIVE r AS (SELECT * FROM a UNION"
        " SELECT c.id, r.up, r.n, c.m, r.s, c.at, c.ok FROM r JOIN c ON c.up = r.id) SELECT * FROM r)",
    ),
    "join": ("JOIN", "JOIN", "JOIN", "LEFT JOIN"),
    "link": ("y.up = x.id", "y.up = x.id", "y.id = x.up", "y.up = x.up", "y.m = x.n", "y.s = x.s", "y.at = x.at"),
    "tie": ("{link}", "{link}", "{link} AND {y}", "{link} AND {link}", "{link} AND {range}", "{range}"),
    "range": ("y.at {sign} x.at", "x.m {sign} y.m", "y.id {sign} x.id", "y.n {sign} x.n AND y.n {sign} x.m"),
    "sign": ("<", "<=", ">", ">="),
    "column": ("id", "up", "n", "m", "s", "at", "at", "ok"),
    "number": ("id", "up", "n", "m"),
    "way": ("", "", " DESC", " DESC", " NULLS FIRST", " DESC NULLS LAST", " NULLS LAST", " DESC NULLS FIRST"),
    "not": ("", "NOT "),
    "limit": ("LIMIT 1", "LIMIT 2", "LIMIT 3", "LIMIT 5", "LIMIT 2 OFFSET 3", "LIMIT 1 OFFSET 1"),
    "int": tuple(map(str, range(9))),
    "text": ("'k'", "'k1'", "'k2'", "'m'", "''"),
    "test": (
        "1 = 1", "@.{number} = {int}", "@.{number} {sign} {int}", "@.{number}::bigint = {int}", "@.s::text = {text}",
        "@.s::text LIKE {text} || '%' ESCAPE '/'", "{not}@.ok", "@.{column} IS {not}NULL",
        "@.{number} IN ({int}, {int})",
        "@.{number} IN (SELECT id FROM a WHERE id = {int})",
        "(@.up, @.m) {sign} ({int}, {int})", "(@.up, @.n, @.s) {sign} (1, {int}, {text})",
        "(@.m {sign} {int} OR (@.m = {int} AND @.n {sign} {int}))", "(@.s, @.m) {sign} ({text}, {int})",
        "@.n + {int} > 6", "@.at {sign} (SELECT at FROM {table} WHERE id = {int})",
        "@.{number} {sign} (SELECT max(m) - {int} FROM a)",
        "@.{number} = ANY (ARRAY(SELECT m FROM a WHERE id < {int}))",
        "(@.n, @.id) {sign} ((SELECT n FROM b WHERE id = 3), (SELECT id FROM b WHERE id = {int}))",
        "(@.n, @.id) {sign} ({int}, {int})", "(@.{number}, @.id) {sign} (SELECT m, id FROM a WHERE id = {int} * 2)",
        "(@.up, @.n) IN (SELECT {number}, n FROM a WHERE id < {int})",
    ),
    "inner": ("{table} y", "{table} y", "c y JOIN a z ON z.id = y.up AND z.n = {int}", "{outer}"),
    "outer": ("b y LEFT JOIN a z ON z.m = y.m", "a z LEFT JOIN b y ON y.up = z.id"),
    "holds": (
        "{not}EXISTS (SELECT 1 FROM {inner} WHERE {tie})",
        "EXISTS (SELECT 1 FROM {inner} WHERE {tie} {limit})",
        "x.{number} {not}IN (SELECT y.{number} FROM {inner} WHERE {tie})",
        "x.{number} {not}IN (SELECT y.{number} FROM {inner} WHERE {y})",
    ),
    "first": (
        "SELECT y.id FROM {inner} WHERE {tie} ORDER BY y.{column}{way}, y.id{way}",
        "SELECT y.id FROM (SELECT y.* FROM {table} y WHERE {tie}) y ORDER BY y.{column}{way}, y.id",
    ),
    "order": ("x.{column}{way}", "x.{column}{way}, x.{column}{way}", "x.up, x.at", "x.n DESC, x.id DESC"),
    "keys": ("true", "x.s {sign} {text}", "x.id {sign} {int}", "y.m = {int}"),
    "within": (
        "y.at >= x.at AND y.at < x.at + interval '2 days'", "y.m BETWEEN x.n AND x.m", "x.n < y.up AND x.m >= y.up",
        "y.at > x.at - interval '1 day' AND y.at <= x.at AND {y}", "y.s BETWEEN x.s AND x.s",
    ),
    "call": (
        "rank()", "dense_rank()", "row_number()", "lag(x.id)", "lag(x.id, -1)", "lead(x.id)", "sum(x.n)", "count(*)",
        "first_value(x.id)",
    ),
    "frame": ("", "", "", " ROWS 2 PRECEDING", " GROUPS BETWEEN 1 PRECEDING AND 1 FOLLOWING"),
    "sorted": ("x.at", "x.m DESC", "x.m NULLS LAST", "x.up, x.at"),
    "pair": ("x.up{way}, x.at{way}", "x.up{way}, x.m{way}", "x.n, x.id DESC", "x.m DESC, x.n", "x.at DESC, x.id"),
    "all": ("x.id, x.up, x.n, x.m, x.s, x.at, x.ok",),
}  # fmt: skip
_QUERIES = (
    "SELECT {all} FROM {source} x WHERE {x} ORDER BY {order}, {all} {limit}",
    "SELECT {all} FROM {source} x ORDER BY {order}, {all} {limit}",
    "SELECT {all} FROM {source} x WHERE {x} AND {x} ORDER BY {all}",
    "SELECT x.id, y.id FROM {source} y {join} {table} x ON {link} WHERE {y} ORDER BY {order}, 1, 2 {limit}",
    "SELECT x.id, y.id FROM {table} x {join} {source} y ON {link} WHERE {x} ORDER BY {order}, 1, 2 {limit}",
    "SELECT x.id, y.id, z.id FROM a x LEFT JOIN (c y JOIN b z ON z.id = y.m) ON {link} WHERE {x} ORDER BY 1, 2, 3",
    "SELECT x.id, count(y.id) FROM {table} x {join} c y ON {link} GROUP BY x.id ORDER BY {order}, 1 {limit}",
    "SELECT DISTINCT ON (x.up) x.id FROM c x WHERE {x} ORDER BY x.up{way}, x.at, x.id {limit}",
    "SELECT x.id FROM (SELECT * FROM {table} x ORDER BY {order}, x.id) x WHERE x.n + 1 > {int} {limit}",
    "SELECT x.id FROM {table} x WHERE {holds} ORDER BY {order}, x.id {limit}",
    "SELECT x.id, {holds} FROM {table} x WHERE {x} ORDER BY 1",
    "SELECT x.id, ({first} LIMIT 1) FROM {table} x ORDER BY 1",
    "SELECT x.id, l.id FROM {table} x {join} LATERAL ({first} {limit}) l ON true WHERE {x} ORDER BY 1, 2",
    "SELECT x.id, (SELECT max(y.at) FROM c y WHERE {tie}), (SELECT min(y.{number}) FROM b y WHERE {tie})"
    " FROM a x ORDER BY 1",
    "SELECT min(x.{number}), max(x.at) FROM {source} x WHERE {x}",
    "SELECT {all}, count(y.id) FROM {table} x {join} c y ON {link} GROUP BY {all} ORDER BY {order} {limit}",
    "SELECT x.s, y.m, max(x.n) FROM c y {join} {table} x ON {link} GROUP BY x.{column}, x.id, x.s, y.m HAVING {keys}",
    "SELECT DISTINCT {all}, y.ok FROM c y {join} {table} x ON {link} WHERE {y} ORDER BY {order}, 1, 8 {limit}",
    "SELECT x.id, y.id FROM {table} x {join} {table} y ON {within} WHERE {x} ORDER BY {order}, 1, 2",
    "SELECT x.id, (SELECT count(*) FROM c y WHERE {within}) FROM a x WHERE {x} ORDER BY 1",
    "SELECT x.id, {call} OVER (ORDER BY x.m DESC{frame}) FROM c x WHERE {x} ORDER BY x.m DESC, x.id {limit}",
    "SELECT x.id, {call} OVER (ORDER BY {sorted}{frame}) FROM {table} x ORDER BY {sorted}, x.id {limit}",
    "SELECT * FROM (SELECT x.id, {call} OVER (ORDER BY {sorted}) AS r FROM c x) x WHERE r <= {int} ORDER BY 1",
    "SELECT x.id FROM c x WHERE x.up IN (SELECT m FROM a WHERE id = {int}) AND {x} ORDER BY {order}, 1 {limit}",
    "SELECT x.id FROM {table} x WHERE {x} ORDER BY {pair}, x.id {limit}",
)
_PAGED = (
    "SELECT {all} FROM {source} x WHERE {x} ORDER BY {order}, {all} PAGE",
    "SELECT x.id, y.id FROM {source} y {join} {table} x ON {link} ORDER BY {order}, 1, 2 PAGE",
    "SELECT DISTINCT {all} FROM {table} x JOIN c y ON {link} ORDER BY {order}, 1 PAGE",
    "SELECT x.id, y.id FROM (SELECT * FROM {table} x ORDER BY {order}, id PAGE) x {join} c y ON {link} ORDER BY 1, 2",
    "SELECT * FROM (SELECT x.id + 1 FROM {table} x WHERE {x} PAGE) x PAGE",
    "SELECT id, row_number() OVER (ORDER BY at, id) FROM {table} ORDER BY 2 PAGE",
    "SELECT id FROM a WHERE id IN (SELECT id FROM b ORDER BY id PAGE) OR -id IN (SELECT id FROM b ORDER BY id PAGE)",
    "SELECT x.id, l.id FROM a x, LATERAL ({first} PAGE) l ORDER BY 1, 2",
)
"""These run several times, each with other numbers in place of PAGE."""
_PAGES = ("LIMIT {} OFFSET {}", "LIMIT {} OFFSET {}", "LIMIT {}::int OFFSET {}::int", "LIMIT {}", "OFFSET {}")
_OF_TIES = (
    "SELECT x.id, (SELECT y.id FROM c y WHERE {tie} LIMIT 1) FROM a x ORDER BY 1",
    "SELECT x.id, (SELECT y.id FROM c y WHERE {tie} ORDER BY y.{column}{way} LIMIT 1) FROM a x ORDER BY 1",
)
"""SQL leaves these results open, but they must not depend on an index."""
_FIRST = (
    "SELECT id FROM c WHERE at > (SELECT at FROM a WHERE id = 3) ORDER BY at NULLS FIRST, id LIMIT 2",
    "SELECT id FROM v WHERE m = 1 ORDER BY id",
    "SELECT y.id FROM c y JOIN a x ON x.id = y.up ORDER BY x.id DESC, y.id LIMIT 2",
    "SELECT id, up IN (SELECT up FROM c), EXISTS (SELECT 1 FROM c WHERE c.n + 0 = a.n AND c.m > a.m) FROM a ORDER BY 1",
    "SELECT id, EXISTS (SELECT 1 FROM c WHERE c.up = a.id) FROM a ORDER BY id",
    "SELECT x.id, y.id FROM a x LEFT JOIN c y ON y.at BETWEEN x.at AND x.at + interval '1 day' ORDER BY 1, 2",
    "SELECT id, rank() OVER (ORDER BY at) FROM c ORDER BY at, id LIMIT 3",
    "SELECT id FROM c WHERE m = (SELECT n FROM a WHERE id = 3) ORDER BY at, id LIMIT 1",
    "SELECT id FROM c ORDER BY n, id DESC LIMIT 2",
)
"""These make sure that each way to stop is taken."""
_WRITES = (
    "UPDATE {table} x SET n = {int}, at = at + interval '3 days', m = {int} WHERE id % 9 = {int}",
    "UPDATE {table} x SET up = {int}, s = {text} WHERE id = {int}",
    "UPDATE {table} x SET m = m + 1 WHERE id < 9 AND {holds}",
    "DELETE FROM {table} WHERE id = {int} + {int}",
)


def _filled(random: Random, template: str) -> str:
    def word(found: re.Match[str]) -> str:
        name = found[1]
        text = random.choice(_WORDS["test"]).replace("@", name) if name in "xy" else random.choice(_WORDS[name])
        return _filled(random, text)

    return re.sub(r"\{(\w+)\}", word, template)


def _pages(random: Random) -> list[str]:
    text = _filled(random, random.choice(_PAGED)).replace("PAGE", random.choice(_PAGES))
    return [re.sub(r"\{\}", lambda _: random.choice("0112359"), text) for _ in range(6)]


def _row(random: Random, number: int) -> str:
    up, m = (random.choice(("NULL", 1, 1, *range(14))) for _ in range(2))
    s, ok = random.choice(("NULL", *_WORDS["text"])), random.choice(("NULL", "true", "false"))
    return f"({number}, {up}, {random.randrange(8)}, {m}, {s}, '2024-01-{random.randint(1, 25):02} 12:00:00+00', {ok})"


def of_pages(random: Random, forms: tuple[bool, ...], *, is_postgres: bool = False, has_ties: bool = True) -> Case:
    setup = []
    for table, size in _TABLES.items():
        rows = ", ".join([_row(random, number) for number in range(size)])
        setup += [f"CREATE TABLE {table} ({_COLUMNS})", f"INSERT INTO {table} VALUES {rows}"]
    statements = [*_FIRST]
    for _ in range(5):
        some = [_filled(random, random.choice(_QUERIES + _OF_TIES * has_ties)) for _ in range(5)]
        # a kept plan gets other constants
        some += [re.sub(r"(?<=[=<>] )\d\b", lambda _: str(random.randrange(9)), some[-1]) for _ in range(3)]
        if random.random() < 0.4:
            some = ["BEGIN", _filled(random, random.choice(_WRITES)), *some, random.choice(("COMMIT", "ROLLBACK"))]
        statements += some
    statements += [*_pages(random), *_pages(random)]
    columns = [random.choice(("up", "up, at")), "m", "at", "n, id", *random.sample(_INDEXES, 5)]
    indexes = [f"CREATE INDEX ON {table} ({one})" for table in _TABLES for one in dict.fromkeys(columns)]
    return Case(tuple(map(Sent, [*setup, _VIEW])), tuple(map(Sent, statements)), tuple(indexes), is_postgres)
