"""Write the changes of records into the collections ``pairs`` and ``history``.

A record can be applied in any order and any number of times. The server whose group comes first in a record applies
it. If the log is not applied further for some seconds, that server may be dead, and others help.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from kvql_server.engines.base import Removed
from kvql_server.engines.mongodb.database import Pair, Replaced
from kvql_server.engines.mongodb.filtering import fields_of
from kvql_server.engines.mongodb.log import Log
from kvql_server.engines.mongodb.reading import breathe
from kvql_server.engines.mongodb.recent_log_cache import Logged, logged, weight
from kvql_server.engines.mongodb.records import Record, State, encode, packed
from kvql_server.engines.mongodb.sequencer import Sequencer

HELP_AFTER_S: Final = 10.0
"""The sequencer's server helps after this time, the others after four times as long. If MongoDB is only slow, each
helper makes it slower."""
_INSERTS, _UPDATES = 1000, 100
"""The sizes of calls. Each must end in time on a busy MongoDB, or it would be repeated for ever."""
_BATCH_BYTES: Final = 2 << 20


def pair_of(place: str, state: State, *, is_new: bool) -> Pair:
    data, is_removed = encode(packed(state)), type(state) is Removed
    return Pair(place, state.revision, data, is_removed, state.expires_at, fields_of(state.value), is_new)


class Applier:
    def __init__(self, log: Log, sequencer: Sequencer) -> None:
        self._log, self._window, self._sequencer, self._prefix = log, log.window, sequencer, f"{sequencer.id}."
        self.own: list[Record] = []
        self._moved_s = time.monotonic()
        self.active_s = self._moved_s
        """When MongoDB last took some changes, or this server last saw that it is too early to help another one."""
        log.listeners.append(self._note)

    def _note(self, record: Record, groups: list[Logged]) -> None:
        first = next((group for group in record.groups if group.sizes), None)
        if first is not None and first.id.startswith(self._prefix) and not record.rewritten:
            self.own.append(record)

    async def step(self) -> bool:
        """Apply some records, and find out how far the log is applied. Return whether there is more to do now."""
        window = self._window
        count = await self._apply(self.own)
        del self.own[:count]
        before = window.applied.slot
        waiting = await self._log.look_at_marks() if before < window.head.slot else []
        if window.applied.slot > before or not waiting:
            self._moved_s = self.active_s = time.monotonic()
        elif time.monotonic() <= self._moved_s + HELP_AFTER_S * (1 if self._sequencer.leads else 4):
            self.active_s = time.monotonic()
        else:
            while waiting := [slot for slot in waiting if slot > window.applied.slot]:
                del waiting[: await self._apply([window.record(slot) for slot in waiting])]
                await self._log.look_at_marks()
        return sum(map(weight, self.own)) > _BATCH_BYTES

    async def apply_until(self, last: int) -> None:
        """Apply all records up to the slot ``last`` now, without waiting for the servers that wrote them."""
        window = self._window
        while window.applied.slot < last:
            waiting = await self._log.look_at_marks()
            await self._apply([window.record(slot) for slot in waiting if slot <= last])

    async def _apply(self, waiting: Sequence[Record]) -> int:
        """Apply the first records, and return their number."""
        newest: dict[str, State] = {}
        new, history, slots, size = set(), list[Replaced](), list[int](), 0
        for record in list(waiting):
            for one in logged(record):
                for number, (place, chain) in enumerate(one.decoded.chains.items(), 1):
                    if chain[0] is None and place not in newest:
                        new.add(place)
                    for old, state in pairwise(chain):
                        assert state is not None
                        newest[place] = state
                        if old is not None:
                            history.append(Replaced(place, old.revision, state.revision, encode(packed(old))))
                    await breathe(number)
            slots.append(record.slot)
            await breathe(16 * len(slots))
            if (size := size + weight(record)) > _BATCH_BYTES:
                break
        pairs = []
        for number, (place, state) in enumerate(newest.items(), 1):
            pairs.append(pair_of(place, state, is_new=place in new))
            await breathe(number)
        if slots:
            inserted = [pair for pair in pairs if pair.is_new]
            for at in range(0, max(len(inserted), len(history)), _INSERTS):
                await self._write(inserted[at : at + _INSERTS], history[at : at + _INSERTS])
            replaced = [pair for pair in pairs if not pair.is_new]
            for at in range(0, len(replaced), _UPDATES):
                await self._write(replaced[at : at + _UPDATES], ())
            await self._log.change(self._log.database.mark, slots)
        return len(slots)

    async def _write(self, pairs: Sequence[Pair], history: Sequence[Replaced]) -> None:
        await self._log.change(self._log.database.write, pairs, history)
        self.active_s = time.monotonic()
