"""Run one step of compaction (a *merge*): copy the newest entries of some key ranges to new layers, and write the map.

Each step is complete. The map no longer has the rows that it has read, and a layer without rows is removed.
"""

from __future__ import annotations

from collections.abc import Collection, Generator, Iterator, Mapping, Sequence
from itertools import compress, groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from kvql_server.engines.disk import manifest
from kvql_server.engines.entries import Entry
from kvql_server.engines.hashtable.lsm.file import GONE, Damaged, Layer, Section, namespace_of
from kvql_server.engines.hashtable.lsm.level_map_edits import Draft
from kvql_server.engines.hashtable.lsm.levels import Level, Slice, slices_of
from kvql_server.engines.hashtable.lsm.output import Output
from kvql_server.engines.hashtable.lsm.stack import LOG, Stack, merged, sources_of

if TYPE_CHECKING:
    from kvql_server.engines.erasures import Erasures
    from kvql_server.engines.hashtable.store import Store

STEP_KEYS = 1 << 17
"""A step also ends when it has read so many keys."""
PAGE_PAIRS = 1024
_PAGE_BYTES: Final = 256 << 10
_CHEAP_BYTES: Final = 16 << 10


class Job(NamedTuple):
    """The work of a step. It is chosen again for the next one."""

    layers: Collection[Layer] = ()
    """The layers whose rows should move to new ones."""
    absorbs: bool = False
    """Whether they take the newer entries of their ranges along, if these are few."""
    levels: Mapping[str, range] = {}
    """For some sections, successive levels that should become one."""
    erases_at: int | None = None
    """If the job belongs to an erasure, the time at which this began. The spare log files go with each step."""
    marks: Sequence[Erasures] = ()
    """The rows that PURGE has erased in the last save. The layers that contain them become overdue."""


class _Copy(NamedTuple):
    """A range that was written, and the level in which it will lie."""

    name: str
    level: int
    keys: int
    removed_at: int | None
    """If it still has removed keys: the earliest time at which one may have been removed."""


class Merge:
    """A step. It ends when the job is done, or ``output`` has reached its limit."""

    def __init__(self, stack: Stack, store: Store, output: Output, now: int) -> None:
        self.draft = Draft(stack)
        self._store = store
        self._output = output
        self._now = now
        self._keys_left = STEP_KEYS
        self._copies: list[_Copy] = []

    @property
    def _is_spent(self) -> bool:
        return self._output.written >= self._output.limit or self._keys_left <= 0

    def run(self, job: Job) -> Generator[None, None, tuple[manifest.Layer, ...]]:
        """Write the layers, and return those for MANIFEST. The work can pause at each yield."""
        draft, store = self.draft, self._store
        yield from draft.count_replaced()
        if job.marks:
            from kvql_server.engines.hashtable.lsm.purging import mark

            mark(draft, store, job.marks)
        for name, chosen in sorted(job.levels.items()):
            yield from self._drain(name, chosen)
        for name in sorted({name for layer in job.layers for name in layer.sections} & draft.levels.keys()):
            # the lowest level comes first, because its dead rows keep removed keys in the higher ones
            for at in reversed(range(len(draft.levels[name]))):
                yield from self._move(name, at, job)
        self._place_copies()
        if job.erases_at is not None:
            # after a PURGE, one more step follows, which also removes the files that a killed program has left
            if draft.stack.purged <= {LOG}:
                draft.outdated.pop(LOG, None)
            if draft.layers.isdisjoint(job.layers):
                draft.erased_at = job.erases_at
        unused = {name for name in draft.stack.namespaces if name in store.abandoned or name not in store.journals}
        return draft.write(self._output, unused)

    def _drain(self, name: str, chosen: range) -> Iterator[None]:
        """Merge levels into the lowest one. Its slices stay if no other level overlaps them."""
        levels, upper = self.draft.levels[name], chosen[:-1]
        for at in upper:
            levels[at] = levels[at].draining(True)
        while not self._is_spent and (firsts := [levels[at].slices[0].first for at in upper if levels[at].slices]):
            start = min(firsts)
            if (lowest := levels[chosen[-1]].slice_of(start)) is not None:
                start = lowest.first
            yield from self._copy(name, chosen, start, _end_of_overlap([levels[at] for at in chosen], start))

    def _move(self, name: str, at: int, job: Job) -> Iterator[None]:
        """Copy the slices that the job's layers have in a level. Each range reaches up to the slices that stay."""
        slices = self.draft.levels[name][at].slices
        for moves, group in groupby(range(len(slices)), lambda number: slices[number].layer in job.layers):
            if moves and not self._is_spent:
                numbers = list(group)
                start = slices[numbers[0] - 1].end if numbers[0] else ""
                end = slices[numbers[-1] + 1].first if numbers[-1] + 1 < len(slices) else None
                yield from self._copy(name, range(self._highest(name, at, start, end, job), at + 1), start, end)

    def _highest(self, name: str, at: int, start: str, end: str | None, job: Job) -> int:
        """Return the highest level that a copy of a range should take along."""
        levels = self.draft.levels[name]
        spare = max(levels[at].bytes_within(start, end) // 2, _CHEAP_BYTES)
        while at:
            level = levels[at - 1]
            if others := {level.slices[number].layer for number in level.within(start, end)}.difference(job.layers):
                spare -= level.bytes_within(start, end)
                if spare < 0 or not job.absorbs or any(self._is_bystander(layer, name) for layer in others):
                    break
            at -= 1
        return at

    def _is_bystander(self, layer: Layer, name: str) -> bool:
        """Return whether a cut in this layer would later cause a rewrite of other namespaces."""
        return len(self.draft.stack.usage[layer].namespaces) > 1 and self.draft.outdated_at(layer, name) is None

    def _copy(self, name: str, chosen: range, start: str, end: str | None) -> Iterator[None]:
        """Write the entries that some levels have in [start, end), as far as the step goes, and cut them out."""
        levels, output = self.draft.levels[name], self._output
        inputs = levels[chosen.start : chosen.stop]
        section = Section(name, self.draft.stack.totals(name), False)
        output.expect(name, inputs[-1].bytes_within(start, end))
        following: str | None = start
        count, times = 0, list[int]()
        page_pairs = _page_pairs(inputs)
        while following is not None and not self._is_spent:
            keys, entries, following = merged(sources_of(inputs), following, end, page_pairs)
            yield
            self._keys_left -= len(keys)
            keys, entries = self._needed(name, chosen, keys, entries, times)
            taken = output.add_pairs(section, keys, entries)
            count += taken
            if taken < len(keys):
                following = keys[taken]
            yield
        output.end_part(section)
        yield
        if following != start:
            self.draft.cut(name, chosen, start, end if following is None else following, self._valid_until(name))
            self._copies.append(_Copy(name, chosen[-1], count, min(times, default=None)))
            yield

    def _needed(
        self, name: str, chosen: range, keys: list[str], entries: list[Entry], times: list[int]
    ) -> tuple[list[str], list[Entry]]:
        """Leave out the keys that a higher level has, and the removed keys that no lower level has. For the other
        removed keys, append to ``times`` since when the rows that they hide are outdated."""
        levels = self.draft.levels[name]
        hidden = {key for level in levels[: chosen.start] for _, found, _ in level.holders(keys) for key in found}
        removed = [key for key, entry in zip(keys, entries, strict=True) if entry is GONE and key not in hidden]
        try:
            for level in levels[chosen.stop :]:
                held: set[str] = set()
                for number, found, _ in level.holders(removed):
                    times.append(self.draft.outdated_at(level.slices[number].layer, name) or self._now)
                    held |= found
                removed = [key for key in removed if key not in held]
            hidden.update(removed)
        except Damaged:
            times.append(self._now)
        if not hidden:
            return keys, entries
        stays = [key not in hidden for key in keys]
        return list(compress(keys, stays)), list(compress(entries, stays))

    def _valid_until(self, name: str) -> int:
        """Return a time before which no commit in the log has replaced a value of a section."""
        stack, table = self.draft.stack, self._store.tables.get(namespace_of(name))
        return stack.time if table is not None and table.outdated > stack.revision else self._now

    def _place_copies(self) -> None:
        """Put the new parts into their levels. They follow each other in the order of the copies."""
        draft = self.draft
        written = (Slice.of(layer, part) for layer in self._output.opened() for _, part in sorted(layer.parts.items()))
        streaks: dict[str, list[list[str]]] = {}
        for name, at, count, removed_at in self._copies:
            slices: list[Slice] = []
            while sum(one.keys for one in slices) < count:
                slices.append(one := next(written))
                if removed_at is not None:
                    draft.note(one.layer, name, removed_at)
                    streaks.setdefault(name, []).extend(draft.streaks(one))
            level = draft.levels[name][at]
            draft.levels[name][at] = level.having(level.slices + slices)
        for name, some in streaks.items():
            draft.cut_gaps(name, some)


def _page_pairs(levels: list[Level]) -> int:
    """Return how many pairs to read at a time, so that a page of large values takes no longer than others."""
    keys = sum(one.keys for one in slices_of(levels))
    size = sum(level.bytes for level in levels)
    return min(PAGE_PAIRS, 1 + _PAGE_BYTES * keys // max(1, size))


def _end_of_overlap(levels: list[Level], start: str) -> str | None:
    """Return the first key of the next slice of the lowest level that no other level overlaps."""
    *upper, lowest = levels
    for number in lowest.within(start, None):
        one = lowest.slices[number]
        if not any(level.within(one.first, one.end) for level in upper):
            return one.first
    return None
