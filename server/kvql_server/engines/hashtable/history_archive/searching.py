"""Find steps and commits in the volumes of a namespace.

Upkeep, also that of another program, may replace volumes at any time. So each call reads a limited amount, and the
next one goes on from a key or a revision.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right
from collections.abc import AsyncIterator, Callable, Container, Iterator, Sequence
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Final, TypeVar

from kvql_server.engines import base, threads
from kvql_server.engines.base import Order, Page, Summary
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.manifest import History
from kvql_server.engines.hashtable.history_archive.volume import Volume, among
from kvql_server.engines.hashtable.lsm.file import span
from kvql_server.engines.journal_records import NO_STATE, Step, page_of, replacing

if TYPE_CHECKING:
    from kvql_server.engines.erasures import Erasures
    from kvql_server.engines.hashtable.history_archive.reading import Archive

T = TypeVar("T")

SCAN_BYTES = 256 << 10
_VOLUME_SCAN_BYTES: Final = 12 << 10
"""A scan reads the first number of bytes at a time, and the second for each volume that it has to look at."""
_PAGE_STEPS: Final = 1024


class Volumes:
    """The volumes of one namespace at one moment."""

    def __init__(
        self, history: History, volume: Callable[[manifest.Volume], Volume], hidden: Sequence[Erasures] = ()
    ) -> None:
        self.history = history
        self._volume = volume
        if hidden:
            from kvql_server.engines.hashtable.history_archive.hiding import without

            self._volume = lambda listed: without(volume(listed), hidden)

    def check_kept(self, after: int) -> None:
        if after < (floor := self.history.floor):
            begins = f"of namespace {self.history.namespace}, which begins at revision {floor}"
            raise base.Compacted(f"revision {after} is no longer in the history {begins}", floor)

    def between(self, after: int, until: int, *, reverse: bool = False) -> Iterator[Volume]:
        listed = self.history.between(after, until)
        return map(self._volume, reversed(listed) if reverse else listed)

    def last_until(self, time: int) -> tuple[int, int | None]:
        """Return the revision and time of the last commit up to a time, or those of the floor if that is later."""
        history = self.history
        found: tuple[int, int | None] = history.floor, history.floor_time
        if at := bisect_right(history.volumes, time, key=attrgetter("first_time")):
            listed = history.volumes[at - 1]
            last = (
                (listed.last, listed.last_time) if listed.last_time <= time else self._volume(listed).last_until(time)
            )
            if last[0] > history.floor:
                return last
        return found

    def commits(self, after: int, until: int, *, reverse: bool = False) -> Iterator[Summary]:
        """Yield the commits between two revisions, as far as they are kept."""
        after, commit = max(after, self.history.floor), None
        for volume in self.between(after, until, reverse=reverse):
            for part in volume.commits(after, until, reverse=reverse):
                if commit is not None and commit.revision == part.revision:
                    part.inserted += commit.inserted
                    part.updated += commit.updated
                    part.deleted += commit.deleted
                    part.erased += commit.erased
                    part.erased_rows += commit.erased_rows
                    if not part.meta.comment:  # an erased step lacks it
                        part.meta = commit.meta
                elif commit is not None:
                    yield commit
                commit = part
        if commit is not None:
            yield commit

    def steps(self, after: int, until: int) -> list[Step]:
        """Return all steps between two revisions, in their order."""
        self.check_kept(after)
        return [step for volume in self.between(after, until) for step in volume.between(after, until)]

    def newest(self, size: int) -> tuple[History, list[Step]]:
        """Return the part of the history that has at most so many bytes, and its steps."""
        history = self.history
        while history.bytes > size:
            history = history.without_oldest()
        return history, self.steps(history.floor, NO_STATE)


class Archived:
    """The steps of a namespace that the archive has between two revisions: a ``history_search.Source``."""

    def __init__(
        self, archive: Archive, readers: threads.Threads, namespace: str, after: int, until: int, written_by: int | None
    ) -> None:
        self._archive = archive
        self._readers = readers
        self._namespace = namespace
        self._after = after
        self._until = until
        self._written_by = written_by
        self._newest = NO_STATE if written_by is None else min(written_by, NO_STATE - 1)
        """Blocks whose old states are all newer than this are not read."""

    async def _read(self, function: Callable[[Volumes], T]) -> T:
        def checked(volumes: Volumes) -> T:
            if self._namespace not in self._archive.histories:
                raise base.Compacted(f"the history of namespace {self._namespace} has been removed", self._until)
            volumes.check_kept(self._after)
            return function(volumes)

        return await self._readers.read(partial(self._archive.read, self._namespace, checked))

    async def find(self, keys: set[str]) -> AsyncIterator[Page]:
        after = self._after
        while keys and after < self._until:
            steps, after = await self._read(partial(self._find, sorted(keys), after))
            for page in _pages(steps):
                yield page

    def _find(self, keys: list[str], after: int, volumes: Volumes) -> tuple[list[Step], int]:
        """Return the next steps of some keys, and the revision up to which these are all."""
        steps: list[Step] = []
        reached = after
        for volume in volumes.between(after, self._until):
            if steps and volume.listed.first > reached:
                return steps, reached
            reached = volume.listed.last
            asked: dict[int, list[str]] = {}
            for key in volume.spanned(keys):
                for number in volume.blocks(key, key + "\0"):
                    asked.setdefault(number, []).append(key)
            for number, some in asked.items():
                if volume.oldest[number] <= self._newest:
                    steps += replacing(volume.steps(number, partial(among, some), after, self._until), self._written_by)
        return steps, self._until

    async def scan(self, start: str, end: str | None, order: Order) -> AsyncIterator[Page]:
        reverse = order == "reverse"
        while end is None or start < end:
            steps, low, high = await self._read(partial(self._scan, start, end, reverse))
            if steps is None:
                async for page in self.find({low}):
                    yield page
            else:
                for page in _pages(steps[::-1] if reverse else steps):
                    yield page
            if reverse:
                end = low
            elif high is None:
                return
            else:
                start = high

    def _scan(
        self, start: str, end: str | None, reverse: bool, volumes: Volumes
    ) -> tuple[list[Step] | None, str, str | None]:
        """Return the steps in the next part of [start, end), and that part. If it is one key, which may have any
        number of steps, leave them to ``find``."""
        if end == start + "\0":
            return None, start, end
        near = {
            volume: volume.blocks_between(self._after, self._until)
            for volume in volumes.between(self._after, self._until)
            if volume.blocks(start, end)
        }
        low, high = self._next_part(near, start, end, reverse=reverse)
        if high == low + "\0":
            return None, low, high
        steps: list[Step] = []
        for volume, wanted in near.items():
            for number in volume.blocks(low, high):
                if number in wanted and volume.oldest[number] <= self._newest:
                    found = volume.steps(number, lambda keys: range(*span(keys, low, high)), self._after, self._until)
                    steps += replacing(found, self._written_by)
        return threads.sort(steps, attrgetter("key")), low, high

    def _next_part(
        self, volumes: dict[Volume, Container[int]], start: str, end: str | None, *, reverse: bool
    ) -> tuple[str, str | None]:
        def blocks(volume: Volume) -> Iterator[tuple[str, int]]:
            numbers = range(*span(volume.firsts, start, end))
            for number in reversed(numbers) if reverse else numbers:
                if number in volumes[volume] and volume.oldest[number] <= self._newest:
                    yield volume.firsts[number], volume.length_of(number)

        left = SCAN_BYTES + _VOLUME_SCAN_BYTES * (len(volumes) - 1)
        for first, length in heapq.merge(*map(blocks, volumes), reverse=reverse):
            if left <= 0:
                return (first, end) if reverse else (start, max(first, start + "\0"))
            left -= length
        return start, end


def _pages(steps: list[Step]) -> Iterator[Page]:
    for at in range(0, len(steps) or 1, _PAGE_STEPS):
        yield page_of(steps[at : at + _PAGE_STEPS])
