"""Groups: several commits in one record of the log."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Put, Transaction
from kvql_server.engines.disk import record
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.engines.hashtable import HashTableEngine
from kvql_server.tools.verify.check_store import examine
from kvql_server.tools.verify.findings import Effect

from tests.folders import Opener, as_server
from tests.hash_tables import abandon, commit, log_of, refused, state_of, step
from tests.openers import both_ways


def grouped(engine: HashTableEngine) -> None:
    with engine.together:
        commit(engine, Put("a", "k0", 1), Put("a", "k1", "KVQr" + "\0" * 600), sync=False)
        step(engine.commit_puts(base.PutRun("a", ["k2", "k3"], [3, 4])))
        commit(engine, Put("a", "k0", 2), sync=False)


@pytest.mark.long
def test_a_crash_keeps_all_of_a_group_or_nothing(tmp_path: Path) -> None:
    store = tmp_path / "store"
    engine = as_server(store)
    commit(engine, Put("a", "before", 0))
    start = engine._log.segment.end
    grouped(engine)
    engine._log.flush()
    end, whole = engine._log.segment.end, state_of(engine)
    abandon(engine)
    engine.lock.release()
    seen = examine(OsFiles(), str(store))
    assert not seen.findings and seen.revision == 5 and seen.log is not None and seen.log.segments[0].changes == 6
    data = log_of(store).read_bytes()
    for cut in {*range(start, end, 7), start, end - 1, end}:
        shutil.rmtree(tmp_path / "copy", ignore_errors=True)
        shutil.copytree(store, tmp_path / "copy")
        log_of(tmp_path / "copy").write_bytes(data[:cut])
        again = as_server(tmp_path / "copy")
        assert state_of(again) == (whole if cut == end else {"before": 0})
        abandon(again)
        again.lock.release()


@both_ways
def test_a_group_after_a_checkpoint(open_folder: Opener, tmp_path: Path) -> None:
    engine = open_folder(tmp_path)
    grouped(engine)
    engine.checkpoint()
    grouped_again = {"k0": 5, "k9": 9}
    with engine.together:
        for key, value in grouped_again.items():
            commit(engine, Put("a", key, value), sync=False)
    with engine.together:
        pass
    whole = state_of(engine)
    engine.close_now()
    assert not examine(OsFiles(), str(tmp_path)).findings
    again = open_folder(tmp_path)
    assert state_of(again) == whole and whole.items() >= grouped_again.items()
    again.close_now()


@both_ways
def test_a_failure_in_a_group_does_not_damage_the_store(open_folder: Opener, tmp_path: Path) -> None:
    engine = open_folder(tmp_path)
    commit(engine, Put("a", "before", 0))
    unhashable: Any = []
    failing = [Transaction((), (Put("a", key, 1),)) for key in ("k1", unhashable)]
    with pytest.raises(TypeError), engine.together:
        commit(engine, Put("a", "k0", 1), sync=False)
        step(engine.commit_many(failing))
    assert engine.failed is not None
    engine.close_now()
    again = open_folder(tmp_path)
    assert state_of(again) == {"before": 0}
    again.close_now()


def test_damaged_groups_are_refused(tmp_path: Path) -> None:
    for number, (why, payload, size) in enumerate(
        (
            ("data that is not a record", b"x" * 60, 1),
            ("a record in a commit group is damaged", b"KVQg" + bytes(60), 1),
            ("expected 2 commits in a group, found 0", b"", 2),
        )
    ):
        assert refused(as_server(tmp_path / str(number)), record.GROUP, payload, size, why)


def test_verify_says_that_a_start_refuses_damage_after_the_first_member(tmp_path: Path) -> None:
    engine = as_server(tmp_path)
    engine._log.begin_group()
    for key in ("k0", "k1"):
        commit(engine, Put("a", key, 1), sync=False)
    payload = record.encode_group(engine._log.end_group())
    abandon(engine)
    engine.lock.release()
    assert refused(as_server(tmp_path), record.GROUP, payload[:-1], 2, "a record in a commit group is damaged")
    assert examine(OsFiles(), str(tmp_path)).effect is Effect.REFUSED
