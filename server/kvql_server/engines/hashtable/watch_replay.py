"""Replay to watchers the commits that the in-memory journal lacks: archived ones, and those too large for memory."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import closing
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.base import Change, Commit, Summary
from kvql_server.engines.hashtable import history
from kvql_server.engines.hashtable.checkpoint_history import linked
from kvql_server.engines.hashtable.history_archive.searching import Volumes
from kvql_server.engines.hashtable.past import PastSnapshot
from kvql_server.engines.hashtable.table import ALWAYS
from kvql_server.engines.journal import WATCH_CHANGES, Journal
from kvql_server.engines.journal_records import LATER, Step, with_erased

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store

_VOLUMES: Final = 2
"""The number of volumes from which commits are read at a time. This limits the memory if values are large."""


class Replay:
    """Reads the commits of one namespace: a ``commit_feed.Replay``."""

    def __init__(self, store: Store, journal: Journal) -> None:
        self._store = store
        self._journal = journal
        """The journal that the watch reads. After a PURGE, the store no longer has it under its name."""
        self._namespace = journal.namespace

    async def older(self, after: int) -> tuple[list[Commit], int]:
        if not self._store.threads.may_wait:
            return await self._older(after)
        import asyncio

        # a task, by which ``history.commits`` tells a watch that is loading from one that is up to date
        task = asyncio.ensure_future(self._older(after))
        try:
            return await task
        finally:
            if not task.cancel() and not task.cancelled():
                task.exception()  # otherwise asyncio would log that nobody has seen it

    async def _older(self, after: int) -> tuple[list[Commit], int]:
        store = self._store
        journal = self._journal
        await journal.recalled(after, store.threads.read)
        journal.check_kept(after)
        if after >= (until := journal.archived):
            return [], after
        found = await store.read_archive(journal, partial(_next, after, until))
        if isinstance(found, Summary):
            large = _commit(found.revision, found.meta, self.large(found.revision))
            return [replace(large, erased_rows=found.erased_rows)], found.revision
        if not found:
            return [], until
        until = found[-1].revision
        keys = sorted(key for key, step in {step.key: step for step in found}.items() if step.entry is LATER)
        entries = dict(zip(keys, await self._entries(until, keys), strict=True))
        commits = []
        for revision, same in groupby(linked(found, entries.get), key=attrgetter("revision")):
            steps = list(same)
            changes = [Change(step.key, step.entry, step.previous, step.expired) for step in steps if step.key]
            commits.append(with_erased(_commit(revision, steps[0].meta, changes), steps))
        return commits, until

    async def _entries(self, revision: int, keys: Sequence[str]) -> list[Any]:
        """Return the entries of keys at a revision. No snapshot stays open while a slow watcher reads."""
        with closing(PastSnapshot(self._store, self._store.newest(ALWAYS), revision, None, base.at_once)) as snapshot:
            return await snapshot.get_many(self._namespace, keys)

    def large(self, revision: int) -> _Large:
        entries = partial(self._entries, revision)
        read = partial(history.changes, self._store, self._namespace, revision - 1, revision, entries)
        return _Large(self._store, read)


def _commit(revision: int, meta: Any, changes: Any) -> Commit:
    return Commit(revision, meta.time, meta.user, meta.comment, changes)


def _next(after: int, until: int, volumes: Volumes) -> list[Step] | Summary:
    """Return the steps of the next commits, or the next commit if it is large."""
    volumes.check_kept(after)
    last, count = after, 0
    beyond = volumes.history.between(after, until)[_VOLUMES:]
    for commit in volumes.commits(after, until):
        count += commit.inserted + commit.updated + commit.deleted + commit.erased
        if count > WATCH_CHANGES or (beyond and commit.revision >= beyond[0].first):
            if last > after:
                break
            if not commit.expired:  # watches do not report these in the order of their keys
                return commit
        last = commit.revision
    return volumes.steps(after, last)


class _Large:
    """The changes of a large commit, as ``base.Commit`` describes them."""

    def __init__(self, store: Store, read: Callable[[], AsyncIterator[list[Change]]]) -> None:
        self._store = store
        self._read = read

    def __aiter__(self) -> AsyncIterator[list[Change]]:
        return self._read()

    def __iter__(self) -> Iterator[Change]:
        pages = self._read()
        while (page := self._next_page(pages)) is not None:
            yield from page

    def _next_page(self, pages: AsyncIterator[list[Change]]) -> list[Change] | None:
        if self._store.backlog is not None:
            self._store.backlog.finish()
        with self._store.threads.blocking():
            try:
                next(anext(pages, None).__await__())
            except StopIteration as done:
                page: list[Change] | None = done.value
                return page
        raise AssertionError("a blocking read has waited")
