"""The wheel finds the pairs that have expired."""

from __future__ import annotations

import random

import pytest
from kvql_server.engines import base
from kvql_server.engines.hashtable import expiry, memory
from kvql_server.engines.hashtable.expiry import ExpiryWheel
from kvql_server.system.clock import ManualClock

SECOND = 1_000_000


@pytest.mark.parametrize("seed", range(20))
def test_the_wheel_finds_what_a_search_finds(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expiry, "_GONE_MAX", 3)
    choose, wheel, now = random.Random(seed), ExpiryWheel(), 0
    expected: dict[str, int] = {}
    for _ in range(2_000):
        key, chance = f"k{choose.randrange(30)}", choose.random()
        if chance < 0.8 and key in expected:
            wheel.discard("a", key, expected.pop(key))
        if chance < 0.6:
            expected[key] = now + choose.randrange(5 * SECOND)
            wheel.add("a", key, expected[key])
        elif chance > 0.9:
            now += choose.randrange(SECOND)
            assert wheel.earliest <= min(expected.values(), default=expiry.NEVER)
            due = {key: time for key, time in expected.items() if time <= now}
            found = wheel.take_due(now, choose.randrange(1, 9))
            assert len(found) == len({key for _, key, _ in found}) and bool(found) == bool(due)
            assert all(due[key] == time for _, key, time in found)
            for _, key, _ in found:
                del expected[key]
    while found := wheel.take_due(expiry.NEVER, 7):
        for _, key, _ in found:
            del expected[key]
    assert not expected


@pytest.mark.long
def test_a_pair_that_is_written_all_the_time_needs_little_memory() -> None:
    """The server stores the outcome of a client's last write for a day."""
    wheel = ExpiryWheel()
    for second in range(24 * 3600):
        wheel.discard("$system", "outcome", (second - 1) * SECOND)
        wheel.add("$system", "outcome", second * SECOND)
    assert len(wheel._buckets) < 10 and len(wheel._numbers) < 2_000


def test_a_commit_is_dated_after_the_expiry_that_it_causes() -> None:
    class RunningClock(ManualClock):
        def now(self) -> int:
            self.advance(0.001)
            return super().now()

    clock = RunningClock()
    wal = memory.new_log(clock)
    wal.commit_many([base.Transaction((), [base.Put("a", "k", 1, clock.now() + SECOND)])], ())
    clock.advance(2)
    wal.commit_many([base.Transaction((), [base.Put("a", "k", 2)])], ())
    assert wal.removals == 1
    assert wal.store.commit_time == clock.now() - 1_000  # the latest reading, so no commit has a later time
