"""Find the top N rows of a sorted result by running its plan on the first entries of an index.

The plan runs with a scan that reads only the first entries. Result rows that are sorted before the last of them
are *certain*: no other pair can change them, or come before them. If they are too few, the plan runs again on more
entries. So joins, groups, DISTINCT and UNION need not know about the order, and ties come as they do without an index.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil, inf
from typing import Any, Final, Literal, TypeAlias

from kvql.errors import Error
from kvql_server.engines.index_entries import AFTER_NULL, PART, Search, term_of
from kvql_server.sql.expressions.index_terms import part
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Batches, Operator, is_of_rows
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.operators.joins import HashJoin
from kvql_server.sql.operators.sources import Scan
from kvql_server.sql.scans import index_choice
from kvql_server.sql.scans.index_choice import FOUND_MAX, Lookup

_SPARE_MIN, _SPARE_MAX = 256, 3000
_SPARE_PART: Final = 12
"""To read one in so many pairs by an index takes at least as long as to scan their columns."""
_GROWTH_MAX: Final = 8


Nulls: TypeAlias = Literal["in order", "first", "last", "unwanted"]
"""Where the result has NULL in its first key: as in the index, at the other end, or nowhere."""


class Walk:
    """A scan whose ``lookup`` has the order of the first ``width`` sort keys, but perhaps not for NULL."""

    def __init__(self, scan: Scan, width: int, nulls: Nulls) -> None:
        self.scan = scan
        self._width = width
        self._nulls = nulls
        self._whole: Lookup | None = None
        self._end: list[str] | None = None
        """The parts of the last entry that the scan reads, or None if it reads all."""
        self._is_exact = True

    async def limit(self, count: int) -> bool:
        """Let the scan read the first ``count`` entries. Return False if the index cannot be used."""
        scan, table = self.scan, self.scan.table
        if self._whole is None:
            await scan.await_values()
            self._whole = scan.lookup
        whole = self._whole
        assert whole is not None
        ranges = list(whole.search.ranges)
        [(start, end)] = ranges
        nulls = []
        after_nulls = PART.join([*start.split(PART)[: whole.equal], AFTER_NULL])
        if self._nulls != "in order" and start < after_nulls:  # otherwise a comparison has left out NULL
            nulls = [(start, after_nulls)] if self._nulls == "first" else []
            start = after_nulls
            ranges = [(start, end)] if self._nulls == "unwanted" else ranges
        order = whole.search.order
        found = await table.search(Search(whole.declared, ((start, end),), count, order), scan.work, is_guarded=False)
        if found is None:
            return False
        self._end = None
        if found.rest is not None:
            self._end = term_of(found.rest).split(PART)[whole.equal : whole.equal + self._width]
            self._is_exact = index_choice.is_ordered(found.rest)
            ranges = [*nulls, (start, found.rest + "\0") if order == "first" else (found.rest, end)]
        scan.lookup = Lookup(whole.declared, Search(whole.declared, tuple(ranges), FOUND_MAX), None, whole.equal)
        return self._nulls not in ("first", "last") or table.finds_few(scan.lookup.search, count + self.spare)

    @property
    def spare(self) -> int:
        """The number of entries that are worth reading beyond those of the wanted rows."""
        return max(_SPARE_MIN, min(_SPARE_MAX, self.scan.table.size // _SPARE_PART))

    @property
    def is_complete(self) -> bool:
        return self._end is None

    def is_certain(self, keys: Sequence[Any]) -> bool:
        """Return whether the scan has read all pairs that are not sorted after a row with these keys."""
        if self._end is None:
            return True
        if keys[0] is None and self._nulls != "in order":
            return self._nulls == "first"
        assert self._whole is not None
        parts = [part(value) for value in keys[: self._width]]
        return self._is_exact and (parts < self._end if self._whole.search.order == "first" else parts > self._end)


class Narrowed:
    """The changes that let a plan read only some pairs, and the ways to read from before them."""

    def __init__(self) -> None:
        self.scans: dict[Scan, tuple[Any, ...]] = {}
        self.joins: list[HashJoin] = []
        """The joins that have one of the scans in their second input."""

    def add_scan(self, scan: Scan) -> None:
        """Call this before the scan is changed."""
        self.scans.setdefault(scan, (scan.lookup, scan.pushed, scan.chosen, scan.chosen_by, scan.ordered_by))

    def renew(self) -> None:
        """Forget what was computed from the pairs of the last run."""
        for join in self.joins:
            join.drop_table()
        for scan in self.scans:
            if scan.chosen is not None:
                scan.chosen.forget()

    def undo(self) -> None:
        self.renew()
        for scan, before in self.scans.items():
            scan.is_narrowed = False
            scan.lookup, scan.pushed, scan.chosen, scan.chosen_by, scan.ordered_by = before


class Leading(Operator):
    """Returns the first ``count`` rows of an input that is sorted by the slots ``keys``, and perhaps further ones."""

    def __init__(
        self, source: Operator, keys: Sequence[Slot], count: int, walks: Sequence[Walk], narrowed: Narrowed
    ) -> None:
        super().__init__(source.context, [source], keys)
        self._keys = keys
        self._count = count
        self._walks = walks
        self._narrowed = narrowed
        self.keeps_ties = False
        """Whether the rows that equal the last one in ``keys`` are needed too, and no uncertain row may follow."""

    def set_count(self, count: int) -> None:
        self._count = count

    async def run(self) -> Batches:
        if self._walks:
            counts = self.context.builder.skipped
            skipped = counts.types.copy()
            size = self._count + 1
            while size:
                batches, size = await self._attempt(size)
                if batches is not None:
                    for batch in batches:
                        yield batch
                    return
                counts.types = skipped.copy()
            self._give_up()
        async for batch in self.inputs[0].batches():
            yield batch

    async def _attempt(self, size: int) -> tuple[list[Batch] | None, int]:
        """Run the input on so many entries. Return its first rows if they are certain, and the size for the next
        attempt, which is 0 if there should be none."""
        for walk in self._walks:
            if not await walk.limit(size):
                return None, 0
        self._narrowed.renew()
        enough = inf if self.keeps_ties else self._count
        try:
            fits, batches = await self.buffered(self.inputs[0].batches(), self.wanted | self.reads, (), enough)
        except Error as e:
            if is_of_rows(e):  # a group may have failed only because it lacks some of its rows
                return None, 0
            raise
        if not fits:
            return None, 0
        certain = await self._certain(batches)
        if certain >= self._count or all(walk.is_complete for walk in self._walks):
            return _first(batches, certain) if self.keeps_ties else batches, 0
        most = self._count + max([walk.spare for walk in self._walks])
        if not certain:
            return None, size * _GROWTH_MAX if size * _GROWTH_MAX <= most else 0
        expected = size * self._count / certain
        if size >= most or (expected > 2 * most and certain > 1):
            return None, 0
        return None, min(most, size * _GROWTH_MAX, max(2 * size, ceil(1.5 * expected)))

    async def _certain(self, batches: Sequence[Batch]) -> int:
        count = 0
        for whole in batches:
            async for batch in whole.pieces(self._keys, self.work):
                rows = batch.rows(self._keys)
                if all(walk.is_certain(rows[-1]) for walk in self._walks):
                    count += len(rows)
                    continue
                return count + sum([all(walk.is_certain(row) for walk in self._walks) for row in rows])
        return count

    def _give_up(self) -> None:
        self._walks = ()
        self._narrowed.undo()
        for scan in self._narrowed.scans:
            scan.prepare()


def _first(batches: Sequence[Batch], count: int) -> list[Batch]:
    out = []
    for batch in batches:
        if count > 0:
            out.append(batch.part(0, min(count, batch.size)))
        count -= batch.size
    return out
