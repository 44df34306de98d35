"""A simulated machine whose system clock can be set wrong while a store runs on it."""

from __future__ import annotations

from kvql_server.system.clock import ManualClock, SystemClock

SECOND = 1_000_000
DAY_S = 86_400
YEAR_S = 365 * DAY_S


class Machine:
    """``passed`` counts microseconds since the start. ``wrong_s`` is the error of the system clock in seconds."""

    def __init__(self, begun: int | None = None) -> None:
        self.begun = ManualClock().now() if begun is None else begun
        self.passed = 0
        self.wrong_s = 0

    def wait(self, seconds: float) -> None:
        self.passed += round(seconds * SECOND)

    @property
    def true(self) -> int:
        """The correct time."""
        return self.begun + self.passed

    def clock(self) -> SystemClock:
        """Create the clock of a process that starts now."""
        return SystemClock(lambda: (self.true + self.wrong_s * SECOND) * 1000, lambda: self.passed * 1000)
