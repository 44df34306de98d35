"""Many writes in one message with a repeat key: a client sends them again if a server dies, and none is carried out
twice."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines.base import SYSTEM_NAMESPACE, Put, Transaction
from kvql_server.executor import Executor, Lane, step
from kvql_server.statements.write import put_decoding
from kvql_server.system.clock import ManualClock

from kvql import errors
from kvql.errors import Error
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from tests.folders import as_server
from tests.hash_tables import abandon, commit, state_of
from tests.server.engines.fake_disk import Disk
from tests.server.support import PUT, UPDATE, UPSERT, command, request, write

COUNT = 600
"""The server writes these in several parts."""


class Store:
    """An executor on a simulated disk."""

    def __init__(self, disk: Disk) -> None:
        self.disk = disk
        self.engine = as_server("/store", files=disk, clock=ManualClock())
        self.executor = Executor(self.engine, self.engine._clock)

    def run(self, sent: pb.Request) -> Result:
        return step(self.executor.execute(sent, Lane(), LOCAL, self.executor.work()))

    def rows(self, text: str) -> list[Any]:
        return list(self.run(command(text, "shop")).rows)

    def photographed(self, sent: pb.Request) -> tuple[Any, list[Disk]]:
        """Carry out a request. Return its outcome, and the disk as a killed server leaves it after each write."""
        self.engine._log.flush()
        photos = [self.disk.photo().killed()]
        log, append = self.engine._log, self.engine._log.append

        def seen(*arguments: Any) -> None:
            append(*arguments)
            if log._group is None:
                log.flush()
                photos.append(self.disk.photo().killed())

        log.append = seen  # type: ignore[method-assign]  # the test looks at the disk after each write
        outcome = outcome_of(self, sent)
        abandon(self.engine)
        return outcome, photos


def outcome_of(store: Store, sent: pb.Request) -> Any:
    try:
        result = store.run(sent)
    except Error as e:
        return e.sqlstate, e.statement
    return result.row_count, result.completed, result.failed, [(e.sqlstate, e.statement) for e in result.errors]


def made(mode: int, sequence: int = 1, **fields: Any) -> pb.Request:
    sent = request(write=write(mode, [(f"k{n}", n) for n in range(COUNT)], each=True), **fields)
    sent.repeat_key, sent.repeat_sequence = b"key", sequence
    return sent


@pytest.mark.parametrize("stop", [False, True])
@pytest.mark.parametrize("mode", [PUT, UPDATE, UPSERT])
def test_a_killed_server_neither_loses_nor_repeats_a_write(
    mode: int, stop: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The statement for k400 fails, if it is no UPSERT."""
    monkeypatch.setattr(put_decoding, "PUTS_AT_ONCE_MAX", 256)
    store = Store(Disk())
    if mode == UPDATE:
        store.run(request(write=write(PUT, [(f"k{n}", 0) for n in range(COUNT) if n != 400], each=True)))
    else:
        store.run(command("PUT k400 0", "shop"))
    sent = made(mode, on_error=pb.ON_ERROR_STOP if stop else pb.ON_ERROR_CONTINUE)
    expected, photos = store.photographed(sent)
    state = "SELECT key, value, key.version FROM shop"
    whole = None
    for photo in reversed(photos):
        again = Store(photo)
        assert outcome_of(again, sent) == expected
        assert outcome_of(again, sent) == expected
        rows = again.rows(state)
        assert {version for _, _, version in rows if version > 1} <= ({2} if mode != PUT else set())
        assert whole is None or sorted(rows) == whole
        whole = sorted(rows)
        abandon(again.engine)
    assert len(photos) == (3 if stop and mode != UPSERT else 4)
    refused = 400 if mode != UPSERT else None
    if refused is None:
        assert expected == (COUNT, COUNT, 0, [])
    else:
        state = errors.KEY_EXISTS if mode == PUT else errors.NO_SUCH_KEY
        assert expected == ((state, 400) if stop else (COUNT - 1, COUNT - 1, 1, [(state, 400)]))


def test_the_next_run_under_the_same_key() -> None:
    store = Store(Disk())
    assert store.run(made(UPSERT)).completed == store.run(made(UPSERT)).completed == COUNT
    assert store.run(made(UPSERT, 2)).completed == COUNT
    assert set(store.rows("SELECT DISTINCT key.version FROM shop")) == {(2,)}
    with pytest.raises(Error) as refused:
        store.run(made(UPSERT))
    assert refused.value.sqlstate == errors.INVALID
    abandon(store.engine)


def test_each_statement_gets_its_own_revision_again() -> None:
    store = Store(Disk())
    sent = made(UPSERT)
    sent.write.tell_revisions = True
    first = list(store.run(sent).revisions)
    assert len(first) == COUNT and first == sorted(set(first))
    assert list(store.run(sent).revisions) == first
    abandon(store.engine)


def test_a_run_whose_values_depend_on_old_ones() -> None:
    store = Store(Disk())
    store.run(command("PUT n 0", "shop"))
    count = command("UPDATE n (value + 1)").write
    sent = request(repeat_key=b"key", repeat_sequence=1)
    for _ in range(10):
        sent.write.MergeFrom(count)
    sent.write.mode, sent.write.each = UPDATE, True
    sent.write.values.types *= 10
    assert store.run(sent).completed == store.run(sent).completed == 10
    assert store.rows("GET n") == [("n", 10)]
    abandon(store.engine)


async def test_no_commit_of_others_gets_into_a_group() -> None:
    """The search for a namespace with a similar name waits for a large commit that changes the catalog."""
    store = Store(Disk())
    engine, goes_on = store.engine, asyncio.Event()

    async def pages() -> AsyncIterator[list[Put]]:
        yield [Put(SYSTEM_NAMESPACE, "new", 0), *[Put("big", f"k{n}", n) for n in range(COUNT)]]

    async def pause() -> None:
        if engine._store.backlog is not None:
            await goes_on.wait()

    large = asyncio.ensure_future(engine.commit_large(Transaction((), ()), pages(), pause))
    while engine._store.backlog is None:
        await asyncio.sleep(0)
    work = store.executor.work()
    refused = asyncio.ensure_future(store.executor.execute(made(UPDATE), Lane(), LOCAL, work))
    await asyncio.sleep(0)
    commit(engine, Put("a", "k", 1))
    assert not refused.done()
    again = Store(store.disk.photo().killed())
    assert state_of(again.engine) == {"k": 1}
    goes_on.set()
    with pytest.raises(Error, match="namespace shop does not exist"):
        await refused
    await large
    abandon(engine)
    abandon(again.engine)
