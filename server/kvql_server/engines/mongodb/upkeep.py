"""Do the work of a server that no request waits for: follow and apply the log, remove expired pairs, delete old states.

The sequencer's server sweeps and deletes. Every other server does so too if the work is overdue.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from kvql_server.engines import base
from kvql_server.engines.mongodb import erasing, reading, scrubbing
from kvql_server.engines.mongodb.commit_validation import Draft
from kvql_server.engines.mongodb.database import Gathered, patiently, started
from kvql_server.engines.mongodb.purges import Purge
from kvql_server.engines.mongodb.records import EVERYWHERE, HIDDEN, NEVER, encode, span_of, storage_of
from kvql_server.engines.mongodb.sequencer import Proposal

if TYPE_CHECKING:
    from kvql_server.engines.mongodb.engine import MongoEngine

_LOG: Final = logging.getLogger("kvql.server")
POLL_S, WATCHED_POLL_S, APPLY_S, SWEEP_S, SAVE_S, CHECK_S = 0.25, 0.05, 0.2, 0.1, 5.0, 1.0
OVERDUE_US: Final = 2_000_000
DELETE_US: Final = 600_000_000
"""The interval at which old states are deleted."""
ANNOUNCE_S: Final = 2 * POLL_S
"""For how long the marks of a PURGE stay in the log at least."""
ERASE_OVERDUE_S: Final = 20.0


class Upkeep:
    def __init__(self, engine: MongoEngine) -> None:
        self._engine, self._log, self._window, self._clock = engine, engine.log, engine.log.window, engine.log.clock
        self.sweeping: Gathered[None, bool] = Gathered(self._sweep)
        self.erasing: Gathered[None, None] = Gathered(self._erase)
        self._saved = self._window.applied.slot
        self._begun_us = self._clock.steady()
        """When this server last tried to delete old states, or saw another one begin."""
        self._horizon = self._window.head.horizon
        self._maintains = False
        self._tasks: list[asyncio.Task[None]] = []
        self._repeat(self._poll, lambda: WATCHED_POLL_S if engine.watches.waiting else POLL_S)
        self._repeat(self._log.check, lambda: CHECK_S)
        self._repeat(self._log.probe, lambda: POLL_S)
        self._repeat(engine.applier.step, lambda: APPLY_S)
        self._repeat(self._save_if_due, lambda: SAVE_S)

    def maintain(self) -> None:
        """Begin to remove and delete. The engine must know by now how much history each namespace keeps."""
        if not self._maintains:
            self._maintains = True
            self._repeat(self._sweep_if_due, lambda: SWEEP_S)
            self._repeat(self._delete_if_due, lambda: SAVE_S)
            self._repeat(self._erase_if_overdue, lambda: SAVE_S)

    def _repeat(self, step: Callable[[], Awaitable[bool | None]], pause_s: Callable[[], float]) -> None:
        async def run() -> None:
            while True:
                await asyncio.sleep(pause_s())
                try:
                    with suppress(base.EngineError):  # ``patiently`` has logged it
                        while await step():
                            pass
                except Exception:  # noqa: BLE001 - the exception is logged, and the step soon runs again
                    _LOG.exception("background maintenance failed and will be retried")

        self._tasks.append(started(run()))

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _poll(self) -> None:
        if self._clock.now() - self._log.known_until >= WATCHED_POLL_S * 500_000:
            await self._log.polling.ask(None)

    async def _save_if_due(self) -> None:
        if self._engine.sequencer.leads:
            await self.save()

    async def save(self) -> None:
        # A server that starts must still read the record of an unfinished PURGE, to learn what to hide.
        if (slot := self._window.applied.slot) > self._saved and not self._unfinished:
            await self._log.change(self._log.database.save, slot, encode(self._window.checkpoint()))
            self._saved = slot

    # ── expiry ────────────────────────────────────────────────────────────────────────────────────────────────

    async def _sweep_if_due(self) -> bool:
        is_due = self._clock.now() >= self._window.due + (0 if self._engine.sequencer.leads else OVERDUE_US)
        return is_due and not self._engine.held and await self.sweeping.ask(None)

    async def _sweep(self, _: object) -> bool:
        """Remove some expired pairs. Return whether there may be many more."""
        due, bound = await self._engine.reader.expiring(EVERYWHERE, self._clock.now(), NEVER)
        if not due:
            self._window.due = bound
            return False
        storages = {storage_of(place).partition(HIDDEN)[0] for place in due}
        most = min(reading.EXPIRING_MAX, *map(self._engine.reader.page_size, storages))
        due = due[:most]

        async def remove(draft: Draft) -> tuple[int, list[str]]:
            await draft.expire(due)
            # TRUNCATE leaves documents behind, which would be found again and again
            return draft.base, [
                place for place in due if type(draft.states[place]) is base.WholeEntry and not draft.present(place)
            ]

        (revision, cleared), _ = await self._engine.drafted(remove)
        if cleared:
            await self._log.change(self._log.database.unexpire, cleared, revision)
        return len(due) == most

    # ── erasing ───────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def _unfinished(self) -> list[Purge]:
        return self._window.purges.after(self._window.head.erased)

    async def _erase_if_overdue(self) -> None:
        """Finish a PURGE whose server seems to have stopped."""
        wait_s = ERASE_OVERDUE_S * (1 if self._engine.sequencer.leads else 3)
        if any(time.monotonic() > purge.seen_s + wait_s for purge in self._unfinished):
            await self.erasing.ask(None)

    async def _erase(self, _: object) -> None:
        """Remove the states that the unfinished purges have marked from the database, oldest purge first."""
        for purge in self._unfinished:
            # Let the other servers read the marks before these are removed, so that their watches learn the keys.
            await asyncio.sleep(purge.seen_s + ANNOUNCE_S - time.monotonic())
            if purge.last > self._window.head.erased:
                await self._engine.applier.apply_until(purge.slot)
                await erasing.erase(self._log, purge)
            while purge.last > self._window.head.erased:  # a server that has just stopped sequencing ignores this
                await self._engine.sequencer.sending.ask(Proposal(self._window.head.slot, erased=purge.last))

    # ── deleting ──────────────────────────────────────────────────────────────────────────────────────────────

    async def _delete_if_due(self) -> None:
        if self._horizon != self._window.head.horizon:
            self._horizon, self._begun_us = self._window.head.horizon, self._clock.steady()
        if self._clock.steady() - self._begun_us < DELETE_US * (1 if self._engine.sequencer.leads else 3):
            return
        self._begun_us = self._clock.steady()
        if (found := await self.raise_horizon()) is not None:
            await asyncio.sleep(reading.GRACE_US / 1_000_000)
            await self.delete(*found)

    async def raise_horizon(self) -> tuple[int, int] | None:
        """Commit a new horizon, and return its slot and revision. Return None if there is nothing to delete."""
        engine, window = self._engine, self._window
        await self._log.current()
        if any(engine.scrubs.values()):  # the index of a dropped column is deleted a period after it was emptied
            await engine.drafted(partial(self._empty_unused_indexes, horizon=window.head.swept))
        if self._unfinished:  # it holds back the checkpoint
            return None
        applied = window.applied
        await self.save()  # a server that starts reads the log from the checkpoint
        found = await patiently(self._log.database.record_at, self._clock.now() - engine.longest_us)
        slot, revision = min(found[:2], (applied.slot, applied.last)) if found else (0, 0)
        if revision <= window.head.swept:
            return None
        await engine.sequencer.sending.ask(Proposal(window.head.slot, horizon=revision))
        return (slot, revision) if window.head.horizon >= revision else None

    async def delete(self, slot: int, horizon: int) -> None:
        """Delete all that no snapshot from ``horizon`` on needs. Call this ``GRACE_US`` after it was committed."""
        engine, window = self._engine, self._window
        last = {storage: window.cleared(storage, horizon) for storage in window.clears}
        cleared = [(span_of(storage), revision) for storage, revision in last.items() if revision > window.head.swept]
        await self._log.change(self._log.database.delete, slot, horizon, cleared)
        await self._scrub(horizon)
        await engine.sequencer.sending.ask(Proposal(window.head.slot, swept=horizon))
        await engine.drafted(partial(self._empty_unused_indexes, horizon=horizon))

    async def _empty_unused_indexes(self, draft: Draft, horizon: int) -> None:
        """Empty the storages of indexes that were dropped, or whose creation has failed. A server may still be creating
        one that has changed after the horizon, unless its table has lost a column since."""
        engine = self._engine
        used = {index.storage for some in engine.indexes.declared.values() for index in some.values()}
        clears = []
        for name in self._window.sizes:
            if HIDDEN in name and name not in used:
                drops = [one.revision for one in engine.scrubs.get(name.partition(HIDDEN)[0], ())]
                if self._window.changed(name) <= max([horizon, *drops]):
                    clears.append(base.Clear(name))
        if clears:
            await draft.run([base.Transaction((), clears)], ())

    async def _scrub(self, horizon: int) -> None:
        """Erase the columns that were dropped up to the horizon, and after the last one that is ``swept``."""
        for storage, scrubs in list(self._engine.scrubs.items()):
            if due := [one for one in scrubs if self._window.head.swept < one.revision <= horizon]:
                async for freed in scrubbing.scrub(self._log, storage, due):
                    await self._engine.drafted(partial(Draft.shrink, storage=storage, size=freed))
                await scrubbing.scrub_copies(self._log, storage, due, horizon)
