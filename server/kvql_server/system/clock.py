"""Provide clocks for the store. All parts of the store get the time from such a clock, so that tests can set it.

A virtual machine that was paused looks the same as one whose clock was set ahead by mistake. So after a forward jump of
up to three days, statements use the system's clock at once. That *statement time* is the time of ``now()``, of new
expiry times and of the visibility of pairs, and commits are never dated earlier (``engines.hashtable.commit_times``).

The *store's time* decides when pairs and history are erased. Erasure can't be undone, so this time doubts a jump for a
minute::

                     before the jump   after it   a minute later
    statement time   09:00             17:00      17:01
    store's time     09:00             09:00      17:01

If the jump is larger, or happens while a server is running, the statement time waits for that minute too.

A machine can also boot with a wrong clock, which NTP corrects soon afterwards. So if a store is opened just after a
reboot, the time since its last use counts as a jump. That is nearly always real *downtime*, so statements follow it at
once however long it is, and nothing is logged.
"""

from __future__ import annotations

import time
from collections.abc import Callable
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
BOOTING_US: Final = 120_000_000
"""The uptime after which a machine is assumed to have set its clock."""
_RELOAD_US: Final = 1_000_000
"""The interval at which a program looks at the state that other programs have saved."""
_REAL_TIME: Final = time.time_ns


class Clock(Protocol):
    pause_us: int
    """How far the statement time was ahead of the store's time when the clock was last read."""

    def now(self) -> int:
        """Return the store's time in microseconds since 1970 UTC. It never goes back."""

    def statement_time(self) -> int:
        """Return ``now() + pause_us``, which goes back if a pause turns out to have been a wrong clock.

        The paths that every read takes compute this sum themselves, to save a call.
        """

    def follow_pauses(self) -> None:
        """Let the statement time follow a pause at any time, and not only one that is found when a store is opened."""

    def boot(self) -> tuple[str, int]:
        """Return the ID of the machine's boot, or "" if it is unknown, and the time of that boot according to the
        system's clock. That time moves whenever the clock is set."""

    def steady(self) -> int:
        """Return a time in microseconds for measuring intervals. It does not change if somebody sets the system's
        clock."""

    def advance_to(self, micros: int) -> None:
        """Set the clock to ``micros``, unless it already shows a later time. A store calls this when it is opened, with
        the newest trusted time in its files."""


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


class SavedClock(NamedTuple):
    """The state that one process passes on to the next during the same boot."""

    trusted: Reading
    """The store's time."""
    doubted: Reading | None = None
    """The system's clock when it was first seen to have jumped ahead, if the store has not followed it yet."""
    is_downtime: bool = False
    """Whether that jump is the time across a reboot."""


class ClockFile(Protocol):
    """The place where the processes of a store share a ``SavedClock``."""

    def read(self) -> SavedClock | None: ...

    def time_before_reboot(self) -> int:
        """Return the latest time that a process saved during an earlier boot, or 0."""

    def write(self, state: SavedClock) -> None: ...


def _is_behind(system: Reading, newest: int) -> bool:
    """Return whether the store's files prove that the system's clock was set back, so that the saved one is better."""
    return system.time < newest - JUMP_US


def _continued(saved: SavedClock, system: Reading, newest: int) -> SavedClock:
    """Return the state at the opening of a store, as if its clock had kept running. ``newest`` is the latest trusted
    time in the store's files."""
    expected = saved.trusted.at(system.uptime)
    doubted = saved.doubted
    # a clock that has since been set back still shows the same downtime, or a part of it
    is_downtime = saved.is_downtime and doubted is not None and system.time <= doubted.at(system.uptime) + JUMP_US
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
        return SavedClock(Reading(expected, system.uptime), doubted, is_downtime)
    if _is_behind(system, newest):
        passed = system.uptime - saved.trusted.uptime
        return SavedClock(Reading(expected - passed // SLOWER, system.uptime))
    return SavedClock(system)


def _first_of_boot(before: int, system: Reading, newest: int) -> SavedClock:
    """Return the state for the first process since the machine booted. ``before`` is ``time_before_reboot``."""
    last_use = max(before, newest)
    if before and system.uptime < BOOTING_US and system.time > last_use + JUMP_US:
        return SavedClock(Reading(last_use, system.uptime), system, is_downtime=True)
    return SavedClock(system)


def _pause_limit(jump_us: int) -> int:
    """Return how far the statement time may run ahead after a jump, or 0 if the jump is too large for a pause."""
    return jump_us + LOGGED_US if jump_us <= PAUSE_MAX_US + LOGGED_US else 0


class SystemClock:
    """A clock that follows the system's clock, but never goes back.

    If the system's clock is set back, this clock continues with the monotonic clock, 1 % slower, until both agree. If
    the system's clock is set ahead, this clock follows. But if it jumps by more than a minute, this clock waits for a
    minute first, because a wrong future time would erase pairs and history.

    With :meth:`resume`, these rules also hold from one process to the next.
    """

    def __init__(self, system: Callable[[], int] = _REAL_TIME, steady: Callable[[], int] | None = None) -> None:
        self.can_resume = system is _REAL_TIME or steady is not None
        """False once a writer has called :meth:`resume`, and for a simulated time without a matching uptime."""
        self._has_real_uptime = steady is None
        self._uptime_offset = 0
        """The machine's uptime minus the monotonic clock."""
        self._saved: SavedClock | None = None
        self._file: ClockFile | None = None
        self._reload_at = 0
        self._system = system
        self._steady = steady or _steady_clock()
        self._last = self._then = system() // 1000
        self._at = self.steady()  # the time of the monotonic clock when the store's time was ``_then``
        self._compare_at = 0
        self._doubted: Reading | None = None
        self._is_downtime = False
        self._differs = False
        self.pause_us = 0
        self._pause_limit_us = 0
        """The length of the pause that statements follow. A further jump only counts if ``_follows_pauses``."""
        self._follows_pauses = False

    def now(self) -> int:
        system = self._system() // 1000
        if self._last <= system < self._compare_at:
            self._last = system
            return system
        return self._compare(system)

    def statement_time(self) -> int:
        return self.now() + self.pause_us

    def follow_pauses(self) -> None:
        self._follows_pauses = True

    def boot(self) -> tuple[str, int]:
        return uptime.boot(), self._system() // 1000 - self._uptime(self.steady())

    def _uptime(self, steady: int) -> int:
        return (uptime.from_kernel() if self._has_real_uptime else None) or steady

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

    def resume(self, file: ClockFile, newest: int, *, may_write: bool) -> None:
        """Continue the clock of an earlier process. Call this instead of :meth:`advance_to` when the store is opened,
        before anything depends on the time. The file gets the state now, and whenever it changes."""
        if self._file is not None and not may_write:  # a read-only store has been reloaded
            self.advance_to(newest)
            return
        self.can_resume = not may_write  # a store on a full disk may be opened for writing later
        steady = self.steady()
        system = Reading(self._system() // 1000, self._uptime(steady))
        self._uptime_offset = system.uptime - steady
        saved = file.read()
        if saved is None or saved.trusted.uptime > system.uptime + LOGGED_US:
            state = _first_of_boot(file.time_before_reboot(), system, newest)
        else:
            state = _continued(saved, system, newest)
        jump_us = system.time - max(state.trusted.time, newest)
        self._pause_limit_us = 0 if state.doubted is None else _pause_limit(jump_us)
        if not may_write and state.doubted is None:
            state = SavedClock(system)
        elif state.is_downtime or not may_write:  # a reader could not record that a large jump has lasted
            self._pause_limit_us = jump_us + LOGGED_US
        self._last = self._then = state.trusted.time
        self._at = steady
        self._compare_at = 0
        self._doubted = state.doubted
        self._is_downtime = state.is_downtime
        self.advance_to(newest)
        self._file = file
        self._reload_at = steady + _RELOAD_US
        # A process whose clock is far behind must not slow the store's time down for its successors, which would then
        # take the right time for a jump. So it leaves the saved state alone.
        is_behind = saved is not None and _is_behind(system, newest)
        self._saved = state if is_behind else None
        self._compare(self._system() // 1000)  # this saves the state

    def _reload(self, now: int, system: Reading) -> int:
        """Take over what another program has found out about a jump since, and return the store's time."""
        assert self._file is not None
        saved = self._file.read()
        known = self._saved
        if saved is None or known is None or saved == known or saved.trusted.uptime < known.trusted.uptime - LOGGED_US:
            return now
        self._saved = saved
        self._doubted = saved.doubted
        return max(now, min(system.time, saved.trusted.at(system.uptime)))

    def _save_changes(self, now: int, system: Reading) -> None:
        """Save the state if the next process could not compute it from the last one."""
        assert self._file is not None
        saved = self._saved
        if saved is not None:
            is_predicted = now > system.time or abs(saved.trusted.at(system.uptime) - now) <= LOGGED_US
            if is_predicted and saved.doubted == self._doubted:
                return
        self._saved = SavedClock(Reading(now, system.uptime), self._doubted, self._is_downtime)
        self._file.write(self._saved)

    def _compare(self, system: int) -> int:
        """Compare the system's clock with the monotonic clock (which nobody can set), and return the store's time."""
        steady = self.steady()
        reading = Reading(system, steady + self._uptime_offset)
        passed = steady - self._at
        now = self._then + passed
        is_new_jump = system - now >= JUMP_US and self._doubted is None
        if self._file is not None and self._follows_pauses and (is_new_jump or steady >= self._reload_at):
            self._reload_at = steady + _RELOAD_US
            now = self._reload(now, reading)
        if self._doubted is not None and reading.uptime - self._doubted.uptime >= JUMP_US:
            now = max(now, min(system, self._doubted.at(reading.uptime)))  # a further jump needs its own minute
            self._doubted = None
            self._is_downtime = False
        self._doubted = (self._doubted or reading) if system - now >= JUMP_US else None
        if now > system:
            now -= min(now - system, passed // SLOWER)
        elif self._doubted is None:
            now = system
        now = self._last = max(now, self._last)
        if self._doubted is None:
            self._pause_limit_us = 0
            self._is_downtime = False
        elif self._follows_pauses:
            self._pause_limit_us = _pause_limit(system - now) or self._pause_limit_us
        self.pause_us = max(0, min(system - now, self._pause_limit_us))
        self._compare_at = system + COMPARE_US if now == system else 0
        # if too little time has passed, do not set the clock, because the correction of 1 % would be rounded to 0
        if now == system or now - self._then >= COMPARE_US:
            self._then, self._at = now, steady
        if self._file is not None:
            self._save_changes(now, reading)
        if (abs(now - system) > LOGGED_US) != self._differs and not self._is_downtime:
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

    def now(self) -> int:
        # The detour through ``_system`` and its nanoseconds would cost a GET several percent.
        system = int(time.time() * 1e6 + 0.5)
        if self._last <= system < self._compare_at:
            self._last = system
            return system
        return self._compare(system)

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

    def follow_pauses(self) -> None:
        """Do nothing, because this clock doubts no jump."""

    def boot(self) -> tuple[str, int]:
        return "", 0

    def steady(self) -> int:
        return self._now

    def advance(self, seconds: float) -> None:
        assert seconds >= 0
        self._now += round(seconds * 1_000_000)

    def advance_to(self, micros: int) -> None:
        self._now = max(self._now, micros)
