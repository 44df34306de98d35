"""Read the history of a namespace: the states of its pairs, its commits, and the changes between two revisions.

``base.Snapshot`` describes the results.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from kvql_server.engines import base
from kvql_server.engines.base import Change, Page, Removed, RowFacts, Summary
from kvql_server.engines.hashtable.history_archive.searching import Volumes
from kvql_server.engines.hashtable.history_search import PAGE_CHANGES, Steps, merged
from kvql_server.engines.hashtable.table import REVISION_MAX
from kvql_server.engines.journal_records import LATER, Erased, Puts, Record, Step, Sweep

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store

Entries: TypeAlias = Callable[[Sequence[str]], Awaitable[Sequence[Any]]]
_SEARCHED_MAX: Final = 20_000
"""The number of records whose statements are searched without a pause. This takes a few milliseconds."""
_FIRST_COMMITS: Final = 32


async def states(
    store: Store, snapshot: base.Snapshot, namespace: str, start: str, end: str | None, after: int
) -> AsyncIterator[Page]:
    """Return the entries of a snapshot in [start, end), and those that were replaced after a revision."""
    scans = Steps(store, namespace, after, snapshot.revision, REVISION_MAX).scans(start, end, "key")
    async for page in merged([*map(_old_states, scans), snapshot.scan(namespace, start, end)]):
        yield page


async def former(
    store: Store, namespace: str, until: int, start: str, end: str | None, now: int
) -> AsyncIterator[Page]:
    """See ``admin_interface.Erasing``."""
    after = await store.reach(namespace, now)
    async for page in merged(Steps(store, namespace, after, until, REVISION_MAX).scans(start, end, "key")):
        yield page


async def _old_states(pages: AsyncIterator[Page]) -> AsyncIterator[Page]:
    async for page in pages:
        found: list[tuple[str, Any]] = []
        for key, step in page:
            found.append((key, step.previous))
            if step.entry is None:
                meta = step.meta
                found.append((key, Removed(step.revision, meta.time, meta.user, meta.comment, step.expired)))
        yield Page.of(found)


# ── changes ───────────────────────────────────────────────────────────────────────────────────────────────────────


async def changes(store: Store, namespace: str, after: int, until: int, later: Entries) -> AsyncIterator[list[Change]]:
    """Return the changes between two revisions. ``later`` finds entries at the second one, also expired ones."""
    await store.history_of(namespace).recalled(after, store.threads.read)
    await store.settled(namespace)
    found: list[Change] = []
    async for page in merged(Steps(store, namespace, after, until).scans("", None, "key")):
        for key, step in page:
            previous = found.pop().previous if found and found[-1].key == key else step.previous
            found.append(Change(key, step.entry, previous, step.expired))
        whole, found = found[:-1], found[-1:]  # the last key may have more steps
        yield await _completed(later, whole)
    yield await _completed(later, found)


async def facts(
    store: Store, namespace: str, after: int, until: int, start: str, end: str | None
) -> AsyncIterator[list[RowFacts]]:
    await store.settled(namespace)
    async for page in merged(Steps(store, namespace, after, until, with_sweeps=False).scans(start, end, "key")):
        yield [RowFacts(key, step.revision, step.facts) for key, step in page if step.facts]


async def _completed(later: Entries, found: list[Change]) -> list[Change]:
    """Add the new entries that files do not have, and leave out the pairs that came and went."""
    if keys := [change.key for change in found if change.entry is LATER]:
        entries = iter(await later(keys))
        found = [Change(one.key, next(entries), one.previous) if one.entry is LATER else one for one in found]
    return [change for change in found if change.entry is not None or change.previous is not None]


# ── commits ───────────────────────────────────────────────────────────────────────────────────────────────────────


async def commits(store: Store, namespace: str, after: int, until: int) -> AsyncIterator[list[Summary]]:
    journal, limit = store.history_of(namespace), _FIRST_COMMITS
    while until > max(after, journal.floor):
        if until <= journal.implied_until:
            await journal.recalled(max(after, journal.floor), store.threads.read)
        await store.settled(namespace)
        found: list[Summary] = []
        if until <= journal.archived:
            known = max(after, journal.floor)
            found = await store.read_archive(journal, partial(_last_commits, known, until, limit))
        else:
            known = max(after, journal.whole_after)
            records, sweeps = journal.last_records(known, until, limit), list(journal.sweeps)
            for end in range(len(records), 0, -PAGE_CHANGES):
                _count(found, records[max(0, end - PAGE_CHANGES) : end], max(known, until - limit), until)
                yield []
            found = [_with_sweep(one, sweeps) for one in found]
        until = found[-1].revision - 1 if found else min(known, until)
        limit = PAGE_CHANGES
        yield found


async def statements_until(
    store: Store, namespace: str, after: int, until: int, is_sought: Callable[[str], bool], pause: base.Pause | None
) -> int:
    journal = store.history_of(namespace)
    await store.settled(namespace)
    known = max(after, journal.archived)
    last = min(known, until)

    def can_search() -> bool:
        is_complete = max(journal.archived, journal.implied_until, journal.whole_after) <= known
        return is_complete and journal.has_few(known, _SEARCHED_MAX if pause is None else REVISION_MAX)

    if not can_search():
        return until
    while until > known and (records := journal.last_records(known, until, PAGE_CHANGES)):
        written = [one for one in records if not (type(one) is Step and one.expired)]
        if any(map(is_sought, {one.meta.statements for one in written})):
            return until
        first = records[0]
        until = (first.first if type(first) is Puts else first.revision) - 1
        if pause is not None and until > known:
            await pause()
            if store.history_of(namespace) is not journal or not can_search():  # its records may have left the memory
                return until
    if known == after:
        return after

    def search(volumes: Volumes) -> int:
        for volume in volumes.between(after, last, reverse=True):
            if volume.statements is None or any(map(is_sought, volume.statements)):
                return min(last, volume.listed.last)
        return after

    return await store.read_archive(journal, search)


def _last_commits(after: int, until: int, limit: int, volumes: Volumes) -> list[Summary]:
    return list(islice(volumes.commits(after, until, reverse=True), limit))


def _count(found: list[Summary], records: list[Record], after: int, until: int) -> None:
    """Add earlier records to the commits in ``found``. The revisions limit only the commits of a bulk load."""
    for record in reversed(records):
        if type(record) is Puts:
            last = min(until, record.revision)
            first = max(record.first, min(after + 1, last))
            found += [Summary(revision, record.meta, 1) for revision in range(last, first - 1, -1)]
            continue
        if not found or found[-1].revision != record.revision:
            found.append(Summary(record.revision, record.meta))
        if type(record) is Step:
            found[-1].count(record.previous, record.entry, expired=record.expired)
            found[-1].meta = record.meta  # that of an erased step lacks the comment
        elif type(record) is Erased:
            found[-1].erased += 1
            found[-1].erased_rows += record.rows


def _with_sweep(commit: Summary, sweeps: list[Sweep]) -> Summary:
    for sweep in sweeps:
        if sweep.revision == commit.revision:
            commit.deleted = sweep.table.live - len(sweep.erased) - commit.updated
            commit.meta = sweep.meta
    return commit
