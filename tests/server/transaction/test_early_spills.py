"""Writes that are light enough for the log may spill early, but their commit must not disturb anybody."""

import subprocess
import sys
from contextlib import closing

import pytest
from kvql_server.engines.base import Delete
from kvql_server.engines.hashtable.frame_cache import Frames
from kvql_server.engines.hashtable.lsm.bulk import BulkLayer
from kvql_server.system.temporary import Quota, TemporaryFile
from kvql_server.transaction import write_set

import kvql
from tests.spilling import spill_early

ROWS = 600
TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT i, i FROM generate_series(1, {}) i"
INSERT = "INSERT INTO t SELECT i, i FROM generate_series(1001, 1600) i"
CHANGES = {
    "update": "UPDATE t SET n = n + 1 WHERE n > 0",
    "delete": "DELETE FROM t WHERE n > 0",
    "undo": "RESTORE REVISION {}",
    "insert": INSERT,
}
OTHER_PROGRAM = """
import sys, kvql
with kvql.connect(sys.argv[1]) as con:
    print("open", flush=True)
    sys.stdin.read()
"""


@pytest.fixture
def con(tmp_path, monkeypatch):
    monkeypatch.setattr(Frames, "pairs_min", 0)
    with kvql.connect(tmp_path, autocommit=True) as made:
        made.executescript(TABLE.format(ROWS) + "; VACUUM")
        yield made


@pytest.fixture
def commits(con, monkeypatch):
    """Make every estimate far too high, and return a list that gets the revision of each bulk commit."""
    foresee = write_set.WriteSet.foresee
    monkeypatch.setattr(write_set.WriteSet, "foresee", lambda self, count, _: foresee(self, count, 10**7))
    return spill_early(monkeypatch, 10**6)


def run_change(con, name):
    """Run one of ``CHANGES``, and return its revision."""
    newest = con.execute("SELECT max(key.revision) FROM t").fetchone()[0]
    return con.execute(CHANGES[name].format(newest)).revision


@pytest.mark.guarantee("progress")
@pytest.mark.parametrize("name", CHANGES)
@pytest.mark.parametrize("other_user", ["nobody", "transaction", "watch"])
def test_only_a_store_that_is_used_alone_gets_a_bulk_commit(con, commits, tmp_path, name, other_user):
    con.execute("UPDATE t SET n = n + 1")
    with kvql.connect(tmp_path, autocommit=True) as other:
        if other_user == "transaction":
            other.execute("BEGIN")
            assert not other.execute("SELECT * FROM t WHERE key >= '9'").fetchall()
        events = other.watch("WATCH t") if other_user == "watch" else None
        revision = run_change(con, name)
        assert (revision in commits) == (other_user == "nobody")
        if other_user == "transaction":
            other.executescript("INSERT INTO t VALUES (5000, 0); COMMIT")
        if events is not None:
            events.close()
    changed = con.execute("SELECT count(*) FROM HISTORY OF t WHERE key.revision = ?", [revision]).fetchall()
    assert changed == [(ROWS,)]


def test_heavy_writes_get_a_bulk_commit_although_a_transaction_is_open(con, commits, tmp_path, monkeypatch):
    monkeypatch.setattr(write_set, "SPILL_BYTES", 100_000)
    with kvql.connect(tmp_path) as other:
        other.execute("SELECT * FROM t WHERE id = 1").fetchall()
        assert run_change(con, "delete") in commits


def test_inserts_in_a_transaction_use_the_log_if_somebody_comes_before_the_commit(con, tmp_path, monkeypatch):
    commits = spill_early(monkeypatch, 50_000)
    con.executescript(f"BEGIN; {INSERT}; COMMIT; BEGIN")
    assert len(commits) == 1
    con.executemany("INSERT INTO t VALUES (?, 0)", [(key,) for key in range(2001, 2601)])
    with kvql.connect(tmp_path) as other:
        assert not other.execute("SELECT * FROM t WHERE key >= '9'").fetchall()
        con.execute("COMMIT")
        other.execute("INSERT INTO t VALUES (5000, 0)")
        other.commit()
    assert len(commits) == 1
    assert con.execute("SELECT count(*) FROM t").fetchall() == [(3 * ROWS + 1,)]


def test_a_process_that_opens_the_store_during_the_commit_makes_it_use_the_log(con, commits, tmp_path, monkeypatch):
    write = BulkLayer.write
    answers = iter([True, True])  # before the commit, and at its start
    host = "kvql_server.engines.hashtable.multiprocess.bulk.ProgramHost.is_alone"
    monkeypatch.setattr(host, lambda *_, **__: next(answers, False))
    written = []
    monkeypatch.setattr(BulkLayer, "write", lambda *arguments: written.append(write(*arguments)))
    run_change(con, "delete")
    assert written
    assert not commits
    assert con.execute("SELECT count(*) FROM t").fetchall() == [(0,)]


@pytest.mark.long
def test_the_log_is_used_while_another_process_has_the_store_open(con, commits, tmp_path):
    command = [sys.executable, "-c", OTHER_PROGRAM, tmp_path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        assert other.stdout.readline()
        run_change(con, "delete")
    assert not commits


def test_light_writes_are_listed_so_that_they_need_no_table_lock():
    keys = [f"k{number:03}" for number in range(ROWS)]
    writes = write_set.WriteSet()
    writes.new_file = lambda: TemporaryFile(Quota(2**62))
    writes.add_new([Delete("t", key) for key in keys], keys, 0)
    list(writes.spilling())
    with closing(writes.file):
        assert list(writes.keys_since(None)["t"]) == keys
        writes.weigh(write_set.SPILL_BYTES)
        assert writes.keys_since(None) == {"t": None}


@pytest.mark.guarantee("progress")
@pytest.mark.long
def test_a_delete_on_a_server_does_not_fail_an_open_insert(server_of):
    server = server_of("hashtable")
    server.drop_namespaces()
    with server.connect() as con, server.connect() as other:
        con.executescript(TABLE.format(20_000))
        other.executescript("BEGIN; INSERT INTO t VALUES (800000, 0)")
        assert con.execute("DELETE FROM t WHERE n > 0").rowcount == 20_000
        other.execute("COMMIT")
        assert con.execute("SELECT id FROM t").fetchall() == [(800_000,)]
