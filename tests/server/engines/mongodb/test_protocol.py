"""Three engines commit at once, while calls to MongoDB and to each other are lost, late and repeated."""

from __future__ import annotations

import asyncio
import random
import time
from contextlib import suppress
from types import SimpleNamespace

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Absent, Conflict, Put, RangeUnchanged, Transaction, Unchanged
from kvql_server.engines.mongodb import applying, database, engine, recent_log_cache, sequencer, upkeep
from kvql_server.system.clock import SystemClock

from tests.repetitions import enough
from tests.server.engines.mongodb.engines import meeting, settle
from tests.server.engines.mongodb.fake import LATE, Connection, FakeMongo, Faults


@pytest.fixture(autouse=True)
def _quickly(monkeypatch):
    monkeypatch.setattr(recent_log_cache, "KEPT_BYTES", 10_000)
    monkeypatch.setattr(recent_log_cache, "CACHE_BYTES", 500)
    monkeypatch.setattr(upkeep, "APPLY_S", 0.005)
    monkeypatch.setattr(sequencer, "_AVOIDED_S", 0.005)
    monkeypatch.setattr(applying, "HELP_AFTER_S", 0.05)


@pytest.fixture
async def three():
    """Return a function that opens three engines on a new store."""
    opened = []

    async def open_three(faults=None, between=None, seed=0):
        mongo = FakeMongo()
        links = [Connection(mongo, between or Faults(), seed + n) for n in range(3)]
        databases = [Connection(mongo, faults or Faults(), seed + 10 + n) for n in range(3)]
        opened.extend(
            await meeting(databases, SystemClock(), lambda n, deliver: links[n].carry(deliver, ConnectionError))
        )
        return mongo, opened[-3:]

    yield open_three
    for one in opened:
        one.log.database.is_cut = False
        await one.close()


async def commit(one, *writes, guards=()):
    return (await one.commit_many([Transaction(guards, writes)]))[0]


async def pairs(one, namespace="a", revision=None):
    return {key: entry async for page in one.snapshot(revision).scan(namespace) for key, entry in page}


async def work(engines, seed, rounds):
    """Move money, count, and keep at most three guests in a range. Check each snapshot, and then the whole log."""
    rng, counted = random.Random(seed), []
    first = await commit(engines[0], *[Put("a", f"k{n}", 100) for n in range(5)])

    async def client(one):
        for number in range(rounds):
            newest = max(counted, default=0)
            await one.current()
            snapshot = one.snapshot()
            assert snapshot.revision >= newest, "a read is stale"
            money = await pairs(one, revision=rng.randint(first, snapshot.revision))
            assert sum(entry.value for entry in money.values()) == 500, "money was made or lost"
            keys = rng.sample(sorted(money), 2)
            entries = await snapshot.get_many("a", keys)
            guards = [Unchanged("a", key, entry.revision) for key, entry in zip(keys, entries, strict=True)]
            await commit(
                one, Put("a", keys[0], entries[0].value - 7), Put("a", keys[1], entries[1].value + 7), guards=guards
            )
            counted.append(await commit(one, Put("count", "n", number)))
            name = f"{id(one)}-{rng.random()}"
            assert not isinstance(await commit(one, Put("new", name, 1), guards=[Absent("new", name)]), Conflict), (
                "doubled"
            )
            guests = [key async for page in snapshot.scan("guests") for key in page.keys]
            assert len(guests) <= 3, "a phantom"
            change = Put("guests", name, 1) if len(guests) < 3 else base.Delete("guests", guests[0])
            await commit(one, change, guards=[RangeUnchanged("guests", "", None, snapshot.revision)])

    await asyncio.gather(*[client(one) for one in engines for _ in range(2)])
    await asyncio.sleep(LATE * LOSSY.delay_s)  # the timers of all late calls are due before this one
    for one in engines:
        await one.current()
        assert (await pairs(one, "count"))["n"].version == len(counted), "a write was lost or doubled"
        assert await one.snapshot().count("new") == len(await pairs(one, "new")) == len(counted)
        watch = one.watch("count", 0)
        assert [(await anext(watch)).revision for _ in counted] == sorted(counted), "a watch has a gap"


LOSSY = Faults(0.03, 0.03, 0.03, 0.001)


@pytest.mark.guarantee("mongodb")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(1, soak=3)))
async def test_nothing_is_lost_or_doubled(three, seed):
    _, engines = await three(LOSSY, Faults(0.1, 0.1, 0.1, 0.001), seed)
    await work(engines, seed, 12)


@pytest.mark.guarantee("mongodb")
async def test_a_late_copy_of_a_refused_group_cannot_land(three):
    """A claim refuses the group while a silent sequencer has a copy. The copy arrives after the claim has ended."""
    mongo, (first, second, _) = await three()
    await commit(first, Put("a", "k", 1))
    await second.current()
    copies = []

    async def silent(url, message):
        copies.append(message)
        raise ConnectionError

    second.meet("1", silent)
    await second.sequencer.ordering.ask([sequencer.Proposal(0, spans=[("a\0", "a\1")], claimant="somebody")])
    writing = asyncio.create_task(commit(second, Put("a", "k", 2)))
    while len(mongo.log) < 3:
        await asyncio.sleep(0.001)
    writing.cancel()
    await first.current()
    await first.sequencer.ordering.ask(sequencer._as_message(copies[0]).proposals)
    assert (await pairs(first))["k"].value == 1


async def test_servers_agree_on_one_sequencer(three):
    mongo, engines = await three(Faults(delay_s=0.001))
    await asyncio.gather(*[commit(one, Put("a", f"k{n}", 1)) for n, one in enumerate(engines)])
    before = mongo.calls["append"], len(mongo.log)
    await asyncio.gather(*[commit(one, Put("a", f"{id(one)}{n}", 1)) for n in range(50) for one in engines])
    assert mongo.calls["append"] - before[0] == len(mongo.log) - before[1] <= 10


async def test_many_reads_share_their_calls(three):
    mongo, (one, *_) = await three(Faults(delay_s=0.001))

    async def get(key):
        await one.current()
        await one.snapshot().get("a", key)

    mongo.calls.clear()
    await asyncio.gather(*[get(f"k{n}") for n in range(100)])
    assert (mongo.calls["newest"], mongo.calls["get"]) == (1, 1)


async def test_a_long_commit_gets_through_beside_a_hot_key(three):
    _, (busy, slow, _) = await three(Faults(delay_s=0.001))
    ended = False

    async def write():
        while not ended:
            await commit(busy, Put("a", "hot", 1))

    await commit(busy, Put("a", "hot", 1))
    writing = asyncio.create_task(write())

    async def slowly():
        entry = await slow.snapshot().get("a", "hot")
        await asyncio.sleep(0.02)
        await commit(slow, Put("a", "copy", entry.version))

    await slow.current()
    await slow.as_group(slowly)
    ended = True
    await writing
    assert "copy" in await pairs(slow)


async def test_others_apply_the_records_of_a_dead_server(three):
    mongo, (dead, *_) = await three()
    await dead.chores.stop()
    await commit(dead, Put("a", "k", 1))
    async with asyncio.timeout(60):
        while mongo.todo:
            await asyncio.sleep(0.01)
    assert "a\0k" in mongo.pairs


async def test_writers_wait_while_applying_lags(three, monkeypatch):
    monkeypatch.setattr(engine, "LAG_BYTES", 50_000)
    _, engines = await three()
    for one in engines:
        await one.chores.stop()
    await commit(engines[0], Put("a", "k", "x" * 60_000))
    waiting = asyncio.create_task(commit(engines[0], Put("a", "j", 1)))
    assert not (await asyncio.wait([waiting], timeout=0.1))[0]
    await settle(*engines)
    assert await waiting == 2


async def test_a_server_that_is_cut_off_answers_nothing_and_then_goes_on(three, monkeypatch):
    monkeypatch.setattr(database, "PATIENCE_S", 0.05)
    _, (one, other, _) = await three()
    one.log.database.is_cut = True
    with pytest.raises(base.Unreachable):
        await one.current()
    one.window.remember("a\0k", None)
    with pytest.raises(base.OutcomeUnknown):
        await commit(one, Put("a", "k", 1))
    monkeypatch.setattr(database, "PATIENCE_S", 30)
    await commit(other, Put("a", "j", 1))
    one.log.database.is_cut = False
    await one.current()
    assert one.failed is None and [*await pairs(one)] == ["j"]


@pytest.mark.parametrize("is_dead", [False, True], ids=["own records", "records of a dead server"])
async def test_writers_wait_as_long_as_applying_goes_on(three, monkeypatch, is_dead):
    monkeypatch.setattr(engine, "LAG_BYTES", 0)
    monkeypatch.setattr(applying, "_INSERTS", 1)
    mongo, (one, other, third) = await three()
    await third.chores.stop()
    await (one if is_dead else other).chores.stop()
    now_s, write = [time.monotonic()], mongo.write
    clock = SimpleNamespace(monotonic=lambda: now_s[0])
    monkeypatch.setattr(engine, "time", clock)
    monkeypatch.setattr(applying, "time", clock)

    def slowly(*arguments):
        now_s[0] += database.PATIENCE_S / 2
        write(*arguments)
        return asyncio.ensure_future(asyncio.sleep(0.02))

    monkeypatch.setattr(mongo, "write", slowly)
    await commit(one, *[Put("a", f"k{n}", n) for n in range(10)])
    await other.current()
    waiting = asyncio.create_task(commit(other if is_dead else one, Put("a", "last", 1)))
    while not (await asyncio.wait([waiting], timeout=0.01))[0]:
        now_s[0] += 0 if mongo.pairs else applying.HELP_AFTER_S
    assert await waiting == 2 and len(mongo.pairs) >= 10


async def test_writers_give_up_if_applying_stands_still(three, monkeypatch):
    monkeypatch.setattr(engine, "LAG_BYTES", 0)
    mongo, (one, *_) = await three()

    def refuse(*arguments):
        raise database.Silent("a shard is down")

    monkeypatch.setattr(mongo, "write", refuse)
    await commit(one, Put("a", "k", 1))
    monkeypatch.setattr(database, "PATIENCE_S", 0.05)
    with pytest.raises(base.Unreachable, match="waiting for MongoDB to apply earlier writes"):
        await commit(one, Put("a", "j", 1))
    assert [*await pairs(one)] == ["k"]


@pytest.mark.parametrize("is_answered", [True, False])
async def test_an_engine_closes_although_the_driver_swallows_a_cancellation(three, monkeypatch, is_answered):
    _, (one, *_) = await three()
    called, records = asyncio.Event(), one.log.database.records

    async def swallowing(after):
        if not called.is_set():
            called.set()
            with suppress(asyncio.CancelledError):
                await asyncio.Future()
            if not is_answered:
                raise database.Silent("no response")
        return await records(after)

    async def step():
        await database.patiently(swallowing, 0)

    one.chores._repeat(step, lambda: 0.001)
    await called.wait()
    async with asyncio.timeout(10):
        await one.close()
