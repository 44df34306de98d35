"""Old history, records and tombstones are deleted, on the fake and on MongoDB. Nothing deleted comes back."""

from __future__ import annotations

import secrets

import pytest
from kvql_server.engines import base
from kvql_server.engines import mongodb as package
from kvql_server.engines.base import Clear, Delete, Put
from kvql_server.engines.index_entries import Definition
from kvql_server.engines.mongodb import recent_log_cache
from kvql_server.engines.mongodb.database import Choice
from kvql_server.engines.mongodb.engine import MongoEngine
from kvql_server.engines.mongodb.records import EVERYWHERE, NEVER
from kvql_server.system.clock import ManualClock

from tests.server.engines.history_conformance import history_of
from tests.server.engines.mongodb.engines import meeting, settle
from tests.server.engines.mongodb.fake import Connection, FakeMongo, Faults
from tests.server.engines.mongodb.test_protocol import commit, pairs

HOUR_S = 3600


class Store:
    async def open(self, connect):
        self.clock, self.connect = ManualClock(), connect
        self.one, self.other = await meeting([connect(), connect()], self.clock)
        self.database = self.one.log.database
        return self

    async def delete_after(self, seconds):
        await settle(self.one)
        self.clock.advance(seconds)
        if found := await self.one.chores.raise_horizon():
            self.clock.advance(60)
            await self.one.chores.delete(*found)
        await settle(self.one)

    async def places(self):
        return [*(await self.database.scan(EVERYWHERE, Choice(), 1000, False))[0]]


@pytest.fixture(params=["fake", pytest.param("real", marks=[pytest.mark.long, pytest.mark.xdist_group("mongodb")])])
def connect(request):
    if request.param == "fake":
        mongo = FakeMongo()
        return lambda: Connection(mongo, Faults())
    url = request.getfixturevalue("mongodb").url(f"test{secrets.token_hex(4)}")
    return lambda: package.connected(url)


@pytest.fixture
async def store(connect, monkeypatch):
    monkeypatch.setattr(recent_log_cache, "KEPT_BYTES", 0)
    made = await Store().open(connect)
    await made.other.chores.stop()
    yield made
    await made.one.close()
    await made.other.close()


async def test_all_that_is_older_than_the_longest_history_is_deleted(store):
    one = store.one
    one.keep_history("long", 2 * HOUR_S * 10**6, 1)
    first = await commit(one, Put("a", "k", 1), Put("a", "gone", 1), Put("b", "cleared", 1))
    last = await commit(one, Put("a", "k", 2), Delete("a", "gone"), Clear("b"), Put("b", "new", 1))
    old = one.snapshot(first)
    await store.delete_after(1.5 * HOUR_S)
    assert (await old.get("a", "k")).value == 1 and [*await pairs(one, "b", first)] == ["cleared"]
    assert (await one.find_oldest("a"))[0] == last and (await one.find_oldest("long"))[0] == 0
    assert await history_of(one) == [("k", last, 2)]
    await store.delete_after(HOUR_S)
    assert await store.places() == ["a\0k", "b\0new"]
    assert not await store.database.history(EVERYWHERE, NEVER, ("", 0), 1)
    assert [record.last for record in (await store.database.records(-1))[0]] == [last] * 3
    assert not one.window.clears
    for reading in (old.get("a", "k"), old.get("a", "gone"), pairs(one, "b", first), anext(one.watch("a", first))):
        with pytest.raises(base.Compacted):
            await reading
    assert isinstance(await commit(one, guards=[base.Absent("a", "gone", first)]), base.Conflict)
    assert isinstance(await commit(one, guards=[base.RangeUnchanged("a", "g", "h", first)]), base.Conflict)
    late = await MongoEngine.open(store.connect(), store.clock)
    assert (late.size("a")[0], late.size("b")[0], [*await pairs(late, "b")]) == (1, 1, ["new"])
    await late.close()


async def test_history_is_read_in_small_pages(store):
    one, expected = store.one, []
    for key, count, size in (("a", 30, 1), ("b", 24, 500_000), ("b!", 2, 1), ("c", 3, 1)):
        for number in range(count):
            expected.append((key, await commit(one, Put("a", key, f"{number:0{size}}")), number))
            if key != "c":
                await settle(one)
    pages = [[*page] async for page in one.snapshot().history("a")]
    assert [(key, state.revision, int(state.value[-9:])) for page in pages for key, state in page] == expected
    assert max(sum(len(state.value) for _, state in page) for page in pages) <= 4_000_000
    for start, end, keys in (("b", "b\0", {"b"}), ("b\0", "c", {"b!"}), ("", "b", {"a"}), ("", "", set())):
        assert {key async for page in one.snapshot().history("a", start, end) for key, _ in page} == keys


@pytest.mark.guarantee("mongodb")
async def test_a_server_that_slept_brings_nothing_back(store):
    one, sleeper = store.one, store.other
    await commit(sleeper, Put("a", "k", 1))
    await one.current()
    await one.applier._apply(sleeper.applier.own)
    for write in (Delete("a", "k"), Put("a", "j", 1), Put("a", "j", 2)):
        await commit(one, write)
    await store.delete_after(2 * HOUR_S)
    await sleeper.applier._apply(sleeper.applier.own)
    assert await store.places() == ["a\0j"]
    head = sleeper.window.head
    assert not await store.database.append(type(head)(1, 1, head.time, "", 0, 0, [])), "a deleted slot was taken again"


async def test_a_server_that_has_missed_deleted_records_stops(store, monkeypatch):
    # the driver uses the system's clock, on which the two hours do not pass
    monkeypatch.setattr("kvql_server.engines.mongodb.driver._END_SEEN_S", 0)
    one, sleeper = store.one, store.other
    for value in range(3):
        await commit(one, Put("a", "k", value))
    await store.delete_after(2 * HOUR_S)
    with pytest.raises(base.Unreachable):
        await sleeper.current()
    assert "restart this server" in sleeper.failed


async def test_the_entries_of_a_dropped_index_are_deleted(store):
    one = store.one
    one.indexes.declare("a", [Definition("i", False, lambda key, value: value, "i", str)])
    await commit(one, Put("a", "k", "x"), Put("a", "j", "\ud7ff", store.clock.now() + 1))
    await settle(one)
    assert len(await store.places()) == 4
    one.indexes.declare("a", [])
    store.clock.advance(1)
    await one.expire()
    for _ in range(2):
        await store.delete_after(2 * HOUR_S)
    assert await store.places() == ["a\0k"] and [*one.window.sizes] == ["a"]


async def test_truncated_pairs_do_not_keep_others_from_expiring(store):
    one, soon = store.one, store.clock.now() + 10
    await commit(one, *[Put("a", f"k{n}", 1, soon) for n in range(2500)])
    await commit(one, Clear("a"), Put("b", "k", 1, soon + 1))
    await settle(one)
    store.clock.advance(1)
    for _ in range(3):
        await one.expire()
    assert one.size("b") == (0, 0) and one.window.due == NEVER
