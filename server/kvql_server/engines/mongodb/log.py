"""Follow the log: learn of new records, and put them into the window.

A server stops for good if the log no longer has its newest record, or if its clock is far ahead of MongoDB's. All its
writes pass through ``Log.change``, which checks both.

The store's time follows whichever server is furthest ahead, so expiry is only as accurate as the servers' clocks. An
expired pair counts towards quotas until upkeep has removed it.

The health endpoint returns 503 once the shard that holds the log has been silent for ``SILENT_S``. It doesn't check the
other shards.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Iterable
from datetime import timedelta
from typing import Any, Final, NoReturn, TypeVar

from kvql_server.engines import base
from kvql_server.engines.mongodb.database import RESTORED, Database, Gathered, patiently
from kvql_server.engines.mongodb.recent_log_cache import KEPT_BYTES, Logged, Window
from kvql_server.engines.mongodb.records import Record
from kvql_server.system.clock import Clock

T = TypeVar("T")
_LOG: Final = logging.getLogger("kvql.server")
SKEW_US: Final = 10_000_000
"""The most by which the system's clock may differ from MongoDB's."""
CHECKED_US: Final = 500_000
"""For how long a server relies on a check of the log and the clock."""
SILENT_S: Final = 3.0
"""MongoDB counts as unavailable if a check has had no answer for so many seconds."""
PROBE_S: Final = 2.0
PROBES_MAX: Final = 9
"""After so many unanswered probes, the server counts as cut off. That is about 24 seconds after the last answer: twice
the time of an election, but before requests fail (``PATIENCE_S``)."""


def _system_us() -> int:
    return time.time_ns() // 1000


def _wrong_clock(ahead_us: int) -> str:
    by, side = timedelta(seconds=round(abs(ahead_us) / 1_000_000)), "ahead of" if ahead_us > 0 else "behind"
    return f"the system clock is {by} {side} MongoDB's, so pairs could expire early; synchronize the clocks"


async def check_clock(database: Database) -> None:
    """Raise ``Unusable`` if the clocks differ too much. The duration of the call does not count."""
    before, theirs, after = _system_us(), await database.now(), _system_us()
    if not before - SKEW_US <= theirs <= after + SKEW_US:
        raise base.Unusable(_wrong_clock(after - theirs))


class Log:
    def __init__(self, database: Database, window: Window, clock: Clock) -> None:
        self.database, self.window, self.clock = database, window, clock
        self.listeners: list[Callable[[Record, list[Logged]], None]] = []
        self._checked_us = 0
        """When the last successful check began. This is the system's time, so that a jump causes a new check."""
        self._silent_s: float | None = None
        """When the first check began that was not answered."""
        self._lost_probes = 0
        self.confirmed_s = 0.0
        """The window has all commits that were confirmed before this time of ``time.monotonic``."""
        self.confirmed_us = self.known_until = 0
        """The same moment by ``Clock.steady``; and by ``Clock.now``, but also for reads that could be stale."""
        self.confirming: Gathered[None, None] = Gathered(self._confirm)
        self.polling: Gathered[None, None] = Gathered(self._poll)

    async def current(self, since_s: float | None = None) -> None:
        if since_s is None or since_s >= self.confirmed_s:
            await self.confirming.ask(None)

    async def _confirm(self, _: object) -> None:
        begun = self._now()
        if await patiently(self._check):
            await self._poll(None)
        self._confirmed(*begun)

    async def _check(self) -> bool:
        """Check the log and the clock, and read the next records. Return whether more may follow."""
        head, system_us = self.window.head, _system_us()
        self._silent_s = self._silent_s or time.monotonic()
        newest = await self.database.newest(head.slot, head.time)
        self._silent_s = None
        self._lost_probes = 0
        if system_us > newest.now + SKEW_US + 1_000_000:
            self._fail(_wrong_clock(system_us - newest.now))
        if self.database.failed or (newest.slot <= head.slot and newest[:2] != (head.slot, head.time)):
            self._fail(RESTORED)
        more = newest.slot > head.slot and await self._read_next()
        self._checked_us = system_us
        return more

    @property
    def is_checked(self) -> bool:
        return abs(_system_us() - self._checked_us) < CHECKED_US and not self.database.failed

    async def check(self) -> None:
        """Check the log and the clock, unless this has just happened."""
        if not self.is_checked:
            await self.current()

    @property
    def is_answered(self) -> bool:
        return self._silent_s is None or time.monotonic() < self._silent_s + SILENT_S

    @property
    def is_cut_off(self) -> bool:
        return self._lost_probes >= PROBES_MAX

    async def probe(self) -> None:
        """While a check has no answer, try a new, short call. The check may still wait for a primary that was
        replaced, so its silence alone would make an election look like a lost network."""
        if self.is_answered:
            return
        try:
            async with asyncio.timeout(PROBE_S):
                if self._lost_probes < PROBES_MAX - 1:
                    await patiently(self.database.header)  # a primary without its majority cannot answer this
                else:
                    # Such a primary has stepped down by now. One that still answers a plain read is slow for all
                    # servers, or locked for a backup.
                    await patiently(self.database.time_of, self.window.head.last)
        except TimeoutError:
            self._lost_probes += 1
            if self._lost_probes == PROBES_MAX:
                _LOG.warning("MongoDB is not responding; waiting clients will try another server")
        else:
            self._lost_probes = 0

    async def change(self, call: Callable[..., Awaitable[T]], *arguments: Any) -> T:
        """Repeat a call that writes until it is answered. A MongoDB that was silent may come back with older data."""
        is_repeat = False

        async def checked() -> T:
            nonlocal is_repeat
            is_due, is_repeat = is_repeat or not self.is_checked, True
            if is_due:
                await self._check()
            return await call(*arguments)

        return await patiently(checked)

    def _fail(self, why: str) -> NoReturn:
        self.database.failed = self.database.failed or why
        raise base.Unreachable(self.database.failed)

    def _now(self) -> tuple[float, int, int]:
        return time.monotonic(), self.clock.steady(), self.clock.now()

    def _confirmed(self, monotonic_s: float, steady: int, now: int) -> None:
        self.confirmed_s, self.confirmed_us = max(self.confirmed_s, monotonic_s), max(self.confirmed_us, steady)
        self.known_until = max(self.known_until, now)

    async def _poll(self, _: object) -> None:
        now = self.clock.now()
        while await patiently(self._read_next):
            if self.window.lag_bytes > KEPT_BYTES:
                await self.look_at_marks()  # a server that is far behind must not keep all that it has missed
        self.known_until = max(self.known_until, now)

    async def _read_next(self) -> bool:
        head = self.window.head
        found, more = await self.database.records(head.slot, head.time)
        if found and found[0].slot == head.slot:
            self._fail(RESTORED)
        self.take(found)
        return more

    async def reach(self, *, slot: int = 0, revision: int = 0) -> None:
        """Follow the log up to a slot and a revision that are known to exist."""
        asking = self.polling
        while self.window.head.slot < slot or self.window.head.last < revision:
            await asking.ask(None)
            asking = self.confirming

    async def has_reached(self, revision: int, time_us: int) -> bool:
        """Return whether the commits up to ``revision`` belong to the log whose newest record once had this time."""
        then = await patiently(self.database.record_at, time_us)
        if then is None:  # that part of the log has been deleted
            return self.window.head.horizon >= revision
        if then[1] >= revision:
            return True
        # The commit is later than that record. A restore stops every server, so there was none in between if the
        # same sequencer has written both.
        committed_us = await patiently(self.database.time_of, revision)
        later = None if committed_us is None else await patiently(self.database.record_at, committed_us)
        return later is not None and await self._sequencer_of(then[0]) == await self._sequencer_of(later[0])

    async def _sequencer_of(self, slot: int) -> str:
        found, _ = await patiently(self.database.records, slot)
        return found[0].by

    async def append(self, record: Record) -> None:
        """Try to append the next record. Afterwards the window has the record of its slot, whoever has written it."""
        begun = self._now()
        try:
            is_appended = await self.change(self.database.append, record, self.window.head.time)
        except base.Refused as e:
            e.has_written_nothing = not e.is_repeat
            raise
        if is_appended:
            self.take([record])
            self._confirmed(*begun)  # the slot was free, so the log ended before it
        else:
            await self.reach(slot=record.slot)

    def take(self, found: Iterable[Record]) -> None:
        for record in found:
            if record.slot > self.window.head.slot + 1:
                self._fail(
                    f"record {self.window.head.slot + 1} is missing from the store's log; restart this server if it "
                    "was disconnected for longer than the log is kept, or otherwise stop all servers and restore a "
                    "backup"
                )
            if record.slot > self.window.head.slot:
                self.clock.advance_to(record.time)
                groups = self.window.take(record)
                for listener in self.listeners:
                    listener(record, groups)

    async def look_at_marks(self) -> list[int]:
        """Find out up to which slot the log is applied. Return the known slots after it that are not applied."""
        marks = await patiently(self.database.marks, self.window.applied.slot)
        waiting = [slot for slot, is_applied in marks if not is_applied]
        self.window.advance(waiting[0] - 1 if waiting else marks[-1][0] if marks else 0)
        return [slot for slot in waiting if self.window.applied.slot < slot <= self.window.head.slot]
