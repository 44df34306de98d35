"""Looking at an older store or a backup changes nothing. Its first commit upgrades it, and says so."""

import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager

import pytest
from kvql_server.engines import formats
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable.maintenance import scheduling_inputs

import kvql
from tests.server.sql.history.test_retention import period_s
from tests.servers import BIN
from tests.shell.conftest import environ
from tests.shell.conftest import kvql as shell
from tests.stores.make import HERE

__all__ = ["environ", "shell"]  # fixtures

OLD = 16
UPGRADED = f"from format {OLD} to {formats.FOLDER}"
PROGRAM = """
import sys, kvql
from kvql_server.engines import formats
formats.FOLDER = int(sys.argv[2])
with kvql.connect(sys.argv[1], autocommit=True) as con:
    print("open", flush=True)
    for line in sys.stdin:
        cursor = con.execute(line)
        print(cursor.fetchall() if cursor.description else "done", flush=True)
"""


@pytest.fixture(params=["store", "backup"])
def folder(request, tmp_path):
    return shutil.copytree(HERE / f"format-{OLD}" / request.param, tmp_path / "old")


def format_of(folder):
    return manifest.read(OsReader(), str(folder)).format


def files_of(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


@contextmanager
def other_process(folder, folder_format=formats.FOLDER):
    """Open the folder in a process whose release has this format, and yield a function that runs a statement there."""
    command = [sys.executable, "-c", PROGRAM, folder, str(folder_format)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def run(statement):
            print(statement, file=process.stdin, flush=True)
            return process.stdout.readline().strip()

        assert process.stdout.readline() == "open\n"
        yield run
    assert process.returncode == 0


@pytest.mark.guarantee("upgrades")
@pytest.mark.parametrize("sync", ["always", "interval", "checkpoint"])
def test_only_a_commit_changes_the_folder(folder, sync, caplog):
    before = files_of(folder)
    with kvql.connect(folder, sync=sync) as con:
        assert con.execute("SELECT count(*) FROM people").fetchall() == [(2,)]
        con.execute("DRY RUN DELETE FROM people")
        con.execute("DELETE FROM people")
        con.execute("INSERT INTO task_lists (name) VALUES ('shed')")
        con.execute("INSERT INTO people (name) VALUES ('Cy')")
        con.execute("CREATE TABLE more (id int PRIMARY KEY)")
        con.rollback()
        con.commit()
    with kvql.open(folder, namespace="words", sync=sync) as pairs:
        assert pairs["apples"] == 5
    assert files_of(folder) == before
    assert not caplog.messages

    with kvql.connect(folder, sync=sync) as con:
        assert con.execute("SELECT count(*) FROM people").fetchall() == [(2,)]
        con.execute("DELETE FROM people WHERE name = 'Bob'")
        assert format_of(folder) == OLD
        con.commit()
        assert format_of(folder) == formats.FOLDER
        con.execute("UPDATE people SET age = 42")
        con.commit()
    assert [UPGRADED in message for message in caplog.messages] == [True]
    with kvql.connect(folder) as con:
        assert con.execute("SELECT name, age FROM people").fetchall() == [("Ann", 42)]


@pytest.mark.parametrize("is_large", [False, True])
def test_the_first_transaction_can_change_the_schema(folder, is_large, monkeypatch):
    if is_large:
        monkeypatch.setattr(scheduling_inputs, "NEW_INDEX_PAIRS", 1)
    with kvql.connect(folder) as con:
        con.execute("CREATE UNIQUE INDEX by_name ON people (name)")
        con.execute("ALTER TABLE people ADD COLUMN city text DEFAULT 'Ulm'")
        con.execute("INSERT INTO task_lists (name) VALUES ('shed')")
        con.commit()
        for reader in (con, kvql.connect(folder, read_only=True)):
            assert reader.execute("SELECT city FROM people WHERE name = 'Ann'").fetchall() == [("Ulm",)]
            assert reader.execute("SELECT count(DISTINCT id) FROM task_lists").fetchall() == [(3,)]
        reader.close()
        with pytest.raises(kvql.IntegrityError):
            con.execute("INSERT INTO people (name) VALUES ('Ann')")
        con.rollback()


@pytest.mark.parametrize("is_large", [False, True])
def test_an_index_of_the_first_transaction_is_enforced(folder, is_large, monkeypatch):
    if is_large:
        monkeypatch.setattr(scheduling_inputs, "NEW_INDEX_PAIRS", 1)
    with kvql.connect(folder) as con:
        con.execute("CREATE UNIQUE INDEX by_name ON people (name)")
        con.execute("INSERT INTO people (name) VALUES ('Cy')")
        con.commit()
        for name in ("Ann", "Cy"):
            with pytest.raises(kvql.IntegrityError):
                con.execute("INSERT INTO people (name) VALUES (?)", [name])
            con.rollback()


@pytest.mark.parametrize(
    "write",
    [
        "UPDATE task_lists SET up = NULL WHERE name = 'garden'",
        "DELETE FROM task_lists WHERE name = 'garden'",
        "INSERT INTO task_lists (name) VALUES ('garden') ON CONFLICT (name) DO UPDATE SET up = NULL",
    ],
)
def test_the_first_transaction_can_read_through_an_index(folder, write):
    with kvql.connect(folder) as con:
        con.execute(write)
        con.commit()
        assert con.execute("SELECT count(up) FROM task_lists").fetchall() == [(0,)]


def test_the_first_transaction_notices_a_new_row_in_an_index_range_that_it_has_read(folder):
    with kvql.connect(folder) as con, other_process(folder) as other:
        con.execute("UPDATE people SET age = (SELECT count(*) FROM task_lists WHERE name = 'shed')")
        assert other("INSERT INTO task_lists (name) VALUES ('shed')") == "done"
        with pytest.raises(kvql.Error, match="40001"):
            con.commit()


def test_the_first_transaction_conflicts_with_a_commit_that_it_has_missed(folder):
    with kvql.connect(folder) as con, other_process(folder) as other:
        con.execute("UPDATE words SET value = value + 1 WHERE key = 'apples'")
        assert other("UPDATE words SET value = value + 10 WHERE key = 'apples'") == "done"
        with pytest.raises(kvql.Error, match="40001"):
            con.commit()
        assert con.execute("SELECT value FROM words WHERE key = 'apples'").fetchall() == [(15,)]


def test_an_explicit_lock_keeps_other_processes_from_writing(folder):
    with kvql.connect(folder, autocommit=True) as con, other_process(folder) as other, ThreadPoolExecutor() as pool:
        con.execute("BEGIN IMMEDIATE")
        waiting = pool.submit(other, "UPDATE words SET value = value * 10 WHERE key = 'apples'")
        assert not wait([waiting], timeout=0.2).done
        con.execute("UPDATE words SET value = value + 1 WHERE key = 'apples'")
        con.execute("COMMIT")
        assert waiting.result() == "done"
        assert con.execute("SELECT value FROM words WHERE key = 'apples'").fetchall() == [(60,)]


def test_processes_of_this_release_never_block_the_upgrade(folder):
    with kvql.connect(folder, autocommit=True) as con, other_process(folder) as other:
        assert other("SELECT count(*) FROM people") == "[(2,)]"
        con.execute("INSERT INTO people (name) VALUES ('Cy')")
        assert other("SELECT count(*) FROM people") == "[(3,)]"
        assert other("INSERT INTO people (name) VALUES ('Di')") == "done"
        assert con.execute("SELECT count(*) FROM people").fetchall() == [(4,)]


@pytest.mark.guarantee("upgrades")
@pytest.mark.parametrize("write", ["UPDATE people SET age = 1", "CREATE TABLE t (a int)", "VACUUM"])
def test_writes_are_refused_while_an_older_release_has_the_folder_open(folder, write):
    with kvql.connect(folder, autocommit=True) as con:
        with other_process(folder, OLD) as older:
            assert older("INSERT INTO people (name) VALUES ('Cy')") == "done"
            with pytest.raises(kvql.OperationalError, match="a process of an older KVQL release has it open") as caught:
                con.execute(write)
            assert caught.value.sqlstate == "55006"
            assert con.execute("SELECT count(*) FROM people WHERE age IS DISTINCT FROM 1").fetchall() == [(3,)]
            assert format_of(folder) == OLD
        con.execute(write)
        assert format_of(folder) == formats.FOLDER


@pytest.mark.parametrize("write", ["CREATE NAMESPACE fresh", "INSERT INTO task_lists (name) VALUES ('shed')"])
def test_the_history_setting_takes_effect_with_the_first_write(folder, monkeypatch, write):
    with monkeypatch.context() as patch:
        patch.setenv("KVQL_SERVER_HISTORY", "3h")
        with kvql.connect(folder) as con:
            con.execute(write)
    with kvql.connect(folder) as con:
        assert period_s(con) == 3 * 3600


def test_reading_a_backup_does_not_let_its_history_expire(tmp_path, shell):
    assert shell("./live", "-c", "PUT a 1; DELETE a").returncode == 0
    subprocess.run([BIN / "kvql-server", "backup", tmp_path / "live", tmp_path / "copy"], check=True)
    before = files_of(tmp_path / "copy")
    with kvql.connect(tmp_path / "copy") as con:
        assert con.execute("SELECT count(*) FROM HISTORY OF main").fetchall() == [(2,)]
    assert files_of(tmp_path / "copy") == before


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [
        ["ping", "old"],
        ["old", "-c", "SELECT * FROM people"],
        [
            "old",
            "--preview",
            "-c",
            "INSERT INTO task_lists (name) VALUES ('a'); INSERT INTO people (name) VALUES ('b')",
        ],
        ["old", "--preview", "-c", "SELECT * FROM people FOR UPDATE; DROP TABLE people"],
        ["migrate", "scripts", "old", "--status"],
        ["migrate", "scripts", "old", "--dry-run"],
        ["migrate", "scripts", "old", "--preview"],
        ["copy", "old", "./new", "--all"],
    ],
    ids=" ".join,
)
def test_a_command_that_commits_nothing_changes_nothing(folder, shell, tmp_path, command):
    (tmp_path / "scripts").mkdir()
    (tmp_path / "scripts" / "001_first.kvql").write_text("CREATE TABLE t (id serial); INSERT INTO t DEFAULT VALUES;")
    before = files_of(folder)
    done = shell(*command)
    assert done.returncode == 0, done.stderr
    assert files_of(folder) == before


def test_the_shell_reports_the_upgrade(folder, shell):
    done = shell("old", "--strict", "-c", "DELETE FROM people WHERE name = 'Bob'")
    assert done.returncode == 0
    assert done.stderr.count(UPGRADED) == 1


@pytest.mark.long
@pytest.mark.parametrize("step", range(1, 7))
def test_a_crash_during_the_upgrade_loses_nothing(folder, step):
    crashing = f"""
import os, sys, kvql
from kvql_server.engines.disk.os_files import OsFile, OsFiles
left = [{step}]
def counted(function):
    def call(*arguments):
        left[0] -= 1
        return function(*arguments) if left[0] else os._exit(9)
    return call
with kvql.connect(sys.argv[1], autocommit=True) as con:
    OsFile.sync, OsFiles.rename, OsFiles.sync_folder = map(counted, (OsFile.sync, OsFiles.rename, OsFiles.sync_folder))
    con.execute("UPDATE people SET age = 7")
"""
    assert subprocess.run([sys.executable, "-c", crashing, folder], check=False).returncode == 9
    with kvql.connect(folder, autocommit=True) as con:
        assert con.execute("SELECT age FROM people ORDER BY name").fetchall() in ([(41,), (None,)], [(7,), (7,)])
        con.execute("UPDATE people SET age = 8")
    assert format_of(folder) == formats.FOLDER
