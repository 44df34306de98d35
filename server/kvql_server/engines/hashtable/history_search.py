"""Look up the changes (*steps*) of a namespace between two revisions, by key. All reading of the history is built on
this.

The steps come from several sources: the journal, the tables that TRUNCATE has replaced, and the archive. The pages of
this module have steps as their entries. An empty page lets other requests run.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from itertools import count, repeat
from typing import TYPE_CHECKING, Any, Final, Protocol

from kvql_server.engines.base import Order, Page
from kvql_server.engines.entries import Tombstone
from kvql_server.engines.hashtable.history_archive.searching import Archived
from kvql_server.engines.hashtable.order import KeyOrder
from kvql_server.engines.hashtable.table import ALWAYS, REVISION_MAX
from kvql_server.engines.journal_records import Puts, Record, Step, Sweep, page_of, replacing

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store

PAGE_CHANGES: Final = 512
"""The number of changes or keys that are read at a time."""
PAUSE: Final = Page((), ())
_FEW: Final = 64
"""If at most this many keys are read, only their changes are collected, not those of the whole namespace."""
_PAGE_MAX: Final = 4096


class Source(Protocol):
    def scan(self, start: str, end: str | None, order: Order) -> AsyncIterator[Page]:
        """Return the steps of the keys in [start, end). In the order ``key``, those of one key ascend by revision."""

    def find(self, keys: set[str]) -> AsyncIterator[Page]:
        """Return the steps of some keys. The caller may remove keys from the set between two pages."""


class Steps:
    """The steps after the revision ``after``, up to ``until``. Reading raises ``Compacted`` if they are not kept."""

    def __init__(
        self,
        store: Store,
        namespace: str,
        after: int,
        until: int,
        written_by: int | None = None,
        *,
        with_sweeps: bool = True,
    ) -> None:
        """With ``written_by``, choose only the steps that replace or remove a state of at most this revision. Call
        ``Store.reach`` first."""
        journal = store.history_of(namespace)
        journal.check_kept(after)
        self._sources: list[Source] = []
        archive, archived = store.archive, min(journal.archived, until)
        if archive is not None and after < archived and journal.namespace in archive.histories:
            self._sources.append(Archived(archive, store.threads, journal.namespace, after, archived, written_by))
        self._sources.append(_Recent(journal.records(after, until), after, until, written_by))
        self._sources += [
            _Swept(store, sweep, written_by, journal.check_kept)
            for sweep in journal.sweeps
            if with_sweeps and after < sweep.revision <= until
        ]

    def scans(self, start: str, end: str | None, order: Order) -> list[AsyncIterator[Page]]:
        """Return a scan of each source, for :func:`merged`."""
        return [source.scan(start, end, order) for source in self._sources]

    async def find(self, keys: set[str]) -> AsyncIterator[Page]:
        for source in self._sources:
            if keys:
                async for page in source.find(keys):
                    yield page


class _Recent:
    """The steps that a journal has in memory."""

    def __init__(self, records: list[Record], after: int, until: int, written_by: int | None) -> None:
        self._records = records
        self._after = after
        self._until = until
        self._written_by = written_by
        self._all: dict[str, list[Step]] | None = None
        self._asked = 0

    def _pages(self) -> Iterator[list[Step]]:
        for at in range(0, len(self._records), PAGE_CHANGES):
            records = self._records[at : at + PAGE_CHANGES]
            steps = [record for record in records if type(record) is Step]
            if self._written_by is None and len(steps) < len(records):
                for run in records:
                    if type(run) is Puts:
                        yield run.steps(self._after, self._until)
            yield replacing(steps, self._written_by)

    async def scan(self, start: str, end: str | None, order: Order) -> AsyncIterator[Page]:
        by_key: dict[str, list[Step]] = {}
        keys = KeyOrder(by_key)
        for steps in self._pages():
            if order == "any":
                yield page_of(steps)
                continue
            keys.add_many(_collect(by_key, [s for s in steps if s.key >= start and (end is None or s.key < end)]))
            yield PAUSE
        read = keys.page_reverse if order == "reverse" else keys.page
        while some := read(start, end, PAGE_CHANGES):
            yield page_of([step for key in some for step in by_key.pop(key)])
            start, end = (start, some[-1]) if order == "reverse" else (some[-1] + "\0", end)

    async def find(self, keys: set[str]) -> AsyncIterator[Page]:
        self._asked += len(keys)
        if self._asked <= _FEW:
            for steps in self._pages():
                yield page_of([step for step in steps if step.key in keys])
            return
        if self._all is None:
            by_key: dict[str, list[Step]] = {}
            for steps in self._pages():
                _collect(by_key, steps)
                yield PAUSE
            self._all = by_key
        yield page_of([step for key in keys for step in self._all.get(key, ())])


def _collect(by_key: dict[str, list[Step]], steps: list[Step]) -> list[str]:
    """Add steps to the lists of their keys, and return the keys that are new."""
    new = []
    for step in steps:
        known = by_key.get(step.key)
        if known is None:
            by_key[step.key] = [step]
            new.append(step.key)
        else:
            known.append(step)
            if step.revision < known[-2].revision:  # a bulk load comes before the other steps of its page
                known.sort(key=lambda one: one.revision)
    return new


class _Swept:
    """The removals of a TRUNCATE. They are read from the old table, which is freed when its history ends."""

    def __init__(self, store: Store, sweep: Sweep, written_by: int | None, check_kept: Callable[[int], None]) -> None:
        self._store = store
        self._sweep = sweep
        self._written_by = written_by
        self._check_kept = check_kept

    def _page(self, keys: Sequence[str], states: Sequence[Any]) -> Page:
        sweep = self._sweep
        self._check_kept(sweep.revision - 1)
        steps = [
            step
            for step in map(Step, repeat(sweep.revision), repeat(sweep.meta), keys, repeat(None), states)
            if step.previous is not None and type(step.previous) is not Tombstone and step.key not in sweep.kept
        ]
        return page_of(replacing(steps, self._written_by))

    async def scan(self, start: str, end: str | None, order: Order) -> AsyncIterator[Page]:
        table = self._sweep.table
        while True:
            run = await table.fetch_page(self._store.threads, start, end, order, PAGE_CHANGES)
            with self._store.mutex:
                page, following = table.page(start, end, order, PAGE_CHANGES, REVISION_MAX, ALWAYS, run)
            yield self._page(page.keys, page.entries)
            if following is None:
                return
            start, end = (start, following) if order == "reverse" else (following, end)

    async def find(self, keys: set[str]) -> AsyncIterator[Page]:
        table, asked = self._sweep.table, list(keys)
        found = await self._store.fetch(table, asked)
        yield self._page(asked, [found.get(key) or table.get(key) for key in asked])


async def merged(scans: Sequence[AsyncIterator[Page]], order: Order = "key") -> AsyncIterator[Page]:
    """Merge scans by key, and entries of the same key by revision. In reverse order, no key may occur twice."""
    is_sorted, reverse = order in ("key", "reverse"), order == "reverse"
    heads = dict.fromkeys(scans, PAUSE)
    while heads:
        for scan in list(heads):
            while not len(heads[scan]):
                if (page := await anext(scan, None)) is None:
                    del heads[scan]
                    break
                heads[scan] = page
                if not len(page):
                    yield page
        if is_sorted and len(heads) > 1:
            pages = [_take_first(heads, reverse=reverse)]
        else:
            pages, heads = list(heads.values()), dict.fromkeys(heads, PAUSE)
        for page in pages:
            for at in range(0, len(page), _PAGE_MAX):
                yield _part(page, at, at + _PAGE_MAX)


def _part(page: Page, start: int, end: int) -> Page:
    return page if not start and end >= len(page) else Page(page.keys[start:end], page.entries[start:end])


def _take_first(heads: dict[AsyncIterator[Page], Page], *, reverse: bool) -> Page:
    """Remove from the pages all that comes before the next page of each scan, and return it in order."""
    last = (max if reverse else min)((page.keys[-1], page.entries[-1].revision) for page in heads.values())
    taken = []
    for scan, page in heads.items():
        if end := _count_until(page, last, reverse=reverse):
            taken.append(_part(page, 0, end))
            heads[scan] = _part(page, end, len(page))
    if len(taken) == 1:
        return taken[0]
    keys = [key for page in taken for key in page.keys]
    entries = [entry for page in taken for entry in page.entries]
    rows = sorted(zip(keys, [entry.revision for entry in entries], count()), reverse=reverse)
    return Page([row[0] for row in rows], [entries[row[2]] for row in rows])


def _count_until(page: Page, last: tuple[str, int], *, reverse: bool) -> int:
    is_beyond = last.__gt__ if reverse else last.__lt__
    return bisect_left(range(len(page)), True, key=lambda at: is_beyond((page.keys[at], page.entries[at].revision)))
