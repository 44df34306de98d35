"""Provide clocks for the store. All parts of the store get the time from such a clock, so that tests can set it.

The *store's time* dates commits, and decides when pairs and history are erased. Erasure can't be undone, so this time
distrusts a forward jump of the system's clock for a minute.

The *statement time* is that of ``now()``, new expiry times and the visibility of pairs. It only differs after a
*pause*: a jump of up to three days that is found when a store is opened. A virtual machine that was paused looks like
this, so statements use the system's clock at once::

                     last commit   opening   a minute later
    store's time     09:00         09:00     17:01
    statement time   09:00         17:00     17:01

The commits of that minute keep their early dates. The clock remembers the latest pause, so that ``AS OF TIMESTAMP`` can
still tell that they hadn't happened yet at 16:55.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import timedelta
from functools import partial
from typing import Final, Protocol

from kvql.support.imports import notice_freezegun
from kvql.support.records import NamedTuple
from kvql_server.system import uptime
from kvql_server.system.logs import logger

COMPARE_US: Final = 100_000
"""The interval, in microseconds, at which the system's clock is compared with the monotonic clock, which nobody can
set."""
SLOWER: Final = 100
"""While the store's clock is ahead of the system's clock, it loses one second in this number of seconds. So it loses an
hour in about four days."""
JUMP_US: Final = 60_000_000
"""One minute, in microseconds. If the system's clock jumps ahead by more than this, the store's clock waits equally
long before it follows."""
LOGGED_US: Final = 5_000_000
"""If the store's time and the system's clock differ by more than this (5 s, in microseconds), a warning is logged."""
PAUSE_MAX_US: Final = 3 * 86_400_000_000
"""The longest jump that counts as a pause. Three days cover a weekend."""
_REAL_TIME: Final = time.time_ns
_IGNORES_PAUSES: Final = ContextVar("kvql_ignores_pauses", default=False)


@contextmanager
def ignoring_pauses() -> Iterator[None]:
    """Make the stores that are opened in the block use the store's time for everything, so that a copy is complete."""
    token = _IGNORES_PAUSES.set(True)
    try:
        yield
    finally:
        _IGNORES_PAUSES.reset(token)


class Clock(Protocol):
    pause_us: int
    """How far the statement time was ahead of the store's time when the clock was last read."""

    def now(self) -> int:
        """Return the store's time in microseconds since 1970 UTC. It never goes back."""

    def statement_time(self) -> int:
        """Return ``now() + pause_us``, which goes back if a pause turns out to have been a wrong clock.

        The paths that every read takes compute this sum themselves, to save a call.
        """

    def store_time_at(self, micros: int) -> int:
        """Convert a time in the past, which may have been computed from ``now()``, for comparison with commit times."""

    def steady(self) -> int:
        """Return a time in microseconds for measuring intervals. It does not change if somebody sets the system's
        clock."""

    def advance_to(self, micros: int) -> None:
        """Set the clock to ``micros``, unless it already shows a later time. A store calls this when it is opened, with
        the newest time in its files. So new commits never get an earlier time than old ones."""


def _steady_clock() -> Callable[[], int]:
    """Return a function that returns nanoseconds from a clock that nobody can set. If possible, this clock also runs
    while the machine sleeps."""
    # the clocks that also run while the machine sleeps: the first on Linux, the second on macOS
    for name in ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC"):
        number = getattr(time, name, None)
        if number is not None:
            return partial(time.clock_gettime_ns, number)
    return time.monotonic_ns


class Reading(NamedTuple):
    """A time, and the machine's uptime at that moment. Both are in microseconds."""

    time: int
    uptime: int

    def at(self, uptime: int) -> int:
        """Return what the same clock shows at another uptime, if nobody sets it."""
        return self.time + uptime - self.uptime


class MachinePause(NamedTuple):
    """What the two clocks showed when a pause was first noticed."""

    store_time: int
    system: Reading

    def is_disproved(self, system: Reading) -> bool:
        """Return whether the system's clock has been set back since, which means that it was merely wrong."""
        return system.time < self.system.at(system.uptime) - LOGGED_US

    def has_skipped(self, micros: int) -> bool:
        """Return whether the store's time passes over this time when it catches up, so that no commit has it."""
        return self.store_time + JUMP_US + LOGGED_US < micros < self.system.time + JUMP_US - LOGGED_US


class SavedClock(NamedTuple):
    """The state that one process passes on to the next during the same boot."""

    trusted: Reading
    """The store's time."""
    doubted: Reading | None = None
    """The system's clock when it was first seen to have jumped ahead, if the store has not followed it yet."""
    pause: MachinePause | None = None


def _is_behind(system: Reading, newest: int) -> bool:
    """Return whether the store's files prove that the system's clock was set back, so that the saved one is better."""
    return system.time < newest - JUMP_US


def _continued(saved: SavedClock, system: Reading, newest: int) -> SavedClock:
    """Return the state at the opening of a store, as if its clock had kept running. ``newest`` is the latest time in
    the store's files."""
    expected = saved.trusted.at(system.uptime)
    doubted = saved.doubted
    if doubted is not None and newest > saved.trusted.at(doubted.uptime) + JUMP_US + LOGGED_US:
        doubted = None  # another process has written since the minute ended, and its clock shows in ``newest``
    if doubted is not None and system.uptime - doubted.uptime >= JUMP_US:
        # Follow the jump as far as both readings confirm it. The clock may have jumped again meanwhile, as it does
        # whenever a virtual machine is resumed.
        expected = max(expected, doubted.at(system.uptime))
        doubted = None
    if system.time > max(expected, newest) + JUMP_US:
        if doubted is None or abs(doubted.at(system.uptime) - system.time) > JUMP_US:
            doubted = system
        return SavedClock(Reading(expected, system.uptime), doubted)
    if _is_behind(system, newest):
        passed = system.uptime - saved.trusted.uptime
        return SavedClock(Reading(expected - passed // SLOWER, system.uptime))
    return SavedClock(system)


class SystemClock:
    """A clock that follows the system's clock, but never goes back.

    If the system's clock is set back, this clock continues with the monotonic clock, 1 % slower, until both agree. If
    the system's clock is set ahead, this clock follows. But if it jumps by more than a minute, this clock waits for a
    minute first, because the store would keep a wrong future time after a single commit.

    With :meth:`resume`, these rules also hold from one process to the next.
    """

    def __init__(self, system: Callable[[], int] = _REAL_TIME, steady: Callable[[], int] | None = None) -> None:
        self.can_resume = system is _REAL_TIME or steady is not None
        """False after :meth:`resume`, and for a simulated time without a matching uptime."""
        self._has_real_uptime = steady is None
        self._uptime_offset = 0
        """The machine's uptime minus the monotonic clock."""
        self._saved: SavedClock | None = None
        self._save: Callable[[SavedClock], None] | None = None
        self._system = system
        self._steady = steady or _steady_clock()
        self._last = self._then = system() // 1000
        self._at = self.steady()  # the time of the monotonic clock when the store's time was ``_then``
        self._compare_at = 0
        self._jumped_at: int | None = None
        self._differs = False
        self.pause_us = 0
        self._pause_limit_us = 0
        """Keeps a further jump, while the store is running, from becoming part of the pause."""
        self._pause: MachinePause | None = None

    def now(self) -> int:
        system = self._system() // 1000
        if self._last <= system < self._compare_at:
            self._last = system
            return system
        return self._compare(system)

    def statement_time(self) -> int:
        return self.now() + self.pause_us

    def store_time_at(self, micros: int) -> int:
        now = self.now()
        pause = self._pause
        if pause is None:
            return micros
        if self.pause_us and micros > now:
            length_us = self.pause_us
        elif pause.has_skipped(micros):
            length_us = pause.system.time - pause.store_time
        else:
            return micros
        return max(micros - length_us, pause.store_time)  # nothing was committed during the pause

    def steady(self) -> int:
        return self._steady() // 1000

    def advance_to(self, micros: int) -> None:
        """Set the clock to ``micros``, unless it already shows a later time. The clock then runs slower until the
        system's clock has caught up."""
        if micros > self.now():
            self._last = self._then = micros
            self._at = self.steady()
            self._compare_at = 0
            self.now()  # call this now, because it logs a warning if the store's time differs from the system's clock

    def recall_pause(self, saved: SavedClock | None, newest: int) -> None:
        """Take over the pause that an earlier process has noticed. This is all that a read-only process needs."""
        steady = self.steady()
        real_uptime = uptime.from_kernel() if self._has_real_uptime else None
        self._uptime_offset = 0 if real_uptime is None else real_uptime - steady
        if saved is not None and saved.pause is not None and not saved.pause.has_skipped(newest):
            self._pause = saved.pause
            self._compare_at = 0  # the next reading checks whether the pause still holds

    def resume(self, saved: SavedClock | None, newest: int, save: Callable[[SavedClock], None]) -> None:
        """Continue the clock of an earlier process. Call this instead of :meth:`advance_to` when the store is opened,
        before anything depends on the time. ``save`` gets the state now, and whenever it changes."""
        self.can_resume = False
        self.recall_pause(saved, newest)
        steady = self.steady()
        system = Reading(self._system() // 1000, steady + self._uptime_offset)
        if saved is None or saved.trusted.uptime > system.uptime + LOGGED_US:
            state = SavedClock(system)
        else:
            state = _continued(saved, system, newest)
        self._last = self._then = state.trusted.time
        self._at = steady
        self._compare_at = 0
        self._jumped_at = None if state.doubted is None else state.doubted.uptime - self._uptime_offset
        self.advance_to(newest)
        jump_us = system.time - state.trusted.time
        if state.doubted is not None and jump_us <= PAUSE_MAX_US + LOGGED_US:
            self._pause_limit_us = 0 if _IGNORES_PAUSES.get() else jump_us + LOGGED_US
            if state.doubted is system:
                self._pause = MachinePause(self._last, system)
            elif self._pause is None or self._pause.system.uptime < state.doubted.uptime - LOGGED_US:
                # a process that was already running has noticed the jump
                self._pause = MachinePause(state.trusted.at(state.doubted.uptime), state.doubted)
        self._save = save
        # A process whose clock is far behind must not slow the store's time down for its successors, which would then
        # take the right time for a jump. So it leaves the saved state alone.
        is_behind = saved is not None and _is_behind(system, newest)
        self._saved = state if is_behind else None
        self._compare(self._system() // 1000)  # this saves the state

    def _save_changes(self, now: int, system: int, steady: int) -> None:
        """Save the state if the next process could not compute it from the last one."""
        assert self._save is not None
        trusted = Reading(now, steady + self._uptime_offset)
        is_doubting = self._jumped_at is not None and now != system
        saved = self._saved
        if saved is not None:
            is_predicted = now > system or abs(saved.trusted.at(trusted.uptime) - now) <= LOGGED_US
            if is_predicted and is_doubting == (saved.doubted is not None):
                return
        doubted = None
        if is_doubting and self._jumped_at is not None:
            doubted = Reading(system - (steady - self._jumped_at), self._jumped_at + self._uptime_offset)
        self._saved = SavedClock(trusted, doubted, self._pause)
        self._save(self._saved)

    def _compare(self, system: int) -> int:
        """Compare the system's clock with the monotonic clock (which nobody can set), and return the store's time."""
        steady = self.steady()
        passed = steady - self._at
        now = self._then + passed
        ahead = now - system
        if ahead > -JUMP_US:
            self._jumped_at = None
        elif self._jumped_at is None:
            self._jumped_at = steady
        if ahead > 0:
            now -= min(ahead, passed // SLOWER)
        elif self._jumped_at is None or steady - self._jumped_at >= JUMP_US:
            now = system
        now = self._last = max(now, self._last)
        if self._jumped_at is None or now >= system:
            self._pause_limit_us = 0
        self.pause_us = max(0, min(system - now, self._pause_limit_us))
        if (
            self._pause is not None
            and not self.pause_us
            and self._pause.is_disproved(Reading(system, steady + self._uptime_offset))
        ):
            self._pause = None
        self._compare_at = system + COMPARE_US if now == system else 0
        # if too little time has passed, do not set the clock, because the correction of 1 % would be rounded to 0
        if now == system or passed >= COMPARE_US:
            self._then, self._at = now, steady
        if self._save is not None:
            self._save_changes(now, system, steady)
        if (abs(now - system) > LOGGED_US) != self._differs:
            self._differs = not self._differs
            self._log_difference(now - system)
        return now

    def _log_difference(self, ahead: int) -> None:
        if not self._differs:
            logger(__name__).warning("the store's time and the system clock agree again")
        elif ahead > 0:
            logger(__name__).warning(
                "the store's time is %s ahead of the system clock; if the system clock is correct, "
                "stop the server and run kvql-server reset-time DIR "
                "(for etcd or MongoDB, first copy the store to a folder)",
                timedelta(seconds=round(ahead / 1_000_000)),
            )
        else:
            logger(__name__).warning(
                "the system clock has jumped ahead by %s; "
                "the store will adopt the new time unless the clock is corrected within a minute",
                timedelta(seconds=round(-ahead / 1_000_000)),
            )


class ProgramClock(SystemClock):
    """The clock of ``:memory:``. It follows ``time.time`` at once, so that a user's test can skip a time to live.

    It never goes back either. If the program does, this clock stays ahead by that much, and makes the same steps.
    """

    def __init__(self, steady: Callable[[], int] | None = None) -> None:
        super().__init__(lambda: int(time.time() * 1e6 + 0.5) * 1000, steady)  # tests replace ``time.time``
        self._ahead = 0
        self._origin = self._last - self._at
        """The real time minus the monotonic one."""

    def _compare(self, system: int) -> int:
        notice_freezegun()  # a test may import it after the application has opened its store
        steady = self.steady()
        passed = steady - self._at
        step = system + self._ahead - self._last
        if step - passed > JUMP_US and abs(system - steady - self._origin) < LOGGED_US:
            self._ahead = 0  # the program is back from the past, and these years must not expire all pairs
        elif abs(step - passed) <= passed // SLOWER:  # time passes by itself
            self._ahead = max(self._ahead - passed // SLOWER, 0)
        now = self._last = max(system + self._ahead, self._last)
        self._ahead = now - system
        self._at = steady
        self._compare_at = 0 if self._ahead else system + COMPARE_US
        return now


class ManualClock:
    """A clock for tests and tools. Its time changes only if the program sets it."""

    pause_us = 0

    def __init__(self, micros: int = 1_767_322_245_000_000) -> None:  # the default is 2026-01-02T02:50:45Z
        self._now = micros

    def now(self) -> int:
        return self._now

    def statement_time(self) -> int:
        return self.now()

    def store_time_at(self, micros: int) -> int:
        return micros

    def steady(self) -> int:
        return self._now

    def advance(self, seconds: float) -> None:
        assert seconds >= 0
        self._now += round(seconds * 1_000_000)

    def advance_to(self, micros: int) -> None:
        self._now = max(self._now, micros)
