"""``kvql-server backup --as-of``, and reading a backup without changing it."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import kvql
from tests.hash_tables import back_up
from tests.server.timed import TimedStore
from tests.server.tools.test_store_tools import run, touched
from tests.servers import Server

SHOP = """
    CREATE TABLE people (id serial PRIMARY KEY, name text UNIQUE, city text);
    CREATE TABLE cards (id serial PRIMARY KEY, person int REFERENCES people);
    CREATE VIEW names AS SELECT name FROM people;
    INSERT INTO people (name, city) VALUES ('ann', 'Oslo'), ('bob', 'Rome');
    ALTER TABLE people ADD COLUMN points int DEFAULT 5;
    CREATE NAMESPACE gone; INSERT INTO gone VALUES ('k', 1); DROP NAMESPACE gone;
    CREATE NAMESPACE quiet WITH (history = '0s'); INSERT INTO quiet VALUES ('k', 1);
    INSERT INTO cards (person) VALUES (2);
"""
ACCIDENTS = """
    UPDATE people SET points = 0; ALTER TABLE people DROP COLUMN city; DROP VIEW names;
    TRUNCATE people RESTART IDENTITY CASCADE; INSERT INTO people (name) VALUES ('eve');
    DROP TABLE cards; ALTER TABLE people RENAME TO folk; CREATE TABLE later (n int); RESTORE NAMESPACE gone;
"""


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[kvql.Connection]:
    with kvql.connect(str(tmp_path / "shop"), autocommit=True) as connection:
        connection.executescript(SHOP)
        yield connection


def rows(connection: kvql.Connection, text: str) -> list[tuple[Any, ...]]:
    return [tuple(row) for row in connection.execute(text)]


def revision_of(shop: kvql.Connection) -> int:
    return rows(shop, "SELECT key.revision FROM cards")[0][0]


def content(connection: kvql.Connection) -> dict[str, Any]:
    asked = ["SHOW NAMESPACES", "SELECT * FROM names"]
    for name in ("people", "cards", "quiet"):
        asked += [f"SELECT *, key.revision, key.updated_at FROM {name}", f"SHOW CREATE TABLE {name}"]
    return {text: rows(connection, text) for text in asked}


@pytest.mark.parametrize(("by", "upkeep"), [("revision", "VACUUM"), ("time", "VACUUM"), ("time", "")])
def test_the_copy_is_the_store_as_it_was(by: str, upkeep: str, shop: kvql.Connection, tmp_path: Path) -> None:
    before, revision = content(shop), revision_of(shop)
    point = revision if by == "revision" else rows(shop, "SELECT now()")[0][0].isoformat()
    shop.executescript(ACCIDENTS + upkeep)
    done = run("backup", tmp_path / "shop", tmp_path / "copy", "--as-of", point)
    assert f"verified (revision {revision}," in done.output, done
    assert sorted(path.name for path in tmp_path.iterdir()) == ["copy", "shop"]
    with kvql.connect(str(tmp_path / "copy"), autocommit=True) as copy:
        assert content(copy) == before
        assert rows(copy, "INSERT INTO people (name) VALUES ('cid') RETURNING id")[0][0] > 2
        for wrong in ("INSERT INTO people (name) VALUES ('ann')", "DELETE FROM people"):
            with pytest.raises(kvql.IntegrityError):
                copy.execute(wrong)
        copy.executescript("CREATE NAMESPACE gone; RESTORE NAMESPACE gone AS back")
        assert (rows(copy, "SELECT * FROM gone"), rows(copy, "SELECT * FROM back")) == ([], [("k", 1)])


def test_a_history_that_is_too_short_is_named(shop: kvql.Connection, tmp_path: Path) -> None:
    shop.execute("UPDATE quiet SET value = 2")
    command = "backup", tmp_path / "shop", tmp_path / "copy", "--as-of", revision_of(shop)
    done = run(*command)
    assert done.exit_code == 1 and "the history of quiet does not go back that far" in done.output
    assert [path.name for path in tmp_path.iterdir()] == ["shop"]
    assert "left empty because their history is too short: quiet" in run(*command, "--partial").output
    with kvql.connect(str(tmp_path / "copy")) as copy:
        assert rows(copy, "SELECT * FROM quiet") == [] and len(rows(copy, "SELECT * FROM people")) == 2


def test_a_value_that_purge_history_has_erased_is_not_taken_for_a_missing_key(tmp_path: Path) -> None:
    with kvql.connect(tmp_path / "vault", autocommit=True) as vault:
        vault.execute("PUT db leaked")
        command = "backup", tmp_path / "vault", tmp_path / "copy", "--as-of", vault.last_revision
        vault.executescript("UPDATE db fresh; PURGE HISTORY FROM main WHERE key = 'db'")
    done = run(*command)
    assert done.exit_code == 1 and "PURGE HISTORY has erased" in done.output


def test_a_purged_table_does_not_come_back(shop: kvql.Connection, tmp_path: Path) -> None:
    revision = revision_of(shop)
    shop.execute("DROP NAMESPACE cards PURGE")
    assert run("backup", tmp_path / "shop", tmp_path / "copy", "--as-of", revision).exit_code == 0
    with kvql.connect(str(tmp_path / "copy"), autocommit=True) as copy:
        assert copy.execute("DELETE FROM people").rowcount == 2
        copy.execute("CREATE TABLE cards (id serial)")


@pytest.mark.parametrize(
    ("point", "code", "message"),
    [
        ("soon", 2, "'soon' is neither a revision nor a time"),
        ("9999", 1, "is in the future"),
        ("2999-01-01", 1, "is in the future"),
        ("3 days ago", 1, "its history begins at 20"),
    ],
)
def test_a_wrong_point_is_refused(point: str, code: int, message: str, shop: kvql.Connection, tmp_path: Path) -> None:
    done = run("backup", tmp_path / "shop", tmp_path / "copy", "--as-of", point)
    assert done.exit_code == code and message in done.output


@pytest.mark.guarantee("backups")
def test_an_old_backup_is_read_with_its_history_and_does_not_change(tmp_path: Path) -> None:
    store = TimedStore("hashtable", tmp_path)  # its clock is months behind
    store("PUT k 1")
    first = store.revision
    store("UPDATE k 2")
    store.engine.checkpoint()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: store.clock.now() * 1000)
        back_up(tmp_path / "store", backup := tmp_path / "backup")
    store.close()
    before, asked = touched(backup), f"SELECT value FROM main AS OF REVISION {first}"
    with kvql.connect(str(backup), read_only=True) as connection:
        assert rows(connection, asked) == [(1,)]
    for command in (("verify", backup), ("status", backup), ("backup", backup, tmp_path / "copy", "--as-of", first)):
        assert run(*command).exit_code == 0
    assert touched(backup) == before
    with kvql.connect(str(backup), autocommit=True) as restored:
        assert rows(restored, asked) == [(1,)]
        assert touched(backup) == before
        restored.execute("PUT other 1")  # the first write turns the backup into an ordinary store
    with kvql.connect(str(backup), autocommit=True) as restored:
        with pytest.raises(kvql.Error, match="is no longer in the history"):
            restored.execute(asked)
        assert restored.get("other") == 1


@pytest.mark.long
def test_a_server_starts_on_the_earlier_state_of_a_running_one(tmp_path: Path) -> None:
    server = Server(tmp_path).start()
    try:
        with server.connect() as shop:
            shop.executescript(f"CREATE USER early PASSWORD 'a long password'; CREATE TEMP TABLE t (n int); {SHOP}")
            people, revision = rows(shop, "SELECT * FROM people"), revision_of(shop)
            shop.executescript(f"CREATE USER late PASSWORD 'a long password'; INSERT INTO t VALUES (1); {ACCIDENTS}")
            done = run("backup", server.data, tmp_path / "copy", "--as-of", revision)
            assert done.exit_code == 0, done.output
        server.stop()
        server.data.rename(tmp_path / "lost")
        (tmp_path / "copy").rename(server.data)
        with server.start().connect() as copy:
            assert rows(copy, "SELECT * FROM people") == people
            assert {row[0] for row in rows(copy, "SHOW USERS")} & {"early", "late"} == {"early"}
    finally:
        server.stop()
