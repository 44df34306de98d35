"""The cache of a server follows its memory setting, and evicts the least recently used states."""

from __future__ import annotations

import pytest
from kvql_server.engines.base import Put, Transaction, Unusable, WholeEntry
from kvql_server.engines.mongodb import recent_log_cache
from kvql_server.engines.mongodb.engine import MongoEngine
from kvql_server.engines.mongodb.state_cache import StateCache
from kvql_server.system.clock import SystemClock

from tests.server.engines.mongodb.engines import settle
from tests.server.engines.mongodb.fake import Connection, FakeMongo, Faults


def entry(size):
    return WholeEntry("x" * size, 1, 1, 0, 0, "", "", None)


def test_the_least_recently_used_state_leaves():
    cache = StateCache(35_000)
    for place in "abc":
        cache.put(place, entry(10_000))
    cache.use("a")
    cache.put("d", entry(10_000))
    cache.put("too large", entry(40_000))
    assert [place for place in (*"abcd", "too large") if place in cache] == ["a", "c", "d"]
    cache.put("a", None)
    cache.discard("acd")
    assert cache.bytes == 0


@pytest.mark.parametrize(("setting", "cached"), [("1MB", 2), ("64MB", 80)])
async def test_its_size_follows_the_setting(monkeypatch, setting, cached):
    monkeypatch.setenv("KVQL_MEMORY_BYTES", setting)
    monkeypatch.setattr(recent_log_cache, "KEPT_BYTES", 0)
    engine = await MongoEngine.open(Connection(FakeMongo(), Faults()), SystemClock())
    keys = [str(number) for number in range(80)]  # 24 MB
    try:
        for key in keys:
            await engine.commit_many([Transaction((), [Put("a", key, "x" * 300_000)])])
            await settle(engine)
        await engine.snapshot().get_many("a", keys)
        assert sum(f"a\0{key}" in engine.window.cache for key in keys) == cached
    finally:
        await engine.close()


async def test_an_invalid_setting_is_named(monkeypatch):
    monkeypatch.setenv("KVQL_MEMORY_BYTES", "much")
    with pytest.raises(Unusable, match="KVQL_MEMORY_BYTES"):
        await MongoEngine.open(Connection(FakeMongo(), Faults()), SystemClock())
