"""Stored rows that break a constraint under a corrected meaning stay writable in their other columns."""

from __future__ import annotations

import shutil

import pytest
from kvql_server.sql.expressions import index_terms, partial_indexes
from kvql_server.sql.expressions.library import functions
from kvql_server.statements.constraints import row_lookup, single_row_checks
from kvql_server.tools.verify import check_rows

import kvql
from tests.server.tools.test_store_tools import run
from tests.servers import Server

OLD = """
    CREATE TABLE owner (id int PRIMARY KEY);
    CREATE TABLE t (
        id int PRIMARY KEY, name text, q int CONSTRAINT positive CHECK (q > 0), n int,
        owner int REFERENCES owner ON UPDATE CASCADE ON DELETE SET NULL
    );
    CREATE UNIQUE INDEX by_name ON t (lower(name));
    INSERT INTO owner VALUES (1);
    INSERT INTO t VALUES (1, 'ann', 0, 0, 1), (2, 'Ann', 0, 0, 1), (3, 'ANN', 1, 0, 1);
    INSERT INTO t SELECT g, 'n' || g, 1, 0, 1 FROM generate_series(4, 40) g;
"""


def forget_definitions():
    index_terms.definition.cache_clear()
    row_lookup._table.cache_clear()


def write_earlier(target, script):
    """Write a store as a release in which each CHECK holds, and an indexed expression gives the name as it is."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(index_terms, "RELEASE", "0.0.0")
        patch.setattr(index_terms, "computed", lambda *_: lambda value: value.load()["name"])
        patch.setattr(single_row_checks, "check", lambda *_: None)
        forget_definitions()
        with kvql.connect(target, autocommit=True) as con:
            con.executescript(script)
    forget_definitions()


@pytest.fixture(scope="module")
def earlier(tmp_path_factory):
    folder = tmp_path_factory.mktemp("earlier") / "store"
    write_earlier(folder, OLD + "VACUUM")
    return folder


@pytest.fixture
def folder(earlier, tmp_path):
    return shutil.copytree(earlier, tmp_path / "store")


@pytest.fixture(params=["ordinary", "bulk"])
def con(request, folder, monkeypatch):
    if request.param == "bulk":
        monkeypatch.setattr("kvql_server.transaction.write_set.SPILL_BYTES", 1)
        monkeypatch.setattr("kvql_server.transaction.bulk_writes.SMALL_WRITES", 0)
    with kvql.connect(folder, autocommit=True) as made:
        yield made


WRITES = [
    "UPDATE t SET n = n + 1",
    "UPDATE t SET n = n + 1 WHERE id = 2",
    "UPDATE t SET n = n + 1 BATCHES OF 2",
    "UPDATE t SET n = n + 1, name = name, q = q",
    "BEGIN; UPDATE t SET n = n + 1 WHERE id = 1; UPDATE t SET n = n + 1; COMMIT",
    "INSERT INTO t VALUES (2, 'x', 1, 0, 1) ON CONFLICT (id) DO UPDATE SET n = t.n + 1",
    "MERGE INTO t USING owner o ON o.id = t.owner WHEN MATCHED THEN UPDATE SET n = n + 1",
    "WITH w AS (UPDATE t SET n = n + 1 RETURNING id) SELECT count(*) FROM w",
]


def check_writes(con, writes):
    for count, write in enumerate(writes, 1):
        con.executescript(write)
        assert con.execute("SELECT n FROM t WHERE id = 2").fetchall() == [(count,)], write


def check_refusals(con):
    for write, code in {
        "INSERT INTO t VALUES (50, 'aNN', 1, 0, 1)": "23505",
        "UPDATE t SET name = 'aNN' WHERE id = 4": "23505",
        "UPDATE t SET name = CASE id WHEN 4 THEN 'aNN' ELSE name END, n = 7": "23505",
        "INSERT INTO t VALUES (50, 'new', 0, 0, 1)": "23514",
        "UPDATE t SET q = -1 WHERE id = 1": "23514",
        "UPDATE t SET q = 0": "23514",
    }.items():
        with pytest.raises(kvql.Error) as raised:
            con.execute(write)
        assert raised.value.sqlstate == code, write


@pytest.mark.guarantee("constraints")
def test_other_columns_can_be_written(con):
    check_writes(con, WRITES)


def test_no_row_can_begin_to_break_a_constraint(con):
    check_refusals(con)


def test_repeated_writes_and_whole_values(con):
    con.executemany("UPDATE t SET n = ? WHERE id = ?", [(n, 1 + n % 3) for n in range(30)])
    [(key, value)] = con.execute("SELECT key, value FROM t WHERE id = 2").fetchall()
    assert value["n"] == 28
    con.execute("USE t")
    con.executemany("UPSERT ? ?", [(key, value | {"n": n}) for n in range(20)])
    assert con.execute("SELECT n FROM t WHERE id = 2").fetchall() == [(19,)]


def test_cascades_and_undo(con):
    con.execute("UPDATE owner SET id = 2")
    [(revision,)] = con.execute("SELECT max(key.revision) FROM t").fetchall()
    con.execute("UPDATE t SET n = 5")
    con.execute(f"RESTORE REVISION {revision}")
    assert con.execute("SELECT DISTINCT owner, n FROM t").fetchall() == [(1, 5)]
    con.execute(f"RESTORE FROM t AS OF REVISION {revision - 1}")
    con.execute("DELETE FROM owner")
    assert con.execute("SELECT DISTINCT owner, n FROM t").fetchall() == [(None, 0)]


def test_a_stored_index_is_made_again(con):
    assert con.execute("SELECT id FROM t WHERE lower(name) = 'ann' ORDER BY id").fetchall() == [(1,), (2,), (3,)]


@pytest.mark.parametrize("index", ["((name || upper('x')))", "(n) WHERE name <> upper('x')"])
def test_an_index_that_cannot_be_compiled_leaves_the_store_usable(tmp_path, monkeypatch, index):
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executescript("CREATE TABLE t (id int PRIMARY KEY, name text, n int); INSERT INTO t VALUES (1, 'a', 1)")
        con.execute(f"CREATE UNIQUE INDEX odd ON t {index}")
    find = functions.find
    monkeypatch.setattr(functions, "find", lambda name: None if name == "upper" else find(name))
    monkeypatch.setattr(index_terms, "RELEASE", "99.0.0")
    forget_definitions()
    partial_indexes.column_of.cache_clear()
    try:
        assert 'CONSTRAINT t: unique index "odd" is not being enforced' in run("verify", tmp_path / "store").output
        with kvql.connect(tmp_path / "store", autocommit=True) as con:
            con.executescript("UPDATE t SET n = 2; INSERT INTO t VALUES (2, 'b', 3)")
            assert con.execute("SELECT id FROM t WHERE n > 1 AND name <> 'X'").fetchall() == [(1,), (2,)]
            assert con.execute("SELECT attnum FROM pg_attribute WHERE attrelid = 'odd'::regclass").fetchall() == [(1,)]
            con.execute("DROP INDEX odd")
    finally:
        forget_definitions()
        partial_indexes.column_of.cache_clear()


@pytest.mark.parametrize(
    ("script", "code"),
    [
        ("ALTER TABLE t ADD CHECK (q > 0) NOT VALID; UPDATE t SET n = 1", "23514"),
        ("CREATE UNIQUE INDEX ON t (upper(name))", "23505"),
        ("BEGIN; UPDATE t SET n = id; CREATE UNIQUE INDEX ON t (n); UPDATE t SET n = 0; COMMIT", "23505"),
    ],
)
def test_a_new_constraint_has_no_exceptions(con, script, code):
    with pytest.raises(kvql.Error) as raised:
        con.executescript(script)
    assert raised.value.sqlstate == code
    con.rollback()


@pytest.mark.guarantee("constraints")
@pytest.mark.parametrize("terms", [7, check_rows.TERMS_MAX])
def test_verify_names_the_rows(folder, monkeypatch, terms):
    monkeypatch.setattr(check_rows, "TERMS_MAX", terms)
    done = run("verify", folder)
    assert done.exit_code == 0
    assert done.output.splitlines()[-6:-1] == [
        'CONSTRAINT t, key 000000000001: row violates check constraint "positive"',
        'CONSTRAINT t, key 000000000002: row violates check constraint "positive"',
        'CONSTRAINT t, key 000000000002: row duplicates key 000000000001 in unique index "by_name"',
        'CONSTRAINT t, key 000000000003: row duplicates key 000000000001 in unique index "by_name"',
        "found 4 constraint violations; correct or delete these rows",
    ]
    assert done.output.splitlines()[-1].startswith("no other problems found")
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("UPDATE t SET q = 1, name = name || id")
    assert "CONSTRAINT" not in run("verify", folder).output


def test_verify_names_a_row_without_its_parent(folder, monkeypatch):
    async def nothing(*_):
        return []

    monkeypatch.setattr(row_lookup.Table, "lacking", nothing)
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("UPDATE t SET owner = 9 WHERE id = 7")
    found = [line for line in run("verify", folder).output.splitlines() if "foreign" in line]
    assert found == ['CONSTRAINT t, key 000000000007: row violates foreign key constraint "t_owner_fkey"']


def test_a_backup_has_the_rows_and_warns(folder, tmp_path):
    done = run("backup", folder, tmp_path / "backup")
    assert done.exit_code == 0
    assert "4 constraint violations" in done.output
    with kvql.connect(tmp_path / "backup", autocommit=True) as con:
        check_writes(con, WRITES[:1])


@pytest.mark.long
def test_in_mongodb(mongodb, folder, tmp_path):
    url = mongodb.url("corrected")
    done = run("copy", "--from", folder, "--to", url)
    assert done.exit_code == 0, done.output
    (tmp_path / "server").mkdir()
    server = Server(tmp_path / "server", arguments=("--engine", url)).start()
    try:
        with server.connect() as con:
            check_writes(con, WRITES)
            check_refusals(con)
    finally:
        server.stop()
