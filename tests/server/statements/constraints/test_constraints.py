"""Constraints hold for every statement and protocol, and under races on every engine."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from typing import Any

import pytest
from kvql_server.sql.scans.row_keys import key_of
from kvql_shell.scripts.undo import undoing

import kvql

TABLES = (
    "CREATE TABLE teams (id serial PRIMARY KEY, name text UNIQUE, size integer CHECK (size > 0))",
    "CREATE TABLE players (id integer PRIMARY KEY, team integer REFERENCES teams)",
    "INSERT INTO teams (name) VALUES ('red'), ('blue')",
    "INSERT INTO players VALUES (1, 1)",
)
REFUSED = (
    ("teams", 'PUT 3 {"id": 3, "name": "red"}', "23505"),
    ("teams", 'PUT 3 {"id": 4}', "23514"),
    ("teams", 'UPSERT 2 {"id": 2, "size": 0}', "23514"),
    ("teams", "RENAME KEY 2 TO 9", "23514"),
    ("teams", "DELETE 1", "23503"),
    ("teams", "EXPIRE 2 5m", "0A000"),
    ("teams", "INSERT INTO teams (id) VALUES (7) TTL 5m", "0A000"),
    ("teams", "DRY RUN DELETE FROM teams", "23503"),
    ("teams", "UPDATE teams SET id = 1 WHERE id = 2", "23505"),
    ("teams", "WITH gone AS (DELETE FROM teams RETURNING id) SELECT * FROM gone", "23503"),
    ("teams", "UPDATE teams SET size = 0 WHERE id = 2", "23514"),
    ("players", "UPDATE players SET team = 9 WHERE id = 1", "23503"),
    ("players", 'UPDATE 1 {"id": 1, "team": 9}', "23503"),
    ("players", "INSERT INTO players SELECT n, n FROM generate_series(2, 40) AS n", "23503"),
)


def run(connection: Any, *statements: str) -> Any:
    """Return the rows of the last statement, or the code of its error."""
    for statement in statements[:-1]:
        connection.execute(statement)
    try:
        cursor = connection.execute(statements[-1])
    except kvql.Error as e:
        return e.sqlstate
    return cursor.fetchall() if cursor.description else None


def state(connection: Any) -> Any:
    return [connection.execute(f"SELECT key, value FROM {table}").fetchall() for table in ("teams", "players")]


@pytest.fixture
def db(tmp_path: Any) -> Iterator[Any]:
    with kvql.connect(tmp_path / "store", autocommit=True) as connection:
        assert run(connection, *TABLES) is None
        yield connection
        connection.rollback()


@pytest.mark.long
def test_each_statement_is_checked(db: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvql_server.transaction.write_set.SPILL_BYTES", 1)
    before = state(db)
    for table, statement, code in REFUSED:
        for _ in range(5):  # a repeated statement is prepared
            assert run(db, f"USE {table}", statement) == code, statement
            assert run(db, "BEGIN", "SAVEPOINT s", statement) == code, statement
            assert run(db, "ROLLBACK TO s", "COMMIT") is None
    assert run(db, "DELETE FROM teams BATCHES") == "23503"
    assert run(db, "UPDATE players SET id = id + 1 BATCHES") == "0A000"
    assert state(db) == before


def test_each_write_of_a_run_fails_alone(db: Any) -> None:
    db.execute("USE players")
    with pytest.raises(kvql.IntegrityError) as raised:
        db.executemany("PUT ? ?", [(str(n), {"id": n, "team": 9 if n == 5 else 1}) for n in range(2, 40)])
    assert (raised.value.statement, run(db, "SELECT count(*) FROM players")) == (3, [(38,)])
    assert '"players_team_fkey"' in raised.value.message
    assert raised.value.hint == 'key (team)=(9) is not present in table "teams"'


def test_executemany_names_the_row_that_fails(db: Any) -> None:
    db.execute("BEGIN")
    assert db.executemany("INSERT INTO players VALUES (?, ?)", [(n, 1) for n in range(2, 100)]).rowcount == 98
    with pytest.raises(kvql.IntegrityError) as raised:
        db.executemany("INSERT INTO players VALUES (?, ?)", [(n, 9 if n == 150 else 1) for n in range(100, 200)])
    assert raised.value.statement == 50


_TREE = "CREATE TABLE t (id int PRIMARY KEY, up int REFERENCES t {}, n int)"
_CHILDREN = "CREATE TABLE t (id int PRIMARY KEY, up int REFERENCES teams, n int {})"
_PARENTS = (
    "CREATE TABLE t (id int PRIMARY KEY, up int, n int UNIQUE); INSERT INTO t VALUES (1, 1, 1);"
    "CREATE TABLE c (t int REFERENCES t ON DELETE CASCADE); INSERT INTO c VALUES (1)"
)


@pytest.mark.parametrize(
    ("tables", "resolution", "rows", "failing"),
    [
        (_TREE.format(""), "", [(1, 2, 0), (2, None, 0)], 40),
        (_TREE.format(""), "OR IGNORE", [(1, 2, 0), (2, 1, 0)], 40),
        (_TREE.format(""), "", [(1, 1, 0), (2, 1, 0)], None),
        (_TREE.format(""), "OR REPLACE", [(1, 100, 0), (100, None, 7)], None),
        (_TREE.format("DEFERRABLE"), "", [(1, 2, 0), (2, None, 0)], 40),
        (_TREE.format("DEFERRABLE INITIALLY DEFERRED"), "", [(1, 2, 0), (2, None, 0)], None),
        (_TREE.format("(n)").replace("n int", "n int UNIQUE"), "", [(1, 8, 7), (2, None, 8)], 40),
        (_CHILDREN.format(""), "OR REPLACE", [(1, 9, 0), (1, 1, 0)], 40),
        (_CHILDREN.format("UNIQUE"), "OR REPLACE", [(1, 9, 0), (2, 1, 0)], 40),
        (_PARENTS, "OR REPLACE", [(2, 0, 1), (1, 0, 5)], None),
    ],
)
def test_executemany_checks_foreign_keys_row_by_row(db, tables, resolution, rows, failing):
    db.executescript(tables)
    statement = f"INSERT {resolution} INTO t VALUES (?, ?, ?)"
    rows = [*[(n, None, n) for n in range(100, 140)], *rows]
    db.execute("BEGIN")
    if failing is not None:
        with pytest.raises(kvql.IntegrityError) as raised:
            db.executemany(statement, rows)
        assert (raised.value.sqlstate, raised.value.statement) == ("23503", failing)
        return
    probes = ["SELECT * FROM t ORDER BY id", *["SELECT * FROM c"] * (tables == _PARENTS)]
    for row in rows:
        db.execute(statement, row)
    expected = [run(db, probe) for probe in probes]
    run(db, "ROLLBACK", "BEGIN")
    db.executemany(statement, rows)
    db.execute("COMMIT")
    assert [run(db, probe) for probe in probes] == expected


def test_many_rows_are_stored_like_single_ones(db: Any) -> None:
    rows = [(n, f'é"{n}\n', Decimal(n) / 3, n / 7, n % 2, None if n % 3 else {"a": [n]}, b"\0") for n in range(40)]
    for table in "ab":
        db.execute(
            f'CREATE TABLE {table} (i int PRIMARY KEY, "t%s" text, d numeric(9,2), f float, b bool, j json, y bytea)'
        )
    for row in rows:
        db.execute("INSERT INTO a VALUES (?, ?, ?, ?, ?, ?, ?)", row)
    with db.transaction():
        db.executemany("INSERT INTO b VALUES (?, ?, ?, ?, ?, ?, ?)", rows)
    a, b = (db.execute(f"SELECT key, value::text FROM {table}").fetchall() for table in "ab")
    assert a == b


def test_restore_is_checked_and_never_cascades(db: Any) -> None:
    db.execute("CREATE TABLE fans (team integer REFERENCES teams ON DELETE CASCADE)")
    [(revision,)] = run(db, "SELECT key.revision FROM players")
    assert run(db, "INSERT INTO teams (id) VALUES (3)", "INSERT INTO fans VALUES (3)") is None
    assert run(db, f"RESTORE FROM teams AS OF REVISION {revision}") == "23503"
    run(db, "DELETE FROM players", "DELETE FROM teams")
    assert run(db, f"RESTORE FROM players AS OF REVISION {revision}") == "23503"


def test_the_shell_undoes_a_cascade(db: Any) -> None:
    db.execute("CREATE TABLE fans (team integer REFERENCES teams ON DELETE CASCADE ON UPDATE CASCADE)")
    run(db, "INSERT INTO fans VALUES (2)", "USE teams")
    before = state(db)
    for text in ("DELETE 2", "UPDATE teams SET id = 7 WHERE id = 2"):
        statement = db._client.parse_one(text)
        undo = undoing(db._client, statement, db._client.run(statement))
        assert undo is not None and run(db, "SELECT team FROM fans") != [(2,)]
        db.executescript(undo)
        assert (state(db), run(db, "SELECT team FROM fans")) == (before, [(2,)])


def test_an_import_is_checked(db: Any, tmp_path: Any) -> None:
    (tmp_path / "players.csv").write_text("id,team\n2,1\n3,9\n")
    with kvql.connect(tmp_path / "store", autocommit=True, files=tmp_path) as other:
        notices = other.execute(f"IMPORT FROM '{tmp_path}/players.csv' INTO players WITH (ignore_errors)").notices
    assert "players_team_fkey" in str(notices)
    assert run(db, "SELECT id FROM players") == [(1,), (2,)]


def test_different_primary_keys_give_different_keys() -> None:
    texts = ["", "%", "%25", ":", "a:b", "a", " a", "a ", "a b", "\n", "é", "\u200b", "x" * 600, "x" * 601]
    assert len({key_of((a, b)) for a in texts for b in texts}) == len(texts) ** 2
    assert {key_of((one,)) for one in (10, Decimal("10.00"), Decimal("1E+1"), 10.0)} == {"000000000010"}


def test_look_ups_follow_own_writes_and_savepoints(db: Any) -> None:
    asked = "SELECT count(*) FROM players WHERE team = 2"
    assert run(db, "BEGIN", "INSERT INTO players SELECT n, 2 FROM generate_series(2, 601) AS n", asked) == [(600,)]
    assert run(db, "SAVEPOINT s", "UPDATE players SET team = 1", "DELETE FROM teams WHERE id = 2", asked) == [(0,)]
    assert run(db, "ROLLBACK TO s", asked) == [(600,)]
    assert run(db, "DELETE FROM teams WHERE id = 2") == "23503"


def test_a_transaction_obeys_the_constraints_that_it_sees(db: Any) -> None:
    twice, add = "INSERT INTO teams (name) VALUES ('red')", "ALTER TABLE teams ADD UNIQUE (name)"
    assert run(db, "BEGIN", "ALTER TABLE teams DROP CONSTRAINT teams_name_key", twice, "COMMIT") is None
    assert run(db, "BEGIN", "SAVEPOINT s", add) == "23505"
    assert run(db, "ROLLBACK TO s", "INSERT INTO players VALUES (2, 1)", "COMMIT") is None
    assert run(db, "BEGIN", "DELETE FROM teams WHERE id > 2", add, "SAVEPOINT s", twice) == "23505"
    assert run(db, "ROLLBACK TO s", "COMMIT", twice) == "23505"


def test_statements_by_primary_key_are_prepared(db: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    for n in range(3, 30):
        if n == 20:
            for name in ("write.inserts.insert.insert", "write.updates.update_delete.change", "read.select.select"):
                monkeypatch.setattr(f"kvql_server.statements.{name}", lambda *_: pytest.fail("planned again"))
        assert db.execute("INSERT INTO teams (name) VALUES (?) RETURNING id", [str(n)]).fetchall() == [(n,)]
        db.execute("INSERT INTO players VALUES (?, 1)", [n])
        db.execute("UPDATE players SET team = ? WHERE id = ?", [n, n])
        assert db.execute("SELECT team FROM players WHERE id = ?", [n]).fetchall() == [(n,)]


def race(a: Any, b: Any) -> None:
    child, parent = "INSERT INTO players VALUES (2, 2)", "DELETE FROM teams WHERE id = 2"
    green = "INSERT INTO teams (name) VALUES ('green')"
    for late, early in ((parent, child), (child, parent), (green, green)):
        assert run(a, "DELETE FROM players WHERE id = 2", "BEGIN", late) is None
        assert run(b, early) is None
        assert run(a, "COMMIT") in ("40001", "23505")
    assert run(b, "SELECT id FROM players WHERE team NOT IN (SELECT id FROM teams)") == []

    def count(connection: Any) -> list[Any]:
        numbers = []
        for _ in range(15):
            upsert = (
                "INSERT INTO teams (name, size) VALUES ('n', 1) ON CONFLICT (name) DO UPDATE SET size = teams.size + 1"
            )
            numbers += run(connection, upsert, "BEGIN", "SELECT nextval('teams_id_seq')")
            numbers += run(connection, "INSERT INTO teams DEFAULT VALUES RETURNING id")
            connection.execute("COMMIT")
        return numbers

    with ThreadPoolExecutor() as pool:
        assert len(set().union(*pool.map(count, (a, b)))) == 60
    assert run(a, "SELECT size FROM teams WHERE name = 'n'") == [(30,)]
    assert run(a, "BEGIN", "ALTER TABLE teams DROP CONSTRAINT teams_name_key", green, "COMMIT") is None


@pytest.mark.long
def test_one_of_two_racing_connections_loses(db: Any, tmp_path: Any) -> None:
    with kvql.connect(tmp_path / "store", autocommit=True) as other:
        race(db, other)


@pytest.mark.guarantee("constraints")
@pytest.mark.long
@pytest.mark.parametrize("engine", ["hashtable", "etcd", "mongodb"])
def test_constraints_hold_on_servers(server_of: Any, engine: str) -> None:
    with server_of(engine).connect() as a, server_of(engine).connect() as b:
        assert run(a, *TABLES) is None
        for table, statement, code in REFUSED * 4:
            assert run(b, f"USE {table}", statement) == code, statement
        test_each_write_of_a_run_fails_alone(a)
        a.execute("DELETE FROM players WHERE id > 1")
        test_executemany_names_the_row_that_fails(a)
        a.execute("ROLLBACK")
        race(a, b)
