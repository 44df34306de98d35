"""Follow the log: learn of new records, and put them into the window."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from kvql_server.engines import base
from kvql_server.engines.mongodb.database import Database, Gathered, patiently
from kvql_server.engines.mongodb.records import Record
from kvql_server.engines.mongodb.window import KEPT_BYTES, Logged, Window
from kvql_server.system.clock import Clock


class Log:
    def __init__(self, database: Database, window: Window, clock: Clock) -> None:
        self.database, self.window, self.clock = database, window, clock
        self.listeners: list[Callable[[Record, list[Logged]], None]] = []
        self.failed: str | None = None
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
        if await patiently(self.database.has_after, self.window.head.slot):
            await self._poll(None)
        self._confirmed(*begun)

    def _now(self) -> tuple[float, int, int]:
        return time.monotonic(), self.clock.steady(), self.clock.now()

    def _confirmed(self, monotonic_s: float, steady: int, now: int) -> None:
        self.confirmed_s, self.confirmed_us = max(self.confirmed_s, monotonic_s), max(self.confirmed_us, steady)
        self.known_until = max(self.known_until, now)

    async def _poll(self, _: object) -> None:
        now, more = self.clock.now(), True
        while more:
            found, more = await patiently(self.database.records, self.window.head.slot)
            self.take(found)
            if more and self.window.lag_bytes > KEPT_BYTES:
                await self.look_at_marks()  # a server that is far behind must not keep all that it has missed
        self.known_until = max(self.known_until, now)

    async def reach(self, *, slot: int = 0, revision: int = 0) -> None:
        """Follow the log up to a slot and a revision that are known to exist."""
        asking = self.polling
        while self.window.head.slot < slot or self.window.head.last < revision:
            await asking.ask(None)
            asking = self.confirming

    async def append(self, record: Record) -> None:
        """Try to append a record. Afterwards the window has the record of its slot, whoever has written it."""
        begun = self._now()
        if await patiently(self.database.append, record):
            self.take([record])
            self._confirmed(*begun)  # the slot was free, so the log ended before it
        else:
            await self.reach(slot=record.slot)

    def take(self, found: Iterable[Record]) -> None:
        for record in found:
            if record.slot > self.window.head.slot + 1:
                self.failed = "this server was away for longer than MongoDB keeps the log; start it again"
                raise base.Unreachable(self.failed)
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
