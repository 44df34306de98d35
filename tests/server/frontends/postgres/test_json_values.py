"""A stored JSON null, and a JSON string that looks like JSON, keep their meaning on every way through a store."""

from pathlib import Path

import pytest
import redis

import kvql as library
from tests.server.frontends.postgres.port import connect
from tests.server.frontends.postgres.test_statements import firsts
from tests.servers import ADMIN, PASSWORD
from tests.shell.conftest import kvql

__all__ = ["kvql"]  # a fixture
TEXTS = ["null", '"[1]"', "[1]", '"null"', '"x"', '"5"', "5", "true", '""', '" {"', '{"a": null}', None]
TABLES = {
    "keyed": "CREATE TABLE docs (id integer PRIMARY KEY, j jsonb UNIQUE, note text)",
    "plain": "CREATE TABLE docs (id integer, j jsonb, note text)",
    "pair": "CREATE TABLE docs (id integer PRIMARY KEY, j jsonb, value jsonb)",
}


def fill(con, table="keyed"):
    con.execute(TABLES[table])
    con.cursor().executemany("INSERT INTO docs (id, j) VALUES (%s, %s)", list(enumerate(TEXTS)))


def stored(con, source="docs"):
    return firsts(con, f"SELECT j::text FROM {source} ORDER BY id")


def rows_of(own):
    return [row["j"] for (row,) in own.execute("SELECT key.value FROM docs ORDER BY id").fetchall()]


@pytest.fixture
def own(port, con, tmp_path):
    """Return a connection with KVQL's rules."""
    with port.connect(files=tmp_path) as connection:
        yield connection


def test_kvql_reads_it_as_null(con, own):
    fill(con)
    assert own.execute("SELECT j FROM docs WHERE id < 3 ORDER BY id").fetchall() == [(None,), ("[1]",), ([1],)]
    # only the result shows it as NULL
    for query in (
        "SELECT count(j) FROM docs",
        "SELECT id FROM docs WHERE j IS NULL",
        "SELECT id FROM docs ORDER BY j, id",
    ):
        assert own.execute(query).fetchall() == con.execute(query).fetchall()
    assert "index" in str(own.execute("EXPLAIN SELECT id FROM docs WHERE j IS NULL").fetchall())
    assert own.execute("SELECT jsonb_typeof(j) FROM docs WHERE id = 0").fetchall() == [("null",)]
    frozen = own.executescript("PRAGMA rules = kvql_0_10; UPDATE docs SET j['a'] = 1 WHERE id = 0 RETURNING j")
    assert frozen.fetchall() == [({"a": 1},)]


def test_only_the_frozen_rules_count_it_as_null_in_a_view_and_in_many_rows(con, own):
    con.execute("CREATE TABLE docs AS SELECT '[null, 1]'::jsonb -> g % 2 AS j FROM generate_series(1, 12000) g")
    con.execute("CREATE VIEW members AS SELECT j, jsonb_build_array(j) -> 0 AS item FROM docs")
    try:
        for _ in range(2):
            frozen = own.executescript("PRAGMA rules = kvql_0_10; SELECT count(j), count(item) FROM members")
            assert frozen.fetchall() == [(6000, 6000)]
            assert own.execute("SELECT count(j), count(item) FROM members").fetchall() == [(12000, 12000)]
            assert con.execute("SELECT count(j), count(item) FROM members").fetchall() == [(12000, 12000)]
    finally:
        con.execute("DROP VIEW members")


def test_a_partial_index_serves_only_its_own_dialect(con, own):
    fill(con, "plain")
    own.execute("CREATE INDEX ON docs (id) WHERE j IS NOT NULL")
    assert firsts(con, "SELECT id FROM docs WHERE j IS NOT NULL AND id = 0") == [0]


@pytest.mark.long
@pytest.mark.parametrize("table", ["keyed", "plain"])
@pytest.mark.parametrize(
    "change",
    [
        "UPDATE docs SET note = 'x'",
        "UPDATE docs SET key.ttl = 1h",
        "UPDATE docs SET id = id + 100",
        """UPDATE docs SET value = value || {"note": "x"}""",
        "ALTER TABLE docs ADD more integer DEFAULT 1",
        "ALTER TABLE docs ALTER note TYPE varchar(9)",
        "ALTER TABLE docs ALTER j TYPE json",
        "MERGE INTO docs USING (SELECT 1 AS n) s ON true WHEN MATCHED THEN UPDATE SET note = 'x'",
    ],
)
def test_a_change_by_kvql_keeps_them(con, own, table, change):
    fill(con, table)
    own.execute(change)
    assert stored(con) == TEXTS


@pytest.mark.parametrize("table", ["keyed", "plain"])
def test_history_and_restore(con, own, table):
    fill(con, table)
    before = own.execute("UPDATE docs SET j = NULL").revision - 1
    assert stored(con, f"docs AS OF REVISION {before}") == TEXTS
    assert firsts(con, "SELECT j::text FROM HISTORY OF docs WHERE id = 0 ORDER BY key.revision") == ["null", None]
    own.execute(f"RESTORE FROM docs AS OF REVISION {before}")
    assert stored(con) == TEXTS


@pytest.mark.parametrize("table", ["keyed", "plain"])
def test_the_redis_port(port, con, table):
    fill(con, table)
    keys = firsts(con, "SELECT key FROM docs ORDER BY id")
    with redis.Redis("localhost", port.redis_port, username=ADMIN, password=PASSWORD) as client:
        client.execute_command("SELECT", "docs")
        assert client.hget(keys[0], "j") == b"null"
        for key in keys:
            client.hset(key, "note", "x")
            client.expire(key, 3600)
    assert stored(con) == TEXTS


@pytest.mark.long
@pytest.mark.parametrize("table", TABLES)
@pytest.mark.parametrize(
    "file", ["'d.kvql'", "'d.csv'", "'d.csv' WITH (delimiter = ';')", "'d.jsonl'", "'d.xlsx'", "'d.parquet'"]
)
def test_export_and_import(con, own, table, file):
    if (table, file) == ("pair", "'d.parquet'"):
        pytest.skip("a column of Parquet has one type, so EXPORT reports that it writes numbers as texts")
    fill(con, table)
    own.executescript(f"USE docs; EXPORT docs TO {file}; DELETE FROM docs; IMPORT FROM {file}")
    assert stored(con) == TEXTS


@pytest.mark.long
@pytest.mark.parametrize("file", ["'d.csv'", "'d.jsonl'", "'d.xlsx'", "'d.parquet'"])
@pytest.mark.parametrize(
    "query",
    ["SELECT * FROM docs", "SELECT DISTINCT id, b.j, a.span FROM docs a JOIN docs b USING (id) ORDER BY 1 DESC"],
)
def test_the_export_of_a_query_keeps_json_and_intervals(port, con, tmp_path, query, file):
    fill(con, "keyed")
    con.execute("ALTER TABLE docs ADD span interval")
    con.execute("UPDATE docs SET span = (ARRAY['36:00:00', '1 mon -1 days +02:00:00', '2 days'])[id % 4]::interval")
    spans = firsts(con, "SELECT span::text FROM docs ORDER BY id")
    with port.connect(files=tmp_path) as own:
        own.executescript(f"USE docs; EXPORT ({query}) TO {file}; DELETE FROM docs; IMPORT FROM {file}")
    assert stored(con) == TEXTS
    assert "36:00:00" in spans and firsts(con, "SELECT span::text FROM docs ORDER BY id") == spans


@pytest.mark.long
@pytest.mark.parametrize("table", ["keyed", "plain"])
def test_a_copy_and_a_new_table_from_a_script(con, own, kvql, table, tmp_path: Path):
    fill(con, table)
    own.execute("EXPORT docs TO 'd.kvql'")
    source, target = str(tmp_path / "a"), str(tmp_path / "b")
    with library.connect(source, autocommit=True, files=tmp_path) as folder:
        folder.execute("IMPORT FROM 'd.kvql' INTO docs")
    assert kvql("copy", "--all", "--create", source, target).returncode == 0
    with library.connect(target) as folder:
        assert rows_of(folder) == rows_of(own)


def test_the_value_of_a_pair_is_never_json_null(port):
    with connect(port) as con, con.transaction(force_rollback=True):
        con.execute("CREATE NAMESPACE bare")
        con.execute("INSERT INTO bare (key, value) SELECT 'k' || g, 'null'::jsonb FROM generate_series(1, 100) g")
        assert firsts(con, "SELECT DISTINCT key.type FROM bare") == ["NULL"]


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("jsonb_set(value, '{a}', '2')", {"a": 2, "b": 1}),
        ("jsonb_insert(value, '{c}', '2')", {"a": 1, "b": 1, "c": 2}),
        ("value - 'a'", {"b": 1}),
        ("value #- '{a}'", {"b": 1}),
        ("""'{"a": 1}'::jsonb <@ value""", True),
        ("""value <@ '{"a": 1, "b": 1, "c": 1}'::jsonb""", True),
    ],
)
def test_a_member_that_contains_json_is_read_as_json(con, own, expression, expected):
    own.executescript("""DROP NAMESPACE IF EXISTS q; CREATE NAMESPACE q; USE q; PUSH jobs '{"a":1,"b":1}'""")
    query = f"SELECT to_jsonb({expression}) FROM MEMBERS OF q"
    assert firsts(own, query) == [expected]
    assert firsts(con, query) == [expected]
