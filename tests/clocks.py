"""Control the time of the stores in the test's own process."""

import time
from datetime import UTC, datetime

from kvql_server.system.clock import ProgramClock, SystemClock

CLOCKS = (SystemClock, ProgramClock)
"""The clocks of on-disk stores and of ``:memory:``. Each has its own ``now``."""


def freeze(monkeypatch, now_us):
    for clock in CLOCKS:
        monkeypatch.setattr(clock, "now", lambda _: now_us)


def advance(monkeypatch, seconds):
    for clock in CLOCKS:
        monkeypatch.setattr(clock, "now", lambda self, real=clock.now: real(self) + seconds * 1_000_000)


def set_back(monkeypatch, day: str):
    """Let the clocks run from midnight UTC on ``day``, so that the history of a saved store doesn't expire."""
    advance(monkeypatch, int(datetime.fromisoformat(day).replace(tzinfo=UTC).timestamp() - time.time()))
