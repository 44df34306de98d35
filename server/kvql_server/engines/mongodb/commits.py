"""Read the commits of a storage, and its changes between two revisions. ``base.Snapshot`` describes the results."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Final

from kvql_server.engines import definitions
from kvql_server.engines.base import SYSTEM_NAMESPACE, Change, Removed, RowFacts, Summary, WholeEntry
from kvql_server.engines.mongodb.database import Choice, patiently
from kvql_server.engines.mongodb.reading import Reader, States
from kvql_server.engines.mongodb.recent_log_cache import Logged, logged
from kvql_server.engines.mongodb.records import State, span_of

_PLACES_MAX: Final = 50_000
"""If the commits have changed more places, these are found by a scan."""


async def _groups(reader: Reader, storage: str, after: int, until: int) -> AsyncIterator[Logged]:
    """Yield the groups that change a storage and have commits between two revisions, the newest one first."""
    window = reader.window
    groups, below = window.after(after), window.floor.last
    if until < below:  # the record of this revision may end later
        found, _ = await patiently(reader.database.records_of, storage, until, below)
        groups, below = [one for record in found[:1] for one in logged(record)], until
    while True:
        for one in reversed(groups):
            if one.base < until and one.last > after and storage in one.group.sizes:
                yield window.visible(one)
        if below <= after:
            return
        found, more = await patiently(reader.database.records_of, storage, after, below, True)
        groups = [one for record in reversed(found) for one in logged(record)]
        below = found[-1].last - 1 if more else after


def _pair(state: State | None, since: int = 0) -> WholeEntry | None:
    return state if type(state) is WholeEntry and state.revision >= since else None


def _is_shown(storage: str, key: str, entry: WholeEntry | None) -> bool:
    return storage != SYSTEM_NAMESPACE or definitions.is_kept(key, entry)


def erased_in(one: Logged, storage: str) -> dict[int, tuple[int, int]]:
    """Return ``Summary.erased`` and ``Summary.erased_rows`` for each commit of a group that has erased changes."""
    return {one.base + number: (count, rows) for number, name, count, rows in one.group.erased if name == storage}


async def commits(reader: Reader, storage: str, after: int, until: int) -> AsyncIterator[list[Summary]]:
    prefix = f"{storage}\0"
    async for one in _groups(reader, storage, after, until):
        cleared = {clear.revision for name, clear in one.clears if name == storage}
        erased = erased_in(one, storage)
        found = []
        for revision, meta, changed in reversed(one.decoded.commits):
            if not after < revision <= until:
                continue
            commit = Summary(revision, meta)
            if revision in cleared:
                async for page in changes(reader, storage, revision - 1, revision):
                    for change in page:
                        commit.count(change.previous, change.entry)
            for place, state, previous, was_there, _ in () if revision in cleared else changed:
                if place.startswith(prefix) and _is_shown(storage, place[len(prefix) :], _pair(state)):
                    expired = type(state) is Removed and state.expired
                    commit.count(previous if was_there else None, _pair(state), expired=expired)
            commit.erased, commit.erased_rows = erased.get(revision, (0, 0))
            if commit.inserted or commit.updated or commit.deleted or commit.erased:
                found.append(commit)
        yield found


async def facts(
    reader: Reader, storage: str, after: int, until: int, start: str, end: str | None
) -> AsyncIterator[list[RowFacts]]:
    low, high = span = span_of(storage, start, end)
    found: list[RowFacts] = []
    async for one in _groups(reader, storage, after, until):
        for revision, _, changed in one.decoded.commits if one.group.within(span) else ():
            if after < revision <= until:
                described = [change for change in changed if change.facts and low <= change.place < high]
                found += [RowFacts(change.place[len(storage) + 1 :], revision, change.facts) for change in described]
        yield []
    yield sorted(found)


async def changes(reader: Reader, storage: str, after: int, until: int) -> AsyncIterator[list[Change]]:
    async for states in _changed(reader, storage, after, until):
        before, found = await reader.states(states, after), []
        for place, state in states.items():
            key = place[len(storage) + 1 :]
            old = _pair(before[place], reader.window.cleared(storage, after))
            new = _pair(state, reader.window.cleared(storage, until))
            if (old and old.revision) != (new and new.revision) and _is_shown(storage, key, new):
                found.append(Change(key, new, old, type(state) is Removed and state.expired))
        yield found
    await reader.check_horizon(after)


async def _changed(reader: Reader, storage: str, after: int, until: int) -> AsyncIterator[States]:
    """Yield the states at ``until`` of all places that may have changed, in order."""
    span, places = span_of(storage), set[str]()
    if reader.window.cleared(storage, until) > after:
        since = reader.window.cleared(storage, after)
    else:
        since = after + 1
        async for one in _groups(reader, storage, after, until):
            places.update(one.group.within(span))
            if len(places) > _PLACES_MAX:
                break
        else:
            ordered, size = sorted(places), reader.page_size(storage)
            for at in range(0, len(ordered), size):
                states = await reader.states(ordered[at : at + size], until)
                yield dict(sorted(states.items()))
            return
    async for _, states in reader.pages(span, Choice(since, until)):
        yield states
