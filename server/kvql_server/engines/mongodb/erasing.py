"""Remove the states that a PURGE has marked from the collections and from the log.

Every step can be repeated, by any server and by several at once. The record with the marks is rewritten last, so the
marks stay in the log until nothing else is left to do.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from kvql_server.engines.base import Removed
from kvql_server.engines.mongodb.applying import pair_of
from kvql_server.engines.mongodb.database import Replaced, patiently
from kvql_server.engines.mongodb.log import Log
from kvql_server.engines.mongodb.purges import Purge, kept
from kvql_server.engines.mongodb.recent_log_cache import logged
from kvql_server.engines.mongodb.records import HIDDEN, Record, encode, packed, span_of, state_of

_PLACES_PER_CALL: Final = 200


async def erase(log: Log, purge: Purge) -> None:
    """Erase all that a purge has marked. All records up to its own must be applied."""
    database = log.database
    await log.change(database.seal, purge.last)
    await _erase_states(log, purge, purge.by_place)
    # No record lists the index entries that TRUNCATE or DROP INDEX has left behind.
    indexes = [name for name in log.window.clears if HIDDEN in name and _is_purged(purge, [name])]
    cleared = [(span_of(name), log.window.cleared(name, purge.last)) for name in indexes]
    await log.change(database.remove_cleared, cleared)
    slot = 0
    while slot <= purge.slot:
        found, _ = await patiently(database.records, slot)
        if await _erase_records(log, purge, [record for record in found if record.slot <= purge.slot]):
            slot = found[-1].slot + 1


def _is_purged(purge: Purge, storages: Iterable[str]) -> bool:
    return any(storage.partition(HIDDEN)[0] in purge.by_storage for storage in storages)


async def _erase_records(log: Log, purge: Purge, records: list[Record]) -> bool:
    """Rewrite these records. First erase the index entries that they list, because nothing else names these.

    Return False if another server has changed one of the records, so that they must be read again."""
    horizon = log.window.head.horizon
    entries: set[str] = set()
    rewritten = []
    for record in records:
        if record.rewritten >= purge.last:
            continue
        groups = []
        for one in logged(record):
            if not _is_purged(purge, one.group.sizes):
                groups.append(one.group)
                continue
            await asyncio.sleep(0)
            groups.append(purge.cleaned(one.group, one.base, one.time, min(horizon, purge.revision - 1)))
            if groups[-1] is not one.group:
                changes = [change for _, _, changed in one.decoded.commits for change in changed]
                entries.update([change.place for change in changes if purge.is_index_entry(change)])
        if groups != record.groups:
            rewritten.append(replace(record, groups=groups, rewritten=purge.last))
    await _erase_states(log, purge, entries)
    for record in rewritten:
        if not await log.change(log.database.rewrite_record, record):
            return False
    return True


async def _erase_states(log: Log, purge: Purge, places: Iterable[str]) -> None:
    """Erase the marked states of some places in ``history`` and ``pairs``."""
    ordered = sorted(places)
    for at in range(0, len(ordered), _PLACES_PER_CALL):
        some = ordered[at : at + _PLACES_PER_CALL]
        with_history = await _erase_history(log, purge, some)
        await _erase_pairs(log, purge, some, with_history)


async def _erase_pairs(log: Log, purge: Purge, places: list[str], with_history: set[str]) -> None:
    """Erase the marked states of some places in ``pairs``.

    A removal is deleted, and with it the key, unless an earlier row of the same key stays in the history."""
    while True:
        deleted = []
        changed = []
        for place, data in (await patiently(log.database.get, places)).items():
            state = state_of(data)
            clean = kept(purge.by_place[place], state) if place in purge.by_place else state
            if type(clean) is Removed and state.revision <= purge.last and place not in with_history:
                deleted.append((place, state.revision))
            elif clean != state:
                changed.append((data, pair_of(place, clean, is_new=False)))
        await log.change(log.database.remove, deleted, ())
        if await log.change(log.database.rewrite, changed) == len(changed):
            return


async def _erase_history(log: Log, purge: Purge, places: list[str]) -> set[str]:
    """Erase the marked states of some places in ``history``, and return the places that still have states there."""
    with_history: set[str] = set()
    after = ("", 0)
    while found := await patiently(log.database.history_of, places, after):
        deleted: list[Replaced] = []
        changed = []
        remaining: set[str] = set()
        for old in found:
            state = state_of(old.state)
            erasure = purge.by_place.get(old.place)
            clean = state if erasure is None else kept(erasure, state)
            # No snapshot from before the purge uses an index, so the earlier entries can all go.
            is_old_entry = erasure is None and old.until <= purge.last
            follows_row = old.place in with_history or old.place in remaining
            if is_old_entry or (type(clean) is Removed and not follows_row):
                deleted.append(old)
                continue
            remaining.add(old.place)
            if clean != state:
                changed.append((old.state, old._replace(state=encode(packed(clean)))))
        await log.change(log.database.remove, (), deleted)
        if await log.change(log.database.rewrite_history, changed) == len(changed):  # otherwise read the page again
            with_history |= remaining
            after = found[-1].place, found[-1].until
    return with_history
