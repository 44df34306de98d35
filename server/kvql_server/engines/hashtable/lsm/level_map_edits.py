"""Edit the *map*, which records the levels of a store: count the rows that saves have replaced, and cut key ranges out
of levels."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Generator, Iterator
from contextlib import suppress
from itertools import accumulate, groupby
from operator import sub
from typing import NamedTuple

from msgspec.structs import replace

from kvql_server.engines.disk import manifest
from kvql_server.engines.hashtable.lsm.file import (
    GONE,
    Damaged,
    Directory,
    Layer,
    Map,
    MappedLevel,
    MappedSection,
    MappedSlice,
    namespace_of,
    span,
)
from kvql_server.engines.hashtable.lsm.levels import Level, Slice, slices_of, stacked
from kvql_server.engines.hashtable.lsm.output import Output
from kvql_server.engines.hashtable.lsm.stack import LOG, PAGE_MAX, Stack, merged, note_outdated, sources_of

GAP_KEYS = 64
"""So many successive removed keys are cut out of all levels, so that scans need not pass over them."""


class _Rows(NamedTuple):
    keys: list[str]
    gone: list[int]
    ends: list[float]
    """For each row and for the end of the part, the bytes of the blocks before it."""


class Draft:
    """The next map. Levels keep their indexes until it is written, even if they become empty."""

    def __init__(self, stack: Stack) -> None:
        self.stack = stack
        self.levels = {name: list(stored.levels) for name, stored in stack.sections.items()}
        self.outdated = {file: dict(times) for file, times in stack.outdated.items()}
        self.erased_at = stack.erased_at
        self._rows: dict[tuple[str, int], _Rows] = {}

    @property
    def layers(self) -> set[Layer]:
        return {one.layer for levels in self.levels.values() for one in slices_of(levels)}

    def note(self, layer: Layer, name: str, time: int) -> None:
        note_outdated(self.outdated, layer.name, namespace_of(name), time)

    def outdated_at(self, layer: Layer, name: str) -> int | None:
        return self.outdated.get(layer.name, {}).get(namespace_of(name))

    # ── counting ──────────────────────────────────────────────────────────────────────────────────────────────

    def count_replaced(self) -> Iterator[None]:
        """Find the rows that the saves since the last map have replaced or removed. It can pause at each yield."""
        for name, levels in self.levels.items():
            streaks: list[list[str]] = []
            for at in reversed(range(len(levels))):
                new = [one for one in levels[at].slices if one.replaced_at is not None]
                for one in new:
                    streaks += yield from self._count(name, at, one)
                if new:
                    levels[at] = levels[at].having([replace(one, replaced_at=None) for one in levels[at].slices])
            self.cut_gaps(name, streaks)

    def _count(self, name: str, at: int, new: Slice) -> Generator[None, None, list[list[str]]]:
        """Count the rows that a slice of the level ``at`` replaces. Return its streaks of removed keys."""
        levels, time = self.levels[name], new.replaced_at or 0
        try:
            keys, gone, _ = self._rows_of(new)
            if gone:  # a removed key must be erased too, and that of an index contains a value
                self.note(new.layer, name, time)
            if levels[at].is_index:
                keys = [keys[row] for row in gone]
            for below in range(at + 1, len(levels)):
                keys = self._count_in(name, below, keys, time)
                yield
            return list(self.streaks(new))
        except Damaged:
            for level in levels[at:]:
                for number in level.within(new.first, new.end):
                    self.note(level.slices[number].layer, name, time)
            return []

    def _count_in(self, name: str, at: int, keys: list[str], time: int) -> list[str]:
        """Count the rows of a level that have these keys as dead. Return the other keys."""
        level = self.levels[name][at]
        dead: Counter[int] = Counter()
        found: set[str] = set()
        for number, some, size in level.holders(keys, use_columns=True):
            dead[number] += size
            found |= some
        if not found:
            return keys
        slices = list(level.slices)
        for number, size in dead.items():
            one = slices[number]
            slices[number] = replace(one, dead=min(one.bytes, one.dead + size))
            self.note(one.layer, name, time)
        self.levels[name][at] = level.having(slices)
        return [key for key in keys if key not in found]

    def _rows_of(self, one: Slice) -> _Rows:
        """Return the rows of the whole part. Successive cuts need the same parts, so the last ones are kept."""
        place = one.layer.name, one.part.offset
        if place not in self._rows:
            keys, gone, sizes = list[str](), list[int](), list[float]()
            for length, some, removed in one.layer.all_keys(one.part):
                gone += [len(keys) + at for at in removed]
                keys += some
                sizes += [length / len(some)] * len(some)
            if len(self._rows) >= 8:
                del self._rows[next(iter(self._rows))]
            self._rows[place] = _Rows(keys, gone, list(accumulate(sizes, initial=0)))
        return self._rows[place]

    # ── cutting ───────────────────────────────────────────────────────────────────────────────────────────────

    def streaks(self, one: Slice) -> Iterator[list[str]]:
        """For each long sequence of removed keys in a part, yield the keys at which to look for a gap."""
        keys, gone, _ = self._rows_of(one)
        start = 0
        for _, group in groupby(map(sub, gone, range(len(gone)))):
            rows = gone[start : start + len(list(group))]
            start += len(rows)
            if len(rows) >= GAP_KEYS:
                yield [keys[row] for row in rows[:: 4 * GAP_KEYS]]

    def cut_gaps(self, name: str, streaks: list[list[str]]) -> None:
        """Cut out the long ranges without a pair that begin at these keys. This writes no pairs."""
        levels = self.levels[name]
        for start in sorted(key for streak in streaks for key in streak):
            with suppress(Damaged):
                end, count = _gap(levels, start)
                if count >= GAP_KEYS:
                    self.cut(name, range(len(levels)), start, end, self.stack.time, is_dead=True)

    def cut(self, name: str, chosen: range, start: str, end: str | None, time: int, *, is_dead: bool = False) -> None:
        """Remove [start, end) from some levels, or from none if a layer is damaged.

        Nobody will notice when the values of these rows are replaced, so their files count as outdated from ``time``.
        """
        levels, changed = self.levels[name], {}
        for at in chosen:
            slices, hit = levels[at].slices, levels[at].within(start, end)
            rests = []
            for one in slices[hit.start : hit.stop]:
                rests += (own := self._rests(one, start, end, is_dead=is_dead))
                if sum(rest.keys for rest in own) < one.keys:
                    self.note(one.layer, name, time)
            if hit:
                changed[at] = levels[at].having([*slices[: hit.start], *rests, *slices[hit.stop :]])
        for at, level in changed.items():
            levels[at] = level

    def _rests(self, one: Slice, start: str, end: str | None, *, is_dead: bool) -> list[Slice]:
        """Return what a slice has before and after [start, end)."""
        if start <= one.first and (end is None or one.last < end):
            return []
        keys, _, ends = self._rows_of(one)
        low, high = span(keys, start, end)
        rests = [
            Slice(one.layer, one.part, keys[a], keys[z - 1], a, z - a, one.share(round(ends[z] - ends[a])))
            for a, z in ((one.start, low), (high, min(one.start + one.keys, len(keys))))
            if a < z
        ]
        left = max(1, sum(rest.bytes for rest in rests))
        dead = max(0, one.dead - one.bytes + left) if is_dead else one.dead * left // max(1, one.bytes)
        return [replace(rest, dead=dead * rest.bytes // left) for rest in rests]

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def write(self, output: Output, unused: Container[str] = ()) -> tuple[manifest.Layer, ...]:
        """Write the map after the layers of ``output``, and return the layers for MANIFEST. Leave out the ``unused``
        namespaces of which no file has anything."""
        stack = self.stack
        needed = {layer.name for layer in self.layers}
        output.end_file()
        output.layers = [one for one in output.layers if one.file in needed]
        kept = [manifest.Layer(one.name, one.directory.revision) for one in stack.layers if one.name in needed]
        numbers = {one.file: at for at, one in enumerate([*kept, *output.layers])}
        outdated = {file: times for file, times in self.outdated.items() if file in needed or file == LOG}
        present = {namespace for times in outdated.values() for namespace in times}
        present |= {namespace_of(name) for name, levels in self.levels.items() if slices_of(levels)}
        sections = [
            MappedSection(name, stack.totals(name), stack.sections[name].revision, _mapped(_settled(levels), numbers))
            for name, levels in self.levels.items()
            if namespace_of(name) in present or namespace_of(name) not in unused
        ]
        found = Map(self.erased_at, sections, outdated)
        return output.finish(Directory(0, stack.revision, stack.time, stack.expired, [], map=found), kept)


def _gap(levels: list[Level], start: str) -> tuple[str | None, int]:
    """Return the first key from ``start`` on that has a pair, and the number of removed keys before it."""
    sources = sources_of(levels)
    following: str | None = start
    count = 0
    while following is not None:
        keys, entries, following = merged(sources, following, None, min(1 + count, PAGE_MAX // 4))
        for key, entry in zip(keys, entries, strict=True):
            if entry is not GONE:
                return key, count
            count += 1
    return None, count


def _settled(levels: list[Level]) -> list[Level]:
    """Let slices sink into the ranges that were cut out, unless a merge of levels is under way."""
    if any(level.drains and level.slices for level in levels):
        return levels
    settled: list[Level] = []
    for level in reversed(levels):
        settled = stacked(settled, level.slices, is_index=level.is_index)
    return settled


def _mapped(levels: list[Level], numbers: dict[str, int]) -> list[MappedLevel]:
    mapped = []
    has_target = False
    for level in reversed(levels):
        has_target &= level.drains  # a level must not drain past one that has become empty
        if level.slices:
            mapped.append(MappedLevel(has_target, [_mapped_slice(one, numbers) for one in level.slices]))
            has_target = True
    return mapped[::-1]


def _mapped_slice(one: Slice, numbers: dict[str, int]) -> MappedSlice:
    rows = None if one.keys == one.part.keys else (one.first, one.last, one.start, one.keys, one.bytes)
    return MappedSlice(numbers[one.layer.name], one.part.offset, one.dead, rows)
