"""``kvql check`` reports the statements that can never run, and accepts those that run in some store."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from kvql_shell.script_check import schema
from kvql_shell.script_check.schema import Schema
from kvql_shell.script_check.script import Checker

from kvql.client import connect
from kvql.parser import parse
from kvql.scripts.reading import Text, open_file

TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL CHECK (n > 0));"


def _codes(text: str, known: Schema | None = None) -> list[str]:
    with closing(Checker(known)) as checker:
        return [one.error.sqlstate for one in checker.mistakes(Text(iter([text])))]


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("SELECT upper(1, 2, 3)", "42883"),
        ("INSERT INTO t (a, b) VALUES (1)", "42601"),
        ("INSERT INTO t (a, b) VALUES (:a)", "42601"),
        ("INSERT INTO t (a, b) SELECT 1", "42601"),
        ("INSERT INTO t (a, b) VALUES (1) ON CONFLICT DO NOTHING", "42601"),
        ("INSERT INTO t VALUES (1, 2), (3)", "42601"),
        ("INSERT INTO t (a, a) VALUES (1, 2)", "42701"),
        ("INSERT INTO t (a) VALUES (sum(1))", "42803"),
        ("UPDATE order_items SET a = 1, a = 2", "42601"),
        ("CREATE TABLE t (a int, a text)", "42701"),
        ("CREATE TABLE IF NOT EXISTS t (a int, a text)", "42701"),
        ("CREATE TABLE t (a int REFERENCES u, a text)", "42701"),
        ("SELECT a FROM t WHERE sum(b) > :least LIMIT :n", "42803"),
        ("SELECT * FROM 'a.csv' WHERE sum(b) > 1", "42803"),
        ("SELECT a FROM t JOIN u ON x = y WHERE sum(b) > 1", "42803"),
        ("SELECT a, count(*) FROM t", "42803"),
        ("SELECT a FROM t WHERE rank() OVER () = 1", "42P20"),
        ("SELECT a FROM t ORDER BY 2", "42P10"),
        ("SELECT a FROM t UNION SELECT 1, 2", "42601"),
        ("SELECT 1 FROM t AS x, u AS x", "42712"),
        ("LET n = (SELECT 1, 2)", "42601"),
        ("CREATE VIEW v AS SELECT a FROM t WHERE max(a) = a", "42803"),
        ("EXPORT t WHERE count(*) > 1 TO 'a.csv'", "42803"),
        ("PUT a 1 TTL 0s", "22023"),
        ("SHOW DIFF REVISION 8 WHERE usr = 'ann'", "42703"),
        ("SELECT paths FROM (SHOW DIFF TRANSACTION)", "42703"),
        ("SELECT path FROM (SHOW DIFF REVISION WHERE usr = 'ann')", "42703"),
        ("SOURCE 'missing.kvql'", "58P01"),
        ("PRAGMA rules = postgres; DELETE FROM t WHERE count(*) > 1", "42803"),
        (f"{TABLE} SELECT m FROM t", "42703"),
        (f"{TABLE} INSERT INTO t VALUES (1, 2, 3)", "42601"),
        (f"{TABLE} INSERT INTO t VALUES (1, 0)", "23514"),
        (f"{TABLE} {TABLE}", "42P06"),
        (f"{TABLE} ALTER TABLE t RENAME n TO m; SELECT m FROM t; SELECT n FROM t", "42703"),
        (f"{TABLE} ALTER TABLE t RENAME TO u; SELECT n FROM u; SELECT m FROM u", "42703"),
        (f"{TABLE} DROP TABLE t; SELECT n FROM t", "3F000"),
        (f"DROP TABLE IF EXISTS t; BEGIN; {TABLE} COMMIT; SELECT m FROM t", "42703"),
    ],
)
def test_what_can_never_run(text: str, code: str) -> None:
    assert _codes(text) == [code]


@pytest.mark.parametrize(
    "text",
    [
        "INSERT INTO t VALUES (1, 2, 3)",
        "SHOW DIFF VERBOSE TRANSACTION; SHOW DIFF REVISION 8 TO :last WHERE user = :who",
        "SELECT d.path, time FROM (SHOW DIFF REVISION 8) d, (SHOW HISTORY OF t WHERE id = 1), (SHOW DIFF TRANSACTION)",
        "EXPORT (SHOW DIFF FROM t AS OF REVISION 8 TO u) TO 'a.csv'; SHOW DIFF VERBOSE FROM t AS OF REVISION :r",
        "SELECT name, count(*) FROM t GROUP BY id",
        "PRAGMA rules = postgres; SELECT a FROM jsonb_populate_recordset(NULL::t, '[]')",
        "SELECT count(*) AS n FROM t WHERE n > 1; SELECT rank() OVER () AS r FROM t WHERE r = 1",
        "SELECT * FROM t UNION SELECT 1, 2, 3 ORDER BY 3",
        "SELECT DISTINCT u.a FROM t JOIN u ON x = y ORDER BY a",
        "PUT :k :v TTL :t; SELECT a[:i] FROM t AS OF REVISION :r LIMIT :n; SOURCE :file",
        f"{TABLE} INSERT INTO t VALUES (:id, :n)",
        f"{TABLE} CREATE TABLE u (id int REFERENCES t); INSERT INTO u VALUES (1)",
        f"BEGIN; {TABLE} ROLLBACK; {TABLE}",
        f"{TABLE} BEGIN; DROP TABLE t; ROLLBACK; SELECT n FROM t",
        "CREATE TABLE IF NOT EXISTS t (a int); SELECT b FROM t",
        "CREATE TABLE t AS SELECT * FROM 'a.csv'; SELECT b FROM t",
        "CREATE TABLE t (a int DEFAULT nextval('s')); DROP INDEX i; ALTER TABLE u DROP x",
        "SELECT 1 FROM t; WITH t AS (SELECT * FROM t) SELECT 1 FROM t AS x, t AS y WHERE x.key + 1 = 2",
        "EXPORT t TO 'made.kvql'; SOURCE 'made.kvql'",
        "GRANT READ ON NAMESPACE t TO bob; ALTER NAMESPACE t OWNER TO ann",
        f"{TABLE} ALTER NAMESPACE t OWNER TO ann",
    ],
)
def test_what_runs_in_some_store(text: str) -> None:
    assert _codes(text) == []


@pytest.fixture(scope="module")
def known() -> Iterator[Schema]:
    with connect(":memory:") as client:
        more = """CREATE TABLE a (id int REFERENCES t, s serial); CREATE VIEW b AS SELECT id FROM a; CREATE SEQUENCE s;
            CREATE INDEX i ON t (n); INSERT INTO docs VALUES ('k', {"x": 1});
            CREATE NAMESPACE dotted WITH (keys = 'text', values = 'word')"""
        for statement in parse(TABLE + more):
            client.run(statement)
        yield schema.read(client)


@pytest.mark.parametrize(
    ("text", "codes"),
    [
        ("SELECT b.id, t.n, docs.x, nextval('s') FROM b, t, docs; DROP INDEX i; SELECT * FROM pg_class", []),
        ("INSERT INTO fresh VALUES ('k', 1); SELECT * FROM fresh; USE other; PUT a 1; SELECT * FROM other", []),
        ("IMPORT FROM 'a.csv' INTO fresh; SELECT x FROM fresh; PUT a 1; SELECT x FROM main", []),
        ("ALTER TABLE t ADD m int; SELECT m FROM t", []),
        ("SELECT s FROM b", ["42703"]),
        ("SELECT 1 FROM docs, tt", ["3F000"]),
        ("INSERT INTO t (id, m) VALUES (1, 2)", ["42703"]),
        ("DROP SEQUENCE ss", ["42P01"]),
        ("DROP INDEX ii", ["42704"]),
        ("DROP TABLE t", ["2BP01"]),
        (TABLE, ["42P06"]),
    ],
)
def test_names_of_a_store(known: Schema, text: str, codes: list[str]) -> None:
    assert _codes(text, known) == codes


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("PUT app.title Shop", 1),
        ("USE docs; PUT a.b :v; UPSERT 'a b' (now()); GET a.b; DELETE a.b; PUSH a.b 1; RENAME KEY k TO a.b", 6),
        ("USE docs; COPY KEY k TO a.b; COPY KEY k TO a.b INTO dotted; RENAME PREFIX '' TO :new", 1),
        ("USE docs; DELETE ('user:' || :id); POP (:a::text || :b); PUT (lower(:k)) 1", 0),
        ("USE docs; COPY PREFIX a INTO fresh; SHOW PREFIXES FROM fresh; SELECT keys FROM (SHOW PREFIXES)", 0),
        ("USE docs; GET k; UPDATE k 1; PUT :k :v; POP q WAIT 1h; UPSERT a 1; UPSERT a 2; SELECT x", 0),
        ("INSERT INTO docs (key, value) VALUES ('a.b', 1); INSERT INTO docs VALUES (:k, 1)", 1),
        ("USE dotted; PUT a.b 1; PUT c 'two words'; USE fresh; PUT a.b 1", 2),
        ("ALTER NAMESPACE docs SET (keys = 'text'); USE docs; PUT a.b 1", 0),
        ("PUT a 1; ALTER NAMESPACE main SET (keys = 'text'); PUT a.b 1", 0),
        ("CREATE NAMESPACE IF NOT EXISTS main WITH (keys = 'text'); PUT a.b 1", 0),
        ("CREATE NAMESPACE fresh; USE fresh; PUT a.b 1", 1),
        ("IMPORT FROM 'a.csv'; PUT a.b 1; DROP NAMESPACE docs; IMPORT FROM 'a.csv' INTO docs; USE docs; GET a.b", 0),
        ("SOURCE :file; PUT a.b 1", 0),
        ("CREATE NAMESPACE fresh WITH (keys = :rule); USE fresh; PUT a.b 1", 0),
        ("ALTER NAMESPACE docs SET (keys = :rule); USE docs; PUT a.b 1", 0),
    ],
)
def test_keys_and_values_that_a_store_refuses(known: Schema, text: str, count: int) -> None:
    assert _codes(text, known) == ["22023"] * count
    assert _codes(text) == []


def test_the_expression_of_a_key_is_checked() -> None:
    assert _codes("GET (lowr(:k)); EXPIRE (usr || ':1') 1h") == ["42883", "42703"]


def test_a_server_may_allow_dots_in_new_namespaces(known: Schema) -> None:
    text = "PUT a.b 1; CREATE NAMESPACE fresh; USE fresh; PUT a.b 1; USE docs; PUT a.b 1"
    assert _codes(text, known._replace(has_word_keys=False)) == ["22023"]


def test_each_refused_put_of_a_series_is_found(known: Schema) -> None:
    text = "".join(f"PUT k{'.' if line in (3, 40) else ''}{line} v;\n" for line in range(1, 50))
    with closing(Checker(known)) as checker:
        assert [one.position.line for one in checker.mistakes(Text(iter([text])))] == [3, 40]


def test_source_is_followed(tmp_path: Path) -> None:
    (tmp_path / "tables.kvql").write_text(f"{TABLE}\nSOURCE 'main.kvql';")
    (tmp_path / "first.kvql").write_text(TABLE)
    (tmp_path / "main.kvql").write_text(
        "SOURCE 'first.kvql';\n\nSELECT m FROM t;\nDROP TABLE t;\nSOURCE 'tables.kvql';"
    )
    with closing(Checker()) as checker, open_file(str(tmp_path / "main.kvql")) as text:
        found = [(Path(m.text.name or "").name, m.position.line, m.error.sqlstate) for m in checker.mistakes(text)]
    assert found == [("main.kvql", 3, "42703"), ("tables.kvql", 2, "54001")]


@pytest.mark.parametrize(
    ("text", "remedy"),
    [
        ("PUT a.b 1", "CREATE NAMESPACE main WITH"),
        ("USE fresh; PUSH a.b 1", "CREATE NAMESPACE fresh WITH"),
        ("USE docs; PUT a.b 1", "ALTER NAMESPACE docs SET"),
        ("CREATE NAMESPACE fresh; USE fresh; PUT a.b 1", "ALTER NAMESPACE fresh SET"),
    ],
)
def test_the_hint_for_a_key_fits_the_real_store(known, text, remedy):
    with closing(Checker(known)) as checker:
        [mistake] = checker.mistakes(Text(iter([text])))
    assert f"{remedy} (keys = 'text')" in mistake.error.hint
