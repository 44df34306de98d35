"""Backup, verify and repair of a store whose rows were written before and between changes of their columns."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest

import kvql
from tests.server.tools.test_store_tools import run, touched
from tests.stores.make import HERE, content

SAVED = """
    CREATE TABLE t (id int PRIMARY KEY, name text UNIQUE, city text);
    INSERT INTO t VALUES (1, 'ann', 'Oslo'), (2, 'bob', 'Rome');
    ALTER TABLE t ADD points int NOT NULL DEFAULT 5; CREATE INDEX ON t (points);
    UPDATE t SET points = 6 WHERE id = 2;
    VACUUM
"""
LATER = """
    ALTER TABLE t DROP city; ALTER TABLE t RENAME name TO city; ALTER TABLE t ADD name text DEFAULT 'new';
    INSERT INTO t VALUES (3, 'cid', 5, 'own');
"""
ANSWERS = {
    "SELECT id, city, points, name FROM t": [(1, "ann", 5, "new"), (2, "bob", 6, "new"), (3, "cid", 5, "own")],
    "SELECT id FROM t WHERE points = 5 ORDER BY id": [(1,), (3,)],
    "SELECT id FROM t WHERE city = 'bob'": [(2,)],
    "SELECT city FROM HISTORY OF t WHERE id = 2": [("bob",), ("bob",)],
}


@pytest.fixture(params=["", "VACUUM"])
def changed(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    with kvql.connect(tmp_path / "store", autocommit=True) as connection:
        connection.executescript(SAVED)
        connection.executescript(LATER + request.param)
    return tmp_path / "store"


def succeed(*arguments: Any) -> None:
    done = run(*arguments)
    assert done.exit_code == 0, done.output


def check_reads(folder: Path) -> None:
    succeed("verify", folder)
    with kvql.connect(folder, read_only=True) as connection:
        assert {query: connection.execute(query).fetchall() for query in ANSWERS} == ANSWERS


def check_unique(folder: Path) -> None:
    with kvql.connect(folder, autocommit=True) as connection, pytest.raises(kvql.IntegrityError):
        connection.execute("INSERT INTO t (id, city) VALUES (4, 'ann')")


def test_a_backup_has_the_columns_and_reading_does_not_change_it(changed: Path, tmp_path: Path) -> None:
    succeed("backup", changed, backup := tmp_path / "backup")
    before = touched(backup)
    check_reads(backup)
    assert touched(backup) == before
    check_unique(backup)


def test_a_repair_keeps_the_columns(changed: Path) -> None:
    (changed / "MANIFEST").unlink()
    succeed("verify", changed, "--repair", "--yes")
    check_reads(changed)
    check_unique(changed)


@pytest.mark.parametrize("name", ["format-6", "format-10"])
def test_reading_does_not_convert_an_older_backup(name: str, tmp_path: Path) -> None:
    backup = shutil.copytree(HERE / name / "backup", tmp_path / "backup")
    before = touched(backup)
    succeed("verify", backup)
    succeed("status", backup)
    succeed("backup", backup, tmp_path / "copy")
    with kvql.connect(backup, read_only=True) as old, kvql.connect(tmp_path / "copy") as copy:
        assert content(old) == content(copy)
    assert touched(backup) == before
