"""The store's time advances at the speed of the monotonic clock, even if the system clock is changed."""

from __future__ import annotations

import logging
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from kvql_server.engines.base import Put
from kvql_server.system.clock import JUMP_US, SystemClock

from tests.folders import as_server
from tests.hash_tables import commit, state_of
from tests.machine import DAY_S, SECOND, YEAR_S, Machine


def test_it_starts_with_the_system_time() -> None:
    before = time.time_ns() // 1000
    clock = SystemClock()
    assert before <= clock.now() <= clock.now() <= time.time_ns() // 1000 + 1


JUMPS = st.sampled_from([0, 1, -1, 30, -30, 3600, -3600, DAY_S, -DAY_S, 10 * YEAR_S, -10 * YEAR_S])


@pytest.mark.guarantee("commit-order")
@pytest.mark.long
@given(st.lists(st.tuples(JUMPS, st.sampled_from([0.001, 0.7, 3, 11, 1800]), st.integers(1, 5)), max_size=20))
def test_it_always_advances(moves: list[tuple[int, float, int]]) -> None:
    """It advances at normal speed or up to 1 % slower. It is faster only to catch up with the system clock: at once
    if that is less than a minute ahead, and otherwise only as far as a reading from a minute ago confirms."""
    machine = Machine()
    clock = machine.clock()
    last = clock.now()
    readings: list[tuple[int, int]] = []
    for wrong_s, seconds, times in moves:
        machine.wrong_s = wrong_s
        for _ in range(times):
            machine.wait(seconds)
            now, system = clock.now(), machine.true + wrong_s * SECOND
            assert now - last >= seconds * SECOND * 0.98 - 1000
            if now - last > seconds * SECOND + 1000:
                confirmed = [
                    min(system, machine.true + ahead) for at, ahead in readings if at <= machine.passed - JUMP_US
                ]
                steady = last + round(seconds * SECOND)
                assert now in confirmed or (now == system and system - max([steady, *confirmed]) < JUMP_US + 1000)
            readings.append((machine.passed, wrong_s * SECOND))
            last = now


def test_it_slows_down_until_the_system_clock_catches_up() -> None:
    machine = Machine()
    clock = machine.clock()
    machine.wrong_s = -3600
    for _ in range(3600):
        machine.wait(1)
        clock.now()
    assert clock.now() == machine.true - 36 * SECOND, "it was 1 % slower"
    for _ in range(100):
        machine.wait(3600)
        clock.now()
    assert clock.now() == machine.true - 3600 * SECOND


@pytest.mark.guarantee("commit-order")
def test_a_system_clock_that_is_years_ahead_for_a_moment_is_not_followed() -> None:
    machine = Machine()
    clock = machine.clock()
    machine.wrong_s = 10 * YEAR_S
    for _ in range(59):
        machine.wait(1)
        assert clock.now() == machine.true
    machine.wrong_s = 0
    machine.wait(100)
    assert clock.now() == machine.true


def test_a_system_clock_that_stays_ahead_is_followed_after_a_minute(caplog: pytest.LogCaptureFixture) -> None:
    machine = Machine()
    clock = machine.clock()
    machine.wrong_s = DAY_S
    for _ in range(61):
        machine.wait(1)
        clock.now()
    assert clock.now() == machine.true + DAY_S * SECOND
    assert [record.getMessage() for record in caplog.records] == [
        "the system clock has jumped ahead by 1 day, 0:00:00; the store will adopt the new time unless the clock is "
        "corrected within a minute",
        "the store's time and the system clock agree again",
    ]


def test_a_difference_is_logged_when_it_begins_and_when_it_ends(caplog: pytest.LogCaptureFixture) -> None:
    machine = Machine()
    clock = machine.clock()
    machine.wrong_s = -7200
    for _ in range(100):
        machine.wait(1)
        clock.now()
    (logged,) = caplog.records
    assert logged.levelno == logging.WARNING
    assert logged.getMessage().startswith("the store's time is 2:00:00 ahead of the system clock")
    machine.wrong_s = 0
    for _ in range(100):
        machine.wait(1)
        clock.now()
    assert len(caplog.records) == 2 and caplog.records[1].getMessage().endswith("agree again")


@pytest.mark.guarantee("commit-order")
@pytest.mark.parametrize("wrong_s", [-DAY_S, 10 * YEAR_S])
def test_pairs_expire_and_checkpoints_run_while_the_clock_is_wrong(tmp_path: Path, wrong_s: int) -> None:
    """Write a pair that lives for a second while the system clock is wrong, then restart the server."""
    machine = Machine()
    engine = as_server(tmp_path, clock=machine.clock(), checkpoint_interval_s=5)
    commit(engine, Put("a", "there", 1))
    machine.wait(1)
    machine.wrong_s = wrong_s
    commit(engine, Put("a", "short", 1, engine._clock.now() + SECOND))
    machine.wait(0.9)
    assert state_of(engine) == {"there": 1, "short": 1}
    machine.wait(0.2)
    assert state_of(engine) == {"there": 1}
    machine.wrong_s = 0 if wrong_s > 0 else wrong_s
    engine.tick()
    assert not list(tmp_path.glob("layer-*"))
    machine.wait(5)
    engine.tick()
    assert list(tmp_path.glob("layer-*"))
    engine.close_now()


def test_a_store_that_is_years_ahead_keeps_its_time(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    machine = Machine()
    machine.wrong_s = 10 * YEAR_S
    engine = as_server(tmp_path, clock=machine.clock())
    commit(engine, Put("a", "k", 1))
    engine.close_now()
    machine.wrong_s = 0
    engine = as_server(tmp_path, clock=machine.clock(), checkpoint_interval_s=5)
    assert "3650 days, 0:00:00 ahead" in caplog.text and "kvql-server reset-time" in caplog.text
    commit(engine, Put("a", "short", 1, engine._clock.now() + SECOND))
    machine.wait(1.1)
    assert state_of(engine) == {"k": 1}
    machine.wait(5)
    engine.tick()
    assert list(tmp_path.glob("layer-*"))
    engine.close_now()
