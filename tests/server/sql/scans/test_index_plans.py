"""Each plan that reads only a part of a table answers as a scan does, also when it is prepared."""

import random
import re
from contextlib import nullcontext
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from kvql_server.sql.scans import indexed
from kvql_server.statements.prepared import plan_cache, policy

import kvql
from kvql.values import Json
from tests.repetitions import enough

TABLES = """
CREATE TABLE t (id INTEGER PRIMARY KEY, a INTEGER, b TEXT, d DECIMAL, at TIMESTAMP);
CREATE TABLE u (id INTEGER PRIMARY KEY, a INTEGER);
CREATE NAMESPACE docs;
CREATE VIEW v AS SELECT id AS n, a, b AS name FROM t WHERE a <> 3;
CREATE VIEW g AS SELECT a, count(*) AS n, max(id) AS last FROM u GROUP BY a;
CREATE VIEW w AS SELECT name, n FROM v ORDER BY a;
"""
INDEXES = (
    "t (a, b)",
    "t (b)",
    "t (d)",
    "t (at)",
    "t (lower(b))",
    "t (left(b, 1), a)",
    "u (a)",
    "docs (x)",
    "docs (y)",
    "docs (y.z)",
    "docs (x, y)",
)
TEXTS = ["a", "A", "ab", "b", "B", "c", "5", "", "[1]", "x" * 300 + "a", "x" * 300 + "b"]
MIXED = [1, Decimal("1.0"), 9, Decimal("9.00"), 5, None, "5", "a", True, [1], {"z": 1}]
DAYS = [datetime(2020, 1, day, tzinfo=UTC) for day in range(1, 9)]
LISTS = [[3], [1, 9], [5, 5, 2, 0], [*range(4, 9)], [*range(7, 30)], [8, 9, 1]]
ODD_LISTS = [[], None, [1, None], ["5", "a"], ["a"], [5, "a"], [1.0], [[1]], [True], "{1,5}", ["1", "true"], [9, 1]]
VALUES = {
    "#": range(12),
    "$": TEXTS,
    "@": DAYS,
    "&": MIXED,
    "^": range(1, 5),
    "!": range(90),
    "§": [None, None, 1, 5, 8],
    "~": LISTS,
    "`": ODD_LISTS,
}
"""The sign of each kind of parameter, with its values."""
SHORT = (
    "SELECT id FROM t WHERE a = # + 1",
    "SELECT id FROM t WHERE b = lower($) AND a BETWEEN # - 5 AND 9",
    "SELECT id FROM t WHERE at > @ - INTERVAL '1 day'",
    "SELECT id FROM t WHERE d = # * 1.0",
    "SELECT id FROM t WHERE b LIKE 'a' || $ || '%'",
    "SELECT key FROM docs WHERE x = upper($)",
    "SELECT key FROM docs WHERE x >= abs(#)",
    "SELECT id FROM t WHERE a = # OR # = a OR a IN (#, # + 1)",
    "SELECT id FROM t WHERE a IS NULL",
    "SELECT id FROM t WHERE a = # AND b IS NULL",
    "SELECT id FROM t WHERE lower(b) = $",
    "SELECT id FROM t WHERE left(b, 1) = $ AND a > #",
    "SELECT * FROM v WHERE n = !",
    "SELECT * FROM w WHERE name = $",
    "SELECT key FROM (SELECT * FROM docs) s WHERE x > #",
    "SELECT k FROM (SELECT key AS k FROM docs WHERE key > '3') s WHERE k <= !::text",
    "WITH s AS (SELECT * FROM t WHERE a = #) SELECT id FROM s WHERE b > $",
    "SELECT id FROM t WHERE a >= # ORDER BY a LIMIT ^",
    "SELECT id FROM t ORDER BY a DESC, b LIMIT ^ OFFSET #",
    "SELECT id FROM t WHERE a = # ORDER BY b DESC, d DESC LIMIT ^",
    "SELECT id FROM t WHERE id % 9 = # ORDER BY b, id + 1 DESC LIMIT ^",
    "SELECT key FROM docs ORDER BY x DESC, y LIMIT ^ OFFSET !",
    "SELECT t.id, u.id FROM t LEFT JOIN u ON u.a = t.a WHERE t.at > @ ORDER BY t.at DESC LIMIT ^ OFFSET !",
    "SELECT t.id, u.a FROM t JOIN u ON u.id = t.a WHERE t.id > ! ORDER BY t.id LIMIT ^",
    "SELECT min(a), max(a), min(d), max(d), max(at), max(b) FROM t",
    "SELECT min(b), max(b) FROM t WHERE a = #",
    "SELECT max(d) + 1 FROM t WHERE d < #",
    "SELECT min(x), max(x) FROM docs",
    "SELECT min(key), max(key) FROM docs WHERE key < !::text",
    "SELECT b FROM t WHERE a = # EXCEPT ALL SELECT b FROM t WHERE a = #",
    "SELECT d FROM t WHERE a = # INTERSECT SELECT a FROM u WHERE a = #",
    "SELECT avg(id) FROM t WHERE a = #",
    "SELECT id FROM t WHERE a = # OR d = # OR id = !",
    "SELECT id FROM t WHERE (a, b) IN ((#, $), (#, $)) ORDER BY key DESC",
    "SELECT id FROM t WHERE (b = $ OR at > @) AND id % 2 = 0 ORDER BY d LIMIT ^",
    "SELECT count(*), max(d) FROM t WHERE a IS NULL OR lower(b) = $",
    "SELECT key FROM docs WHERE key = !::text OR x = # OR y > #",
    "SELECT n FROM v WHERE a = # OR name = $",
    "SELECT t.id, u.id FROM t JOIN u ON u.a = t.a WHERE t.id = ! OR t.id = ! + 1 AND t.b = $ ORDER BY 1, 2",
    "UPDATE t SET d = # WHERE id = ! OR b = $ AND a = # RETURNING id",
    "SELECT id FROM t WHERE a = ANY (~)",
    "SELECT id FROM t WHERE b = ANY (ARRAY[$, $])",
    "SELECT key FROM docs WHERE x = ANY (~)",
    "SELECT key FROM docs WHERE key = ANY (ARRAY[!::text, $])",
    "SELECT * FROM g WHERE a = #",
    "SELECT a, sum(id) FROM u GROUP BY a HAVING a > # AND count(*) > ^",
    "SELECT t.id, g.n FROM t LEFT JOIN g ON g.a = t.a WHERE t.id = !",
    "SELECT v.n FROM u JOIN v ON v.a = u.a WHERE u.id = # ORDER BY 1",
    "SELECT (SELECT name FROM w WHERE n = u.a) FROM u WHERE id = #",
    "WITH s AS (SELECT * FROM t) SELECT s.b FROM u LEFT JOIN s ON s.id = u.id WHERE u.a = #",
    "SELECT * FROM v WHERE n > ! ORDER BY n LIMIT ^",
    "SELECT * FROM v ORDER BY name DESC LIMIT ^ OFFSET #",
    "WITH s AS (SELECT * FROM t WHERE a = #) SELECT id FROM s WHERE d = (SELECT max(d) FROM s)",
    "WITH RECURSIVE c(n) AS (SELECT ! UNION SELECT a FROM c JOIN t ON id = n) SELECT n FROM c",
    "WITH RECURSIVE c(n, k) AS (SELECT #, 0 UNION ALL SELECT id, k+1 FROM c, u WHERE a = n AND k < 2) SELECT * FROM c",
    "SELECT id FROM t WHERE id IS NOT DISTINCT FROM !",
    "SELECT id FROM t WHERE $::text IS NOT DISTINCT FROM b",
    "SELECT id FROM t WHERE a IS NOT DISTINCT FROM NULL OR NOT (b <> $)",
    "SELECT key FROM docs WHERE key IS NOT DISTINCT FROM !::text",
    "SELECT id FROM t WHERE # IN (id, a)",
    "SELECT key FROM docs WHERE # IN (x, y)",
    "SELECT DISTINCT a FROM t WHERE a > # ORDER BY a LIMIT ^",
    "SELECT DISTINCT b, a FROM t ORDER BY b DESC, a LIMIT ^ OFFSET #",
    "SELECT u.id, t.id FROM u JOIN t ON t.a = u.a OR t.id = u.id WHERE u.id = # ORDER BY 2",
    "SELECT u.id, t.id FROM u LEFT JOIN t ON u.a IN (t.a, t.id) AND length(t.b) = ^ WHERE u.a = #",
    "SELECT (SELECT sum(n) FROM v WHERE n = u.a AND name < $ OR a = u.id) FROM u WHERE id = #",
    "SELECT id FROM t WHERE EXISTS (SELECT 1 FROM u WHERE u.a = t.a AND u.id = #)",
    "SELECT key FROM docs WHERE EXISTS (SELECT 1 FROM t WHERE t.b = docs.key AND t.id = ! LIMIT 1)",
    "UPDATE t SET d = # WHERE EXISTS (SELECT 1 FROM u WHERE t.id = u.a AND u.id = #) RETURNING id",
    "SELECT key FROM docs WHERE value ->> 'x' = #::text",
    "SELECT key FROM docs WHERE value -> 'y' ->> 'z' IN ('1', 'a') OR value ->> 'x' = 'true'",
)
"""Statements that read no table whole."""
OTHERS = (
    "SELECT key FROM docs WHERE value ->> 'x' = $ ORDER BY y LIMIT ^",
    "SELECT key FROM docs WHERE value ->> 'x' > $",
    "SELECT x, count(*) FROM docs GROUP BY x HAVING x ->> 'z' = ^::text",
    "SELECT id FROM t WHERE a IS NOT DISTINCT FROM § OR id IS NOT DISTINCT FROM §::integer",
    "SELECT id FROM t WHERE a IS NOT DISTINCT FROM § ORDER BY b LIMIT ^",
    "SELECT id FROM t WHERE a IS DISTINCT FROM #",
    "SELECT id FROM t WHERE # NOT IN (id, a)",
    "SELECT key FROM docs WHERE x IS NOT DISTINCT FROM &",
    "SELECT key FROM docs WHERE NOT (x <> &)",
    "SELECT key FROM docs WHERE & IN (x, y)",
    "SELECT DISTINCT d FROM t ORDER BY d DESC LIMIT ^",
    "SELECT DISTINCT a, b FROM t ORDER BY a LIMIT ^ OFFSET #",
    "SELECT u.id, t.id FROM u LEFT JOIN t ON t.a = u.a OR t.id = u.id WHERE u.id < !",
    "SELECT u.id, t.id FROM u LEFT JOIN t ON t.a = u.a OR t.d > u.id WHERE u.id = #",
    "SELECT id FROM t WHERE NOT EXISTS (SELECT 1 FROM u WHERE u.a = t.a AND u.id = #)",
    "SELECT id FROM t WHERE EXISTS (SELECT count(*) FROM u WHERE u.a = t.a AND u.id = #)",
    "SELECT id FROM t WHERE EXISTS (SELECT 1 FROM u z LEFT JOIN u ON u.a = t.a AND u.id = # WHERE z.id = 1)",
    "SELECT key FROM docs WHERE EXISTS (SELECT 1 FROM docs z WHERE z.y = docs.x AND z.key = !::text)",
    "SELECT key FROM docs WHERE x = & OR x = &",
    "SELECT key FROM docs WHERE x = coalesce(&, 1)",
    "SELECT key FROM docs WHERE x IS NULL",
    "SELECT key FROM docs WHERE x = & OR y = &",
    "SELECT key FROM docs WHERE x = ANY (`)",
    "SELECT key FROM docs WHERE x = ANY (ARRAY[&, &])",
    "SELECT id FROM t WHERE a <> ALL (~)",
    "SELECT id FROM t WHERE # < 3 OR a = #",
    "SELECT id FROM t WHERE a = # OR id % 7 = #",
    "SELECT x, count(*) FROM docs GROUP BY x HAVING x = &",
    "SELECT a, count(*) FROM u GROUP BY ROLLUP (a) HAVING a IS NULL",
    "SELECT * FROM g WHERE last = !",
    "SELECT g.n, t.id FROM t JOIN g ON g.last = t.id WHERE t.a = # ORDER BY 2",
    "SELECT u.id, s.id FROM u JOIN (SELECT * FROM t LIMIT 30) s ON s.a = u.a WHERE u.id = # ORDER BY 2",
    "SELECT s.id FROM (SELECT * FROM t ORDER BY key DESC) s ORDER BY a LIMIT ^",
    "SELECT s.id FROM (SELECT * FROM t LIMIT 30) s ORDER BY a LIMIT ^",
    "WITH s AS (SELECT * FROM t) SELECT (SELECT sum(id) FROM s WHERE s.a = u.a) FROM u WHERE id < #",
    "WITH RECURSIVE c(n) AS (SELECT # UNION ALL SELECT n + 1 FROM c) SELECT n FROM c LIMIT ^",
    "SELECT id FROM t WHERE left(b, ^) = $",
    "SELECT id FROM (SELECT * FROM t ORDER BY d LIMIT 20) s WHERE a = #",
    "SELECT id FROM (SELECT DISTINCT ON (b) * FROM t) s WHERE a = #",
    "SELECT n FROM (SELECT id, row_number() OVER () AS n FROM t) s WHERE id = !",
    "SELECT n FROM (SELECT u.id AS n, t.a FROM t FULL JOIN u ON u.id = t.d) s WHERE a IS NULL ORDER BY 1",
    "SELECT u.id, v.n FROM u LEFT JOIN v ON v.a = u.a AND v.name = $ WHERE u.id < 5",
    "WITH s AS (SELECT * FROM t) SELECT id FROM s WHERE a = # UNION ALL SELECT id FROM s WHERE b = $",
    "SELECT max(a) FILTER (WHERE id < #), min(a) FROM t",
    "SELECT max(a) FROM t WHERE id % 20 = #",
    "SELECT (SELECT max(b) FROM t WHERE t.a = u.a) FROM u WHERE id = #",
    "SELECT id FROM t ORDER BY a NULLS LAST, b LIMIT ^",
)


def answer(connection, text, given):
    """Return the result of a statement, or the code with which it is refused because of the documents' mixed types."""
    may_abort = connection.transaction_state != "none" and "docs" in text
    try:
        with connection.transaction() if may_abort else nullcontext():
            cursor = connection.execute(text, given)
            return cursor.columns, repr(cursor.fetchall()) if cursor.description else None
    except kvql.ProgrammingError as error:
        if not re.search(
            "numeric string|contains the value|which is not equal to|cannot order|cannot be matched", error.message
        ):
            raise
        return error.sqlstate


class Stores:
    """A store with indexes that prepares statements, one that does not prepare them, and one that only scans."""

    def __init__(self, connections, monkeypatch, seed):
        self.connections, self._patch, self.chance = connections, monkeypatch, random.Random(seed)
        for connection in connections:
            connection.executescript(TABLES)
        for connection in connections[:2]:
            connection.executescript(";".join([f"CREATE INDEX i{at} ON {one}" for at, one in enumerate(INDEXES)]))
        for number in range(90):
            self.write(number)

    def write(self, number):
        row = [self.chance.choice([*one, None]) for one in (range(12), TEXTS, MIXED[:5], DAYS)]
        document = {name: self.chance.choice(MIXED) for name in "xy"}
        for connection in self.connections:
            connection.execute("INSERT OR REPLACE INTO t VALUES (?, ?, ?, ?, ?)", [number, *row])
            connection.execute("INSERT OR REPLACE INTO u VALUES (?, ?)", [number // 2, row[0]])
            connection.execute("INSERT OR REPLACE INTO docs VALUES (?, ?)", [str(number), document])

    def bound(self, text):
        return re.sub("[#$@&^!§~`]", "?", text), [self.chance.choice(VALUES[sign]) for sign in text if sign in VALUES]

    def compare(self, text, given=()):
        answers = []
        for at, connection in enumerate(self.connections):
            with self._patch.context() as patch:
                patch.setattr(policy, "AFTER", 10**9 if at else 2)
                if at == 2:
                    patch.setattr("kvql_server.sql.planning.predicate_pushdown.start_of", lambda *_: None)
                    patch.setattr("kvql_server.sql.planning.access.choose_branches", lambda *_: None)
                    patch.setattr("kvql_server.sql.planning.access.choose_unchecked", lambda *_: None)
                    patch.setattr("kvql_server.sql.planning.extremes.ends", lambda *_: None)
                    patch.setattr("kvql_server.sql.planning.access.index_in_order", lambda *_: None)
                answers.append(answer(connection, text, given))
        assert answers[0] == answers[1] == answers[2], (text, given)


@pytest.fixture
def connections(monkeypatch):
    monkeypatch.setattr(policy, "SLOW_S", 60)
    made = [kvql.connect(":memory:", autocommit=True) for _ in range(3)]
    yield made
    for one in made:
        one.close()


@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(2, soak=4)))
@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
def test_the_answers_are_those_of_a_scan(connections, monkeypatch, seed):
    stores = Stores(connections, monkeypatch, seed)
    if seed % 2:  # the index is given up early
        monkeypatch.setattr(indexed, "SPARE_MAX", 4)
    first_write, begin, steps = enough((5, 6, 7), soak=(7, 9, 16))
    for text in (*SHORT, *OTHERS):
        for step in range(steps):
            if step == begin:
                stores.compare("BEGIN")
            if step >= first_write:
                stores.write(stores.chance.randrange(90))
            stores.compare(*stores.bound(text))
        stores.compare(stores.chance.choice(["COMMIT", "ROLLBACK"]))


@pytest.mark.long
def test_short_statements_read_no_table_whole(connections, monkeypatch):
    stores = Stores(connections[:1], monkeypatch, 0)
    for text in SHORT:
        plan = connections[0].execute(*stores.bound(f"EXPLAIN {text}")).fetchall()
        assert not any(step[1].startswith(("full", "columns")) for step in plan), text


@pytest.mark.long
def test_short_statements_with_changing_values_run_as_functions(connections, monkeypatch):
    stores, run, results = Stores(connections[:1], monkeypatch, 0), plan_cache.Statement.run, []
    monkeypatch.setattr(plan_cache.Statement, "run", lambda *given: results.append(run(*given)) or results[-1])
    for text in [one for one in SHORT if "docs" not in one]:  # their notices need the executor
        results.clear()
        for _ in range(40):
            connections[0].execute(*stores.bound(text)).fetchall()
        assert sum(one is not None for one in results) > 15, text


@pytest.mark.parametrize(
    ("text", "sign"),
    [
        ("SELECT id FROM t WHERE at > ?1 OR (at = ?2 AND id > ?3) ORDER BY at, id LIMIT 4", "@"),
        ("SELECT id FROM t WHERE (?2 = a AND id < ?3) OR ?1 > a ORDER BY a DESC, id DESC LIMIT 4", "#"),
        ("SELECT id FROM t WHERE b > ?1 OR b = ?2 AND a > 4 OR b = ?1 AND id > ?3 ORDER BY b, a, id LIMIT 4", "$"),
        ("SELECT key FROM docs WHERE x > ?1 OR (x = ?2 AND key > ?3::text) ORDER BY x, key LIMIT 4", "&"),
    ],
)
@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
def test_the_next_page_is_that_of_a_scan(connections, monkeypatch, text, sign):
    stores = Stores(connections, monkeypatch, 0)
    for step in range(30):
        first, other = stores.chance.choices(VALUES[sign], k=2)
        stores.compare(text, [first, other if step % 6 == 5 else first, stores.chance.randrange(90)])


@pytest.mark.long
@pytest.mark.parametrize("index", ["at", "at, id"])
def test_the_next_page_reads_few_pairs(connections, index):
    con = connections[0]
    con.executescript(f"{TABLES} CREATE INDEX ON t ({index})")
    con.execute("INSERT INTO t (id, at) SELECT n, TIMESTAMP '2020-01-01' + n / 3 * 3m FROM generate_series(1, 11000) n")
    text = "SELECT id FROM t WHERE at > ? OR (at = ? AND id > ?) ORDER BY at, id LIMIT 10"
    for last in ("2020-01-02 00:00", "2020-01-08 00:00", datetime(2020, 1, 5, tzinfo=UTC)):
        first = con.execute(f"EXPLAIN ANALYZE {text}", [last, last, 5]).fetchone()
        assert first[1].endswith("in order") and first[2] < 200, last


def test_an_index_finds_every_value_by_its_text(connections):
    con = connections[0]
    con.executescript("CREATE NAMESPACE docs; CREATE INDEX ON docs (x); CREATE INDEX ON docs (y)")
    scalars = ["5", "5.0", "-0.0", "1e3", "1e-9", "1.5e300", "9" * 29, "9" * 400, "0." + "3" * 27, "true", "null"]
    for key, value in enumerate([*scalars, *[f'"{one}"' for one in scalars], '""', '"[1]"', "[1]", '{"a":1}']):
        con.execute("INSERT INTO docs VALUES (?, ?)", [str(key), Json(f'{{"x":{value},"y":{key}}}')])
    for name in "xy":
        rows = con.execute("SELECT key, value ->> ? FROM docs", [name]).fetchall()
        for text in [text for _, text in rows if text is not None] * 2:
            found = con.execute("SELECT key FROM docs WHERE value ->> ? = ?", [name, text]).fetchall()
            assert found == [(key,) for key, own in rows if own == text], text


@pytest.mark.parametrize("first", ["x = ?", "value ->> 'x' = ?::text"])
def test_a_field_that_only_another_branch_of_or_needs_is_not_called_absent(connections, first):
    con = connections[0]
    con.executescript("CREATE NAMESPACE docs; CREATE INDEX ON docs (x); CREATE INDEX ON docs (y)")
    con.executemany("INSERT INTO docs VALUES (?, ?)", [("a", {"x": 1}), ("b", {"y": 1})])
    for _ in range(5):
        cursor = con.execute(f"SELECT key FROM docs WHERE {first} OR y = ?", [2, 1])
        assert (cursor.fetchall(), list(cursor.notices)) == ([("b",)], [])


def test_a_condition_outside_a_view_never_sees_a_row_that_it_hides(connections, monkeypatch):
    Stores(connections[:1], monkeypatch, 0)
    for number in range(90):
        connections[0].execute("SELECT n FROM v WHERE 1 / (a - 3) < 5 AND n = ?", [number]).fetchall()


def test_a_pair_that_the_transaction_has_moved_does_not_end_the_search_with_its_many_partners(connections):
    con = connections[0]
    con.executescript(f"{TABLES} CREATE INDEX ON t (d)")
    con.execute("INSERT INTO t (id, d, a) SELECT n, n, (n > 150)::integer FROM generate_series(1, 200) n")
    con.executescript("BEGIN; UPDATE t SET d = 999, a = 9 WHERE id = 1")
    assert con.execute("SELECT id FROM t, generate_series(1, a) ORDER BY d LIMIT 2").fetchall() == [(151,), (152,)]
    con.execute("ROLLBACK")


@pytest.mark.long
def test_an_index_that_finds_a_large_part_of_a_table_gives_way_to_a_scan(connections):
    con = connections[0]
    con.executescript(f"{TABLES} CREATE INDEX ON u (a)")
    con.execute("INSERT INTO u SELECT n, n FROM generate_series(1, 4000) n")
    plans = [con.execute("EXPLAIN SELECT sum(id) FROM u WHERE a < ? + 1", [most]).fetchall() for most in (900, 2000)]
    assert [plan[0][1].startswith("index") for plan in plans] == [True, False]
