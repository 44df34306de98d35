"""Programs and servers leave spare space on their disk, and only work that removes values uses it."""

from __future__ import annotations

import asyncio
import random
import threading
from contextlib import nullcontext

import pytest
from kvql_server.collections.heads import STREAM, Head
from kvql_server.engines import base, opening
from kvql_server.engines.base import Clear, Delete, Put, Transaction
from kvql_server.engines.disk.os_files import StoreFiles
from kvql_server.system.clock import ManualClock

from kvql.support.stepping import step
from tests.server.engines.hashtable.lsm.small_disk import SmallDisk

DISK_BYTES = 4 << 20
SPARE_BYTES = DISK_BYTES // 8
HOUR_US = 3_600_000_000


class Full:
    """A store that has taken all the space that writes may have."""

    def __init__(self, folder, kind, disk):
        self.folder = str(folder)
        self.kind = kind
        self.disk = disk
        self.clock = ManualClock()
        self.count = 0
        self.open()
        self.commit(Put("short", "k", 1, self.clock.now() + HOUR_US))
        rng = random.Random(0)
        for size in (100_000, 5000, 100, 0):
            with pytest.raises(base.StoreFull):
                while True:
                    self.commit(Put("big", f"k{self.count}", rng.randbytes(size)))
                    self.count += 1

    def open(self):
        if self.kind == "server":
            self.engine = opening.in_folder(self.folder, self.clock)
        else:
            self.engine = opening.beside_others(self.folder, self.clock, read_only=False, wait_s=1)

    def writing(self):
        return nullcontext() if self.kind == "server" else self.engine.sharing.writing()

    def commit(self, *writes):
        with self.writing():
            step(self.engine.commit_many([Transaction((), writes)]))


@pytest.fixture(params=["program", "server"])
def full(request, tmp_path, monkeypatch):
    made = Full(tmp_path, request.param, SmallDisk(tmp_path, DISK_BYTES, monkeypatch.setattr))
    yield made
    made.engine.close_now()


@pytest.mark.guarantee("full-disk")
def test_a_full_store_opens_again_and_can_be_emptied(full):
    assert DISK_BYTES - full.disk.used >= SPARE_BYTES
    full.engine.close_now()
    full.open()
    assert full.engine.size("big")[0] == full.count
    full.engine.keep_history("big", 0, 0)
    full.commit(Clear("big"))
    full.engine.checkpoint()
    assert full.disk.used < DISK_BYTES // 2
    full.commit(Put("big", "again", bytes(100_000)))


def test_expired_pairs_are_removed(full):
    full.clock.advance(3601)
    full.engine.expire_due()
    assert full.engine.size("short")[0] == 0


def test_a_large_commit_gets_spare_space_only_if_it_adds_no_value(full):
    async def commit_large(*writes):
        async def pages():
            for write in writes:
                yield [write]

        with full.writing():
            return await full.engine.commit_large(Transaction((), ()), pages(), base.at_once)

    with pytest.raises(base.StoreFull):
        asyncio.run(commit_large(Delete("big", "k0"), Put("big", "new", 1), Delete("big", "k1")))
    asyncio.run(commit_large(Delete("big", "k0"), Delete("big", "k1")))
    assert full.engine.size("big")[0] == full.count - 2
    head = Put("big", "stream", Head(STREAM).value)
    with pytest.raises(base.StoreFull):
        asyncio.run(commit_large(head))
    asyncio.run(commit_large(head, Delete(base.members_storage("big"), "entry")))
    assert full.engine.size("big")[0] == full.count - 1


def test_the_spare_space_of_one_thread_is_closed_to_others():
    files = StoreFiles()
    files.uses_spare = True
    seen = []
    other = threading.Thread(target=lambda: seen.append(files.uses_spare))
    other.start()
    other.join()
    assert files.uses_spare and seen == [False]
