"""``sync=`` lets a folder confirm commits before they are on the disk."""

from __future__ import annotations

import os
import queue
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import kvql
from tests.servers import WAIT_S

LATE = ["interval", "checkpoint"]


def run(code: str, *arguments: object) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", f"import kvql, sys\n{code}", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False)


@pytest.mark.parametrize("sync", ["always", *LATE])
async def test_only_always_syncs_each_commit(sync: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    from kvql_server.engines.disk.os_files import OsFile

    syncs, real = [], OsFile.sync
    monkeypatch.setattr("kvql_server.engines.disk.log.INTERVAL_S", WAIT_S)
    monkeypatch.setattr(OsFile, "sync", lambda file: (syncs.append(file), real(file)))
    with kvql.open(tmp_path, sync=sync) as store:
        async with kvql.aio.connect(tmp_path, sync=sync) as con:
            await con.execute("PUT n 0")
        syncs.clear()
        for _ in range(20):
            store.incr("n")
        assert len(syncs) == (20 if sync == "always" else 0)
    with kvql.open(tmp_path, read_only=True) as store:
        assert store == {"n": 20}


@pytest.mark.long
@pytest.mark.parametrize("sync", LATE)
def test_an_exit_without_close_loses_nothing(sync: str, tmp_path: Path) -> None:
    done = run("store = kvql.open(sys.argv[1], sync=sys.argv[2]); store['a'] = 1", tmp_path, sync)
    assert (done.returncode, done.stderr) == (0, "")
    with kvql.open(tmp_path) as store:
        assert store == {"a": 1}


@pytest.mark.long
@pytest.mark.parametrize(("first", "second"), [("always", "checkpoint"), ("checkpoint", "interval")])
def test_modes_do_not_mix(first: str, second: str, tmp_path: Path) -> None:
    with kvql.open(tmp_path, sync=first) as store:
        with pytest.raises(kvql.OperationalError, match=f"with sync='{first}'"):
            kvql.connect(tmp_path, sync=second)
        assert "ERROR 08001" in run("kvql.connect(sys.argv[1], sync=sys.argv[2])", tmp_path, second).stderr
        assert store.incr("n") == 1


@pytest.mark.long
@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
@pytest.mark.parametrize("sync", LATE)
def test_a_forked_child_writes_only_with_interval(sync: str, tmp_path: Path) -> None:
    code = """
import os
with kvql.open(sys.argv[1], sync=sys.argv[2]) as store:
    store["parent"] = 1
    if os.fork() == 0:
        store["child"] = 1
        os.kill(os.getpid(), 9)
    os.wait()
    store["later"] = 1
"""
    done = run(code, tmp_path, sync)
    assert done.returncode == 0 and ("ERROR 08001" in done.stderr) == (sync == "checkpoint")
    with kvql.open(tmp_path) as store:
        assert store == {"parent": 1, "later": 1} | ({"child": 1} if sync == "interval" else {})


def test_an_idle_program_syncs_after_the_interval(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    synced: queue.SimpleQueue[int] = queue.SimpleQueue()
    monkeypatch.setattr("kvql_server.engines.disk.log.INTERVAL_S", 0.01)
    monkeypatch.setattr("kvql_server.engines.disk.log.Log.note_synced", lambda log, revision: synced.put(revision))
    with kvql.connect(tmp_path, sync="interval", autocommit=True) as connection:
        for key in "ab":
            connection.execute("PUT ? 1", [key])
            (revision,) = connection.execute("SELECT max(key.revision) FROM main").fetchone()
            while (newest := synced.get(timeout=WAIT_S)) < revision:
                pass
            assert newest == revision


@pytest.mark.parametrize(
    ("target", "sync", "sqlstate"), [(":memory:", False, "22023"), ("kvql+unix://ann@{}/absent", "interval", "0A000")]
)
def test_wrong_arguments(target: str, sync: Any, sqlstate: str, tmp_path: Path) -> None:
    with pytest.raises(kvql.Error) as caught:
        kvql.connect(target.format(tmp_path), sync=sync)
    assert caught.value.sqlstate == sqlstate


@pytest.mark.long
def test_a_destructor_can_write_while_python_exits(tmp_path: Path) -> None:
    code = """
import threading
class Saver:
    def __del__(self):
        self.store["a"] = "last"
saver = Saver()
saver.store = kvql.open(sys.argv[1], sync="interval")
for number in range(10):
    saver.store["a"] = number
for thread in threading.enumerate():
    if thread.name == "kvql-log":
        thread.join()
"""
    assert run(code, tmp_path).stderr == ""
    with kvql.open(tmp_path) as store:
        assert store == {"a": "last"}
