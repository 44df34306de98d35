"""Every expression has the same value in each clause of a write as in a query."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

import kvql

SETUP = """
CREATE TABLE t (id int PRIMARY KEY, uid int, tags text[], result text, doc jsonb);
CREATE TABLE u (id int PRIMARY KEY, name text);
CREATE TABLE other (id int PRIMARY KEY, result text);
INSERT INTO u VALUES (1, 'ann'), (2, 'bob');
INSERT INTO t VALUES (1, 2, '{b,a,b}', NULL, '{}'), (2, 1, '{c}', NULL, '{}');
"""
EXPRESSIONS = [
    "@.uid * 10",
    "to_jsonb(@) -> 'tags'",
    "(SELECT max(name) FROM u)",
    "(SELECT name FROM u WHERE u.id = @.uid)",
    "(SELECT count(*) FROM t x)",
    "(SELECT sum(x.uid) FROM t x WHERE x.id <= @.id AND x.result IS NULL)",
    "(SELECT coalesce(x.result, 'as before') FROM t x WHERE x.id = @.uid)",
    "(SELECT to_jsonb(@) ->> 'uid')",
    "(SELECT (SELECT u.name || @.id) FROM u ORDER BY u.id = @.id LIMIT 1)",
    "(WITH w AS (SELECT @.uid AS n UNION SELECT 1) SELECT sum(n) FROM w)",
    "EXISTS (SELECT 1 FROM u WHERE u.id > @.uid)",
    "@.uid IN (SELECT u.id FROM u WHERE name = 'bob')",
    "@.uid >= ALL (SELECT u.id FROM u WHERE u.id >= @.id)",
    "ARRAY(SELECT DISTINCT x FROM unnest(@.tags) x ORDER BY 1)",
    "CASE WHEN @.id = 1 THEN 0 ELSE (SELECT 6 / (@.id - 1)) END",
    "format_type(22 + @.id, NULL) || 'u'::regclass::text",
]
"""``@`` stands for a row of ``t``."""

UPSERT = "INSERT INTO t SELECT * FROM t ON CONFLICT (id) DO UPDATE SET"
MERGE = "MERGE INTO t USING u s ON s.id = t.id WHEN MATCHED"
RESULTS = "; SELECT result FROM t ORDER BY id"
CLAUSES = [
    ("t", "UPDATE t SET result = {value}" + RESULTS),
    ("t", "UPDATE t SET doc[{value}] = 1; SELECT jsonb_object_keys(doc) FROM t ORDER BY id"),
    ("t", "UPDATE t SET result = {right} WHERE {value} = {right}" + RESULTS),
    ("s", "UPDATE t SET result = {value} FROM t s WHERE s.id = t.id" + RESULTS),
    ("t", "UPDATE t SET result = 'x' RETURNING {value}"),
    ("new", "UPDATE t SET result = 'x' RETURNING {value}"),
    ("old", "UPDATE t SET uid = 0, tags = NULL RETURNING {value}"),
    ("t", "DELETE FROM t RETURNING {value}"),
    ("s", "DELETE FROM t USING t s WHERE s.id = t.id RETURNING {value}"),
    ("t", "INSERT OR REPLACE INTO t SELECT id, uid, tags, 'x' FROM t RETURNING {value}"),
    ("t", UPSERT + " result = {value}" + RESULTS),
    ("excluded", UPSERT + " result = {value}" + RESULTS),
    ("excluded", UPSERT + " result = {right} WHERE {value} = {right}" + RESULTS),
    ("old", UPSERT + " uid = 0, result = 'x' RETURNING {value}"),
    ("t", MERGE + " THEN UPDATE SET result = {value}" + RESULTS),
    ("t", MERGE + " AND {value} <> {right} THEN DELETE WHEN MATCHED THEN UPDATE SET result = {right}" + RESULTS),
    (
        "t",
        "MERGE INTO other USING t ON other.id = t.id WHEN NOT MATCHED THEN INSERT VALUES (t.id, {value})"
        "; SELECT result FROM other ORDER BY id",
    ),
    ("t", "WITH c AS (UPDATE t SET result = 'x' RETURNING {value} AS v) SELECT v FROM c"),
]
"""The name of the row, and statements that end with the value for each row."""


@pytest.fixture
def con() -> Iterator[kvql.Connection]:
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript(SETUP)
        yield connection


def tried(con: kvql.Connection, script: str) -> list[Any]:
    """Return the rows of the last statement, and undo all."""
    *first, last = script.split("; ")
    for statement in ("BEGIN", *first):
        con.execute(statement)
    rows = con.execute(last).fetchall()
    con.execute("ROLLBACK")
    return rows


@pytest.mark.guarantee("exact-writes")
@pytest.mark.long
@pytest.mark.parametrize("expression", EXPRESSIONS)
def test_each_expression_in_each_clause(con: kvql.Connection, expression: str) -> None:
    value = f"({expression})::text"
    expected = tried(con, f"SELECT {value.replace('@', 't')} FROM t ORDER BY id")
    (first,), (second,) = expected
    right = f"CASE t.id WHEN 1 THEN '{first}' ELSE '{second}' END"
    for row, clause in CLAUSES:
        script = clause.format(value=value.replace("@", row), right=right)
        assert tried(con, script) == expected, script


@pytest.mark.long
def test_fields_keep_their_names_beside_the_written_row(con: kvql.Connection) -> None:
    con.execute("""INSERT INTO docs VALUES ('a', {"n": 1, "docs": {"n": 7}, "new": {"id": 6}}), ('b', {})""")
    con.execute('CREATE TABLE conf (n int, "Conf" jsonb)')
    con.execute("USE docs")
    upsert = "INSERT INTO docs AS d VALUES ('a', {}) ON CONFLICT (key) DO UPDATE SET"
    merge = "MERGE INTO docs d USING u ON d.n = u.id WHEN MATCHED THEN UPDATE SET"
    for script, expected in (
        (upsert + " docs.n = docs.n + 1 RETURNING d.docs.n", 8),
        (upsert + ' n = (SELECT sum(n) FROM unnest([{"n": 40}, {"n": 2}])) RETURNING n', 42),
        (upsert + " n = (SELECT count(*)) RETURNING n", 2),
        (upsert + " n = (SELECT d.n + 4) RETURNING n", 5),
        (merge + " docs.n = 3; SELECT value.docs.n FROM docs WHERE key = 'a'", 3),
        ("""INSERT INTO tags VALUES ('a', {"tags": [1]}) RETURNING to_jsonb(tags)""", [1]),
        ("UPDATE docs SET n = 1 WHERE key = 'b' RETURNING to_jsonb(docs.*)", {"key": "b", "n": 1}),
        ("""INSERT INTO conf VALUES (1, '{"n": 2}') RETURNING Conf.n""", 2),
        ("UPDATE u SET name = '' WHERE id = 1 RETURNING (SELECT new.id FROM docs WHERE key = 'a')", 6),
        ("UPDATE u SET name = '' WHERE id = 1 RETURNING (SELECT old.id FROM docs WHERE key = 'a')", 1),
    ):
        for _ in range(5):  # the later ones are prepared
            assert tried(con, script) == [(expected,)], script


def test_merge_inserts_an_aggregate_of_the_unmatched_rows(con: kvql.Connection) -> None:
    merge = "MERGE INTO t USING u ON {} WHEN NOT MATCHED THEN INSERT VALUES (sum(u.id), count(*))"
    script = merge + "; SELECT id, uid FROM t WHERE id > 2"
    assert tried(con, script.format("FALSE")) == [(3, 2)]
    assert tried(con, script.format("t.id = u.id")) == []


def test_each_version_of_a_row_has_its_own_key(con: kvql.Connection) -> None:
    con.execute("CREATE TABLE p (name text PRIMARY KEY, mail text UNIQUE, note text)")
    con.execute("INSERT INTO p VALUES ('a', 'm')")
    upsert = "INSERT INTO p VALUES ('c', 'm') ON CONFLICT (mail) DO UPDATE SET note = excluded.key RETURNING key, note"
    for _ in range(5):  # the later ones are prepared
        assert tried(con, "UPDATE p SET name = 'b' RETURNING old.key, key, (SELECT new.key)") == [("a", "b", "b")]
        assert tried(con, upsert) == [("a", "c")]


@pytest.mark.guarantee("exact-writes")
def test_a_subquery_sees_earlier_statements_but_not_its_own(con: kvql.Connection) -> None:
    con.execute("CREATE INDEX ON u (name)")
    con.execute("INSERT INTO u SELECT n, 'n' || n FROM generate_series(10, 400) n")
    earlier = "INSERT INTO u VALUES (3, 'cy'); UPDATE u SET name = 'di' WHERE id = 2"
    names = "CASE id WHEN 1 THEN 'cy' WHEN 2 THEN 'ann' WHEN 3 THEN 'di' ELSE 'bob' END"
    update = f"UPDATE u SET name = {names} WHERE id <= 10 RETURNING (SELECT x.id FROM u x WHERE x.name = u.name)"
    assert tried(con, f"{earlier}; {update}") == [(3,), (1,), (2,), (None,)]


def test_an_error_in_a_subquery_has_its_position(con: kvql.Connection) -> None:
    for text in (
        "INSERT INTO t VALUES (2 + 1, (SELECT 1)) RETURNING id, (SELECT 1 / (t.id - 3))",
        "UPDATE t SET doc[(SELECT 'a' || 'b')] = 1, id = 3 WHERE id = 1 RETURNING (SELECT 1 / (t.id - 3))",
    ):
        with pytest.raises(kvql.DataError) as caught:
            con.execute(text)
        assert caught.value.span is not None
        assert text[caught.value.span.start :].startswith("1 / (t.id - 3")
    assert con.execute("SELECT id FROM t").fetchall() == [(1,), (2,)]


def test_a_subquery_in_returning_uses_the_index_of_the_written_table(con: kvql.Connection) -> None:
    """A scan of the table would conflict with the other writer."""
    con.execute("INSERT INTO t SELECT n, n FROM generate_series(10, 400) n")
    con.execute("BEGIN")
    found = con.execute("INSERT INTO t VALUES (3, 20) RETURNING (SELECT x.uid FROM t x WHERE x.id = t.uid)").fetchall()
    with kvql.Connection(con._client.sibling(), autocommit=True) as other:
        other.execute("DELETE FROM t WHERE id = 300")
    con.execute("COMMIT")
    assert found == [(20,)]


@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
@pytest.mark.parametrize(
    ("statement", "notice"),
    [
        ("MERGE INTO main USING (SELECT 1) one ON true WHEN MATCHED AND n > 1 THEN DELETE", "1 row skipped: n is TEXT"),
        ("UPDATE main SET n = 1 RETURNING old.nope, new.nope", "no row has a field nope"),
    ],
)
def test_a_notice_names_its_field_once(statement, notice):
    with kvql.connect(":memory:") as con:
        con.execute("""INSERT INTO main VALUES ('a', {"n": "x"}), ('b', {"n": 5})""")
        assert [one.message for one in con.execute(statement).notices] == [notice]


@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
def test_a_deep_typo_is_found_below_a_field_that_resembles_metadata():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute('PUT a {"site": {"geo": {"height": 5}}}')
        for statement in ("SELECT site.geo.hieght", "DELETE FROM main WHERE site.geo.hieght IS NULL"):
            with pytest.raises(kvql.Error, match=r"did you mean site\.geo\.height"):
                con.execute(statement)
