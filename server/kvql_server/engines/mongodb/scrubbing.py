"""Remove the values of dropped columns from the stored rows. The rows keep their revisions, so nobody sees a change.

A write after the drop copies the row that it replaces into its record and into ``history``. These copies would last for
a further period of history, so they are rewritten too. Once the horizon has passed the drop, drafts copy no such value.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from kvql_server.engines.base import WholeEntry
from kvql_server.engines.mongodb.applying import pair_of
from kvql_server.engines.mongodb.database import Choice, Replaced, patiently
from kvql_server.engines.mongodb.log import Log
from kvql_server.engines.mongodb.recent_log_cache import logged
from kvql_server.engines.mongodb.records import Record, edited, encode, packed, span_of, state_of, storage_of
from kvql_server.engines.row_layouts import Scrub
from kvql_server.engines.sizes import value_bytes

_ROWS: Final = 200
_DOCUMENT_BYTES: Final = 16_500_000
"""A record can grow, because ``null`` is longer than a digit. Beyond this size, MongoDB could refuse it."""


def stripped(scrubs: Sequence[Scrub], value: Any, revision: int) -> Any:
    """Remove the dropped columns from a value that was written at a revision. Return the same object if it has none."""
    for one in scrubs:
        if revision < one.revision:
            value = one.strip(value, revision)
    return value


async def scrub(log: Log, storage: str, scrubs: Sequence[Scrub]) -> AsyncIterator[int]:
    """Rewrite the rows page by page, and yield the bytes that each page has lost. The horizon must have passed the
    drops. It is harmless to repeat this."""
    low, high = span_of(storage)
    while True:
        found, more = await patiently(log.database.scan, (low, high), Choice(), _ROWS, False)
        cleared = log.window.cleared(storage, log.window.head.last)
        pairs = []
        freed = 0
        for place, data in found.items():
            state = state_of(data)
            if type(state) is not WholeEntry:
                continue
            value = stripped(scrubs, state.value, state.revision)
            if value is not state.value:
                pairs.append((data, pair_of(place, replace(state, value=value), is_new=False)))
                if state.revision >= cleared:
                    freed += value_bytes(state.value) - value_bytes(value)
        if pairs:
            count = await log.change(log.database.rewrite, pairs)
            yield freed * count // len(pairs)
            if count < len(pairs):  # a writer or another server has changed some of them, so read the page again
                continue
        if not more:
            return
        low = max(found) + "\0"


async def scrub_copies(log: Log, storage: str, scrubs: Sequence[Scrub], horizon: int) -> None:
    """Rewrite the records of a storage from the horizon on, and the history that follows from them."""
    await log.current()
    until = log.window.head.last
    after = horizon - 1  # the record of the horizon itself is not deleted
    while True:
        found, more = await patiently(log.database.records_of, storage, after, until)
        for record in found:
            await asyncio.sleep(0)
            if not await _scrub_record(log, record, storage, scrubs, horizon):
                more = True
                break
            after = record.last
        if not more:
            return


async def _scrub_record(log: Log, record: Record, storage: str, scrubs: Sequence[Scrub], horizon: int) -> bool:
    """Rewrite a record and its history. Return False if another server has changed the record since it was read."""
    strip = partial(stripped, scrubs)
    clean = replace(record, groups=[edited(one.group, one.base, storage, strip) for one in logged(record)])
    if clean == record:
        return True
    # the history comes first, because a repeat after a crash skips the records that are clean
    history = _replaced(clean, storage, max(one.revision for one in scrubs)) if record.last > horizon else []
    for at in range(0, len(history), _ROWS):
        some = history[at : at + _ROWS]
        # If the record isn't applied yet, this keeps its server from inserting the original rows later.
        await log.change(log.database.write, (), some)
        await _scrub_history(log, sorted({old.place for old in some}), scrubs)
    return len(encode(clean)) > _DOCUMENT_BYTES or await log.change(log.database.rewrite_record, clean)


async def _scrub_history(log: Log, places: list[str], scrubs: Sequence[Scrub]) -> None:
    """Rewrite the stored history of some places. A PURGE may already have erased values that the log still has."""
    after = ("", 0)
    while found := await patiently(log.database.history_of, places, after):
        changed = []
        for old in found:
            state = state_of(old.state)
            if type(state) is not WholeEntry:
                continue
            value = stripped(scrubs, state.value, state.revision)
            if value is not state.value:
                changed.append((old.state, old._replace(state=encode(packed(replace(state, value=value))))))
        if await log.change(log.database.rewrite_history, changed) == len(changed):  # otherwise read the page again
            after = found[-1].place, found[-1].until


def _replaced(record: Record, storage: str, dropped: int) -> list[Replaced]:
    """Return the rows from before the revision ``dropped`` that a record has replaced."""
    found = []
    for one in logged(record):
        for _, _, changed in one.decoded.commits:
            for place, new, old, *_ in changed:
                if type(old) is WholeEntry and old.revision < dropped and storage_of(place) == storage:
                    found.append(Replaced(place, old.revision, new.revision, encode(packed(old))))
    return found
