"""Operators that add to each row the rows of another source that belong to it.

``Join`` does what all kinds share. They differ in how they find the partners of a row: in a hash table, by the key of a
pair, or as the results of a function. ``subqueries`` has a fourth kind.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import AsyncIterator, Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property, partial
from itertools import chain, count, islice, repeat, zip_longest
from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

from kvql import errors
from kvql.errors import Error
from kvql.language.names import sql_name, sql_table
from kvql.support.records import NamedTuple
from kvql.values import Type, display
from kvql.values.limits import KEY_BYTES_MAX
from kvql_server.catalog.records import Index
from kvql_server.request.memory import Memory, Overflow
from kvql_server.request.running_request import PIECE_ROWS, Work
from kvql_server.request.time_slices import SEARCHED_BYTES
from kvql_server.sql.expressions import text as sql
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.operand_coercion import time_in
from kvql_server.sql.expressions.library.operators import NUMBERS
from kvql_server.sql.expressions.library.refusals import Refusal
from kvql_server.sql.expressions.runtime import length_of
from kvql_server.sql.expressions.trees import Node, Slot, blamed
from kvql_server.sql.expressions.untyped import ComparedField
from kvql_server.sql.operators.base import Batches, Operator, chained, columnar, is_of_rows, peeked
from kvql_server.sql.operators.batches import BATCH_ROWS, Batch, with_nulls
from kvql_server.sql.operators.filter_limit_distinct import KEY_BYTES, watched
from kvql_server.sql.operators.sources import Given, Listed, Scan
from kvql_server.sql.scans import index_choice
from kvql_server.transaction.key_pages import usual_count

if TYPE_CHECKING:
    from kvql_server.sql.operators.join_date_mismatches import JoinedDates
    from kvql_server.sql.operators.mixed_keys import MixedKeys
    from kvql_server.sql.operators.spilling import Spill
    from kvql_server.sql.operators.spools import Spool
    from kvql_server.sql.operators.subquery_early_exit import Demand

Partners: TypeAlias = AsyncIterator[tuple[Any, Batch]]
"""A list or an array of numbers of rows in ascending order, each as often as it has partners, and a batch with these
partners."""
PAIRS_MAX: Final = 1_000_000_000
"""The maximum number of combinations of rows that a join without an equality may try."""
_LOOK_UP_COST: Final = 100
"""How many pairs can be put into a hash table of vectors in the time that it takes to look up one."""
_INDEX_COST: Final = 32
"""How many pairs can be put into a hash table in the time that it takes to find those of one value by an index."""
_LISTED_COST: Final = 20
"""How many rows can be put into a hash table in the time that it takes to read a table of the catalog once more."""
_INDEX_FREE: Final = 16 * _INDEX_COST
_SPANNED_FREE: Final = 64
_PAIRS_FREE: Final = 1_000_000
"""The number of combinations before the limit is checked, so that a query with LIMIT can end."""


class Test(NamedTuple):
    """The condition of an outer join: a plan that filters the rows of ``given``. ``number`` is a slot for the numbers
    of the rows."""

    given: Given
    last: Operator
    number: Slot

    def prepare(self) -> frozenset[Slot]:
        """Prepare the plan, and return the slots that it reads."""
        self.last.need(frozenset({self.number}))
        return self.given.wanted

    async def passing(self, batch: Batch, *, as_array: bool) -> Any:
        """Return the numbers of the rows that pass, as a list or as a numpy array."""
        if as_array:
            self.given.rows = [batch.beside({self.number: columnar().joining.numbered(batch.size)})]
            return await columnar().joining.passed(self.last.batches(), self.number, self.last.work)
        self.given.rows = [batch.beside({self.number: range(batch.size)})]
        return [at async for some in self.last.batches() for at in some[self.number]]


class Join(Operator):
    """Joins rows with their partners, whose columns are ``added``."""

    name, keeps_order = "join", True

    def __init__(self, inputs: Sequence[Operator], added: Iterable[Slot], reads: Iterable[Slot]) -> None:
        super().__init__(inputs[0].context, inputs, reads)
        self.added = list(added)
        self.is_outer = False
        self.test: Test | None = None
        self.carried: frozenset[Slot] = frozenset()
        """The slots that the test or later operators read."""

    def keep_unmatched(self, test: Test | None) -> None:
        """Make this a LEFT JOIN. Partners for which ``test`` fails do not count."""
        self.name, self.is_outer, self.test = f"left {self.name}", True, test
        if test is not None:
            self.depends |= test.last.depends - test.given.depends

    def need(self, wanted: frozenset[Slot]) -> None:
        self.carried = wanted
        if self.test is not None:
            self.carried |= self.test.prepare()
        super().need(self.carried)
        self.wanted = wanted

    def shown_inputs(self) -> Sequence[Operator]:
        return [*self.inputs, *([self.test.last] if self.test else [])]

    @abstractmethod
    def partners(self, batch: Batch) -> Partners: ...

    async def matched(self, partners: Batch) -> None:
        """Take note of partners that have passed the test."""

    async def run(self) -> Batches:
        async for batch in self.paced():
            async for joined in self.joined(batch, self.partners(batch)):
                yield joined

    async def joined(self, batch: Batch, found: Partners) -> Batches:
        done = 0
        async for rows, partners in found:
            await self.work.turn()
            if len(rows) and self.test is not None:
                rows, partners = await self._passed(self.test, batch, rows, partners)
            if not len(rows):
                continue
            await self.matched(partners)
            if self.is_outer:
                rows, partners = await with_unmatched(rows, partners, done, self.work)
            done = int(rows[-1]) + 1
            yield batch.take(rows, self.wanted).beside(partners.columns)
        if self.is_outer and done < batch.size:
            yield with_nulls(batch.part(done, batch.size), self.added)

    async def _passed(self, test: Test, batch: Batch, rows: Any, partners: Batch) -> tuple[Any, Batch]:
        """Return the rows and partners that pass the test."""
        both = batch.take(rows, self.carried).beside(partners.columns)
        passed = await test.passing(both, as_array=type(rows) is not list)
        rows = [rows[at] for at in passed] if type(rows) is list else rows[passed]
        return rows, partners.take(passed, partners.columns)

    def _listed(self, found: Iterable[Sequence[int]], source: Batch) -> Iterator[tuple[list[int], Batch]]:
        """Yield partners in batches. ``found`` has for each row the numbers of its partners in ``source``."""
        rows: list[int] = []
        picked: list[int] = []
        kept = [slot for slot in source.columns if slot in self.carried and slot in self.added]
        for at, numbers in enumerate(found):
            if len(numbers) == 1:
                rows.append(at)
                picked.append(numbers[0])
                continue
            for start in range(0, len(numbers), BATCH_ROWS):
                picked += numbers[start : start + BATCH_ROWS]
                rows += [at] * (len(picked) - len(rows))
                if len(rows) >= BATCH_ROWS:
                    yield rows, source.take(picked, kept)
                    rows, picked = [], []
        yield rows, source.take(picked, kept)


async def with_unmatched(rows: Any, partners: Batch, done: int, work: Work) -> tuple[Any, Batch]:
    """Insert the rows from ``done`` on that lie between those with partners, with NULL for a partner."""
    if type(rows) is not list:
        return cast("tuple[Any, Batch]", await columnar().joining.with_unmatched(rows, partners, done, work))
    filled: list[int] = []
    picked: list[int] = []
    for at, row in enumerate(rows):
        if row > done:
            filled += range(done, row)
            picked += [-1] * (row - done)
        filled.append(row)
        picked.append(at)
        done = row + 1
    if len(filled) == len(rows):
        return rows, partners
    longer = Batch({slot: [*column, None] for slot, column in partners.columns.items()}, partners.size + 1)
    return filled, longer.take(picked, longer.columns)


class Equality(NamedTuple):
    """Two slots whose values must be equal. With ``reads_times``, a text is hashed as the time that it means, and the
    condition must still be checked afterwards."""

    left: Slot
    right: Slot
    reads_times: bool


class Probe(NamedTuple):
    """An index that finds partners, and the slot of the first input with the values to look for."""

    declared: Index
    values: Slot


class Span(NamedTuple):
    """An index that finds partners, and a plan that computes for the rows of ``given`` the ``ends`` of their ranges."""

    declared: Index
    given: Given
    last: Operator
    operators: Sequence[int]
    """How the first field of the index is compared with each end."""
    ends: Sequence[Slot]

    async def lookup_for(self, batch: Batch) -> index_choice.Lookup | None:
        """Return the ranges of these rows, or None if an end cannot be computed."""
        ends = self.ends
        self.given.rows = [batch]
        try:
            rows = [row async for some in self.last.batches() for row in some.as_lists(ends).rows(ends)]
        except Error as e:
            if is_of_rows(e):  # the join reports it, unless another condition keeps the row from this one
                return None
            raise
        return index_choice.for_ends(self.declared, self.operators, rows)


class HashJoin(Join):
    """Keeps the rows of the second input in a hash table. Without equalities, each of them is a partner."""

    def __init__(self, left: Operator, right: Operator, added: Iterable[Slot], on: Sequence[Equality]) -> None:
        super().__init__([left, right], added, [slot for one in on for slot in one[:2]])
        self.on = on
        self.dates: list[JoinedDates] = []
        """A check for each equality that may compare dates as texts."""
        self.mixed: list[MixedKeys] = []
        """A check for each equality that may compare numeric strings with numbers."""
        self._rows: Batch | None = None
        self._table: dict[Hashable, list[int]] = {}
        self._vectors: Any = None
        """Takes the place of ``_table`` if one of the inputs is columnar."""
        self._probed = 0
        self._unmatched: tuple[Slot, Sequence[Slot]] | None = None
        self._is_matched = bytearray()
        self.indexed: tuple[Scan, dict[Scan, Probe]] | None = None
        """While indexes find the rows for the hash table: their scan, and the probe for it or for each branch."""
        self.for_few_rows: tuple[Scan, Sequence[Probe]] | None = None
        """The arguments for ``look_up``, in case the rows turn out to be few."""
        self.spanned: tuple[Scan, Span] | None = None
        """Without equalities: a scan that reads only the ranges which each batch needs, as long as these are short."""
        self.listed: tuple[Listed, Sequence[Equality]] | None = None
        """While a table of the catalog gives only the partners of each batch: its source, and the equalities."""
        self.demand: Demand | None = None
        """In a subquery that needs only its first rows: tells which outer rows need more partners."""
        self._looked_up = 0

    def look_up(self, scan: Scan, probes: Sequence[Probe]) -> None:
        """Let indexes find only the partners of each batch, as long as this is faster than to read all pairs. Several
        probes are the branches of an OR."""
        if scan.is_narrowed:
            return
        searches = {scan if len(probes) == 1 else scan.another(): probe for probe in probes}
        for one, probe in searches.items():
            one.lookup = index_choice.for_values(probe.declared, ())
            # The condition may name a view's column, which doesn't show the indexed field.
            self.context.builder.compared_fields += [
                ComparedField(check.comparison, probe.declared.paths[0], scan.entries.code)
                for check in self.mixed
                if check.slots[0] is probe.values
            ]
        if scan not in searches:
            scan.branches = [*searches]
        self.indexed, self.reads = (scan, searches), self.reads | {probe.values for probe in probes}
        self.detail = self.detail.replace("a hash table", "an index", 1) if self.on else "by indexes"

    def _look_up_if_few(self, batch: Batch, scan: Scan, probes: Sequence[Probe]) -> None:
        """Change to look-ups if the first input begins with fewer rows than the plan expected."""
        self.for_few_rows = None
        first = self.inputs[0].stream()[0]
        goes_on = isinstance(first, Scan) and first.is_large and not first.may_stop
        is_few = not goes_on and batch.size * _INDEX_COST <= scan.table.size
        if is_few and scan.is_large and self._rows is None and len(probes) == 1 and probes[0].values in self.reads:
            self.look_up(scan, probes)
            scan.prepare()

    def _choose_pairs(self, batch: Batch, scan: Scan, searches: dict[Scan, Probe]) -> None:
        transaction, namespace = self.context.transaction, scan.table.namespace
        is_few = batch.size <= index_choice.TERMS_MAX
        values = [probe.values for probe in searches.values()]
        self._looked_up += len(set(batch.keys(values))) if is_few and not batch.is_columnar else batch.size
        is_few &= self._looked_up * _INDEX_COST <= max(scan.table.size, _INDEX_FREE)
        is_few &= len(transaction.writes.of(transaction.storage(namespace))) <= index_choice.TERMS_MAX
        is_few = is_few and not any(dates.needs_all_partners(batch) for dates in self.dates)
        most = index_choice.worth_finding(transaction, scan.table.size)
        for one, probe in searches.items() if is_few else ():
            one.lookup = index_choice.for_values(probe.declared, batch[probe.values])
            one.sought = batch[probe.values]
            is_few = is_few and index_choice.finds_few(transaction, namespace, one.lookup, most)
        if not is_few:
            self._stop_looking_up(scan, searches)
        self._rows = None

    def _stop_looking_up(self, scan: Scan, searches: dict[Scan, Probe]) -> None:
        self.indexed = scan.lookup = None
        scan.branches = [one for one in scan.branches if one not in searches]
        scan.prepare()

    def read_all_partners(self) -> None:
        """Stop choosing the rows of the second input by the keys of the first."""
        if self.indexed is not None and not self.indexed[0].is_narrowed:
            self._stop_looking_up(*self.indexed)
        if self.listed is not None:
            self.listed[0].asked = []
        self.listed = self.for_few_rows = None

    def look_within(self, scan: Scan, span: Span) -> None:
        self.spanned = scan, span
        span.last.need(frozenset(span.ends))
        self.reads |= span.given.wanted

    async def _choose_ranges(self, batch: Batch, scan: Scan, span: Span) -> None:
        table = scan.table
        if scan.is_narrowed or not (scan.is_whole or self._looked_up):
            self.spanned = None  # the plan has found another way to narrow the scan
            return
        # each pair that is found meets each row, and without an index vectors would do this
        most = max(table.size // _INDEX_COST, _SPANNED_FREE) - self._looked_up
        lookup = None
        if batch.size <= min(most, index_choice.TERMS_MAX):
            lookup = await span.lookup_for(batch)
        if lookup is not None:
            count = index_choice.expected(self.context.transaction, table.namespace, lookup)
            self._looked_up += batch.size + int(min(count, most))
            lookup = lookup if count <= most else None
        if lookup is None:
            self.spanned = None
        scan.read_by(lookup, None)
        self._rows = None

    def _choose_listed(self, batch: Batch, source: Listed, on: Sequence[Equality]) -> None:
        self._looked_up += batch.size + _LISTED_COST
        is_few = not batch.is_columnar and self._looked_up <= source.size
        source.asked = [(one.right, batch[one.left]) for one in on if is_few]
        if not is_few:
            self.listed = None
        self._rows = None

    def keep_unmatched_partners(self, left: Sequence[Slot]) -> None:
        """Make a LEFT JOIN a FULL JOIN. ``left`` are the slots of the first input."""
        self.name, self.keeps_order, self._unmatched = "full join", False, (self.context.slot(), left)
        self.added.append(self._unmatched[0])

    def need(self, wanted: frozenset[Slot]) -> None:
        super().need(wanted if self._unmatched is None else wanted | {self._unmatched[0]})

    def keys_of(self, batch: Batch, side: int) -> Sequence[Hashable]:
        slots: list[Any] = [one[side] for one in self.on]
        for slot in [slot for slot, one in zip(slots, self.on, strict=True) if one.reads_times]:
            batch = batch.beside({slot: [(type(v) is str and time_in(v)) or v for v in batch[slot]]})
        return batch.keys(slots)

    @property
    def _kept(self) -> list[Slot]:
        """The slots of the second input that the partners need."""
        number = None if self._unmatched is None else self._unmatched[0]
        return [slot for slot in self.added if slot in self.carried and slot is not number]

    async def _build(self, batches: list[Batch], *, for_vectors: bool) -> None:
        number = None if self._unmatched is None else self._unmatched[0]
        hashed, kept = [one.right for one in self.on], self._kept
        is_columnar, stream = await peeked(chained(batches))
        if is_columnar or for_vectors:
            vectors = self._vectors = columnar().joining.HashTable(self, [one.reads_times for one in self.on])
            await vectors.fill(stream, hashed, kept)
            if number is not None:
                vectors.rows = vectors.rows.beside({number: columnar().joining.numbered(vectors.rows.size)})
            self._rows = vectors.rows
            return
        self._vectors, rows = None, await self.gathered(stream, [*kept, *hashed])
        table, start = dict[Hashable, list[int]](), 0
        if hashed:
            async for batch in rows.pieces(hashed, self.work):
                for at, key in enumerate(self.keys_of(batch, 1), start):
                    if key is not None and (len(hashed) == 1 or None not in key):  # type: ignore[operator]  # a tuple
                        table.setdefault(key, []).append(at)
                start += batch.size
                self.memory.take(KEY_BYTES * batch.size)
        self._rows, self._table = rows if number is None else rows.beside({number: range(rows.size)}), table

    async def partners(self, batch: Batch) -> Partners:
        rows = cast("Batch", self._rows)
        if self._unmatched is not None and not self._is_matched:
            self._is_matched = bytearray(rows.size)
        before, self._probed = self._probed, self._probed + batch.size
        slots = [one.left for one in self.on]
        demand = self.demand if self.demand is not None and self.demand.is_asked else None
        async for some in (
            self._found(batch, slots, rows, demand)
            if self._vectors is None
            else self._vectors.partners(batch, slots, rows.columns, demand)
        ):
            if not self.on and len(some[0]) and (before + some[0][-1]) * rows.size > _PAIRS_FREE:
                self._check_size(rows.size)
            yield some

    async def _found(self, batch: Batch, slots: Sequence[Slot], rows: Batch, demand: Demand | None) -> Partners:
        found: list[Sequence[int]] = [] if slots else [range(rows.size)] * batch.size
        if slots:
            async for piece in batch.pieces(slots, self.work):
                found += map(self._table.get, self.keys_of(piece, 0), repeat(()))
        if demand is None:
            for some in self._listed(found, rows):
                yield some
            return
        numbers, start, step = list(batch[demand.number]), 0, demand.first_step
        waiting = list(range(batch.size))
        while waiting:
            for places, partners in self._listed([found[at][start : start + step] for at in waiting], rows):
                yield [waiting[at] for at in places], partners
            start += step
            step *= 4
            waiting = [at for at in waiting if len(found[at]) > start]
            waiting = [waiting[at] for at in await demand.lacking([numbers[at] for at in waiting], self.work)]

    def _check_size(self, partners: int) -> None:
        left = self.inputs[0]
        is_whole = isinstance(left, Scan) and left.is_whole
        rows = max(self._probed, int(left.size) if is_whole else 0)
        if isinstance(left, Expand):
            rows = max(rows, left.series_rows)
        if rows * partners > PAIRS_MAX:
            raise errors.error(
                errors.TOO_COMPLEX,
                f"join is too large: it would produce every combination of {rows:,} rows and {partners:,} rows",
                hint="add an equality condition between the joined tables, or filter them with WHERE",
            )

    async def matched(self, partners: Batch) -> None:
        if self._unmatched is not None and partners.is_columnar:
            await columnar().joining.mark(self._is_matched, partners[self._unmatched[0]], self.work)
        elif self._unmatched is not None:
            for at in partners[self._unmatched[0]]:
                self._is_matched[at] = 1

    def drop_table(self) -> None:
        """Read the second input again for the next run."""
        self._rows = self._vectors = None
        self._table = {}
        self.memory.free()

    def forget(self) -> None:
        self.drop_table()
        super().forget()

    async def run(self) -> Batches:
        self._probed, self._is_matched = 0, bytearray()
        if self.inputs[1].depends:
            self._rows = None
        left, hashed = self.inputs[0].batches(), [one.right for one in self.on]
        async for batch in left:
            if self.demand is not None and (seeker := self.demand.seeker) is not None:
                if self.mixed and self.indexed is not None:
                    for scan, probe in self.indexed[1].items():
                        await scan.check_kinds(index_choice.for_values(probe.declared, ()), batch[probe.values])
                async for joined in self.joined(batch, seeker.partners(self, self.demand, batch)):
                    yield joined
                continue
            if self.for_few_rows is not None and self.indexed is None:
                self._look_up_if_few(batch, *self.for_few_rows)
            if self.indexed is not None and not self.indexed[0].is_narrowed:
                self._choose_pairs(batch, *self.indexed)
            elif self.spanned is not None:
                await self._choose_ranges(batch, *self.spanned)
            elif self.listed is not None:
                self._choose_listed(batch, *self.listed)
            if self._rows is None:
                self.memory.free()
                right = watched(self.inputs[1].batches(), self.mixed, 1)
                fits, batches = await self.buffered(right, [*self._kept, *hashed], hashed)
                for dates in self.dates:
                    await dates.fill(batch, batches)
                if not fits:
                    await self._check_dates(batch)
                    # an index has found only the partners of this batch
                    rest = None if self.indexed or self.spanned or self.listed else left
                    rows = watched(chained([batch], rest), self.mixed, 0)
                    async for joined in self._spilled(rows, chained(batches, right)):
                        yield joined
                    if rest is None:
                        continue
                    return
                for check in self.mixed:
                    check.keep(1, batches)
                await self._build(batches, for_vectors=batch.is_columnar)
            await self._check_dates(batch)
            for check in self.mixed:
                await check.add(0, batch, is_last=True)
            async for joined in self.joined(batch, self.partners(batch)):
                yield joined
        if self._unmatched is not None:
            async for batch in self._alone(self.inputs[1].batches() if self._rows is None else chained([self._rows])):
                yield batch

    async def _check_dates(self, batch: Batch) -> None:
        for dates in self.dates:
            await dates.check(batch)

    async def _alone(self, right: Batches) -> Batches:
        """Yield the rows of the second input of a FULL JOIN that were no partner."""
        assert self._unmatched is not None
        is_matched, before = self._is_matched, 0
        async for rows in right:
            for start in range(0, rows.size, BATCH_ROWS):
                await self.work.turn()
                numbers = range(start, min(start + BATCH_ROWS, rows.size))
                if alone := [at for at in numbers if not is_matched or not is_matched[before + at]]:
                    yield with_nulls(rows.take(alone, self.wanted), self._unmatched[1])
            before += rows.size

    # ── with a temporary file ─────────────────────────────────────────────────────────────────────────────────────

    async def _spilled(self, left: Batches, right: Batches) -> Batches:
        number = None if self._unmatched is None else self._unmatched[0]
        if self.demand is not None:
            self.demand.is_asked = False
        with self.spill() as spill:
            others = await spill.spooled(spill.narrowed(right, [*self._kept, *[one.right for one in self.on]], number))
            self._is_matched = bytearray(0 if number is None else others.size)
            if self.on:
                async for batch in self._by_partitions(spill, left, others):
                    yield batch
            async for batch in left:
                async for joined in self.joined(batch, self._all_of(others, batch.size)):
                    yield joined
            if number is not None and not spill.has_failed:
                async for batch in self._alone(others.read()):
                    yield batch

    async def _all_of(self, others: Spool, size: int) -> Partners:
        self._probed += size
        for at in range(size):
            if (self._probed - size + at) * others.size > _PAIRS_FREE:
                self._check_size(others.size)
            async for partners in others.read():
                yield [at] * partners.size, partners

    async def _by_partitions(self, spill: Spill, left: Batches, others: Spool) -> Batches:
        """Find the partners of all rows, and then read the rows again to join them."""
        from kvql_server.sql.operators.spilling import Input

        keys = [one.left for one in self.on]
        rows = await spill.spooled(spill.narrowed(spill.until_error(left), self.carried.union(keys)))
        inputs = [
            Input(spill.narrowed(rows.read(), keys, spill.number), keys, partial(self.keys_of, side=0)),
            Input(others.read(), [one.right for one in self.on], partial(self.keys_of, side=1)),
        ]
        found, start = spill.numbered(spill.partitioned(inputs, partial(self._of_partition, spill))), 0
        async for batch in rows.read():
            async for joined in self.joined(batch, found(start, start + batch.size)):
                yield joined
            start += batch.size

    async def _of_partition(self, spill: Spill, memory: Memory, left: Spool, right: Spool) -> Batches:
        """Yield partners, each with the number of its row. Those of one key may need several hash tables."""

        async def partners(batches: list[Batch]) -> Batches:
            twin = self.twin(memory)
            twin._unmatched = None
            await twin._build(batches, for_vectors=False)
            async for batch in left.read():
                async for rows, found in twin.partners(batch):
                    if len(rows):
                        yield batch.take(rows, [spill.number]).beside(found.columns)
            memory.free()

        stream, results, has_ended = right.read(), list["Spool"](), False
        while not has_ended:
            has_ended, batches = await self.buffered(stream, self.reads | self.carried, [one.right for one in self.on])
            if not has_ended and memory.spills:
                raise Overflow
            if has_ended and not results:
                async for batch in partners(batches):
                    yield batch
            else:
                results.append(await spill.spooled(partners(batches)))
        async for batch in spill.merged(results):
            yield batch


class KeyJoin(Join):
    """Looks up the pair whose key is in the slot ``keys``, which has the values of ``node``. ``name`` is that of the
    namespace in the statement."""

    def __init__(self, left: Operator, scan: Scan, name: str, keys: Slot, node: Node) -> None:
        super().__init__([left], [scan.keys, scan.entries], [keys])
        self.scan, self._source, self.keys, self._node = scan, name, keys, node
        self._is_stored = self.context.builder.is_stored
        self._probed = 0
        self._vectors: Any = None
        """A hash table of all pairs, as soon as it is faster to make one than to look up the keys."""

    async def partners(self, batch: Batch) -> Partners:
        scan, table = self.scan, self.scan.table
        self._probed += batch.size
        is_worth = self._probed * _LOOK_UP_COST > table.size and table.may_guard_all(self._probed)
        if self._vectors is None and batch.is_columnar and is_worth:
            stream = await scan.by_vectors(always=True)
            self._vectors = stream is not None and await self._table_of(stream)
        if not self._vectors:
            self.slow["a look-up"] += batch.size * batch.is_columnar
            async for some in self._looked_up(batch):
                yield some
            return
        others = await columnar().joining.not_texts(batch[self.keys], self.work)
        for start in range(0, len(others), PIECE_ROWS):
            await self.work.turn()
            await self._check_numbers(others[start : start + PIECE_ROWS])
        async for some in self._vectors.partners(batch, [self.keys], self.added):
            yield some

    async def _table_of(self, stream: Batches) -> Any:
        """Return a hash table of all pairs, or False if it is too large. Look-ups need no memory."""
        memory = self.memory.part(spills=True)
        with suppress(Overflow):
            table = columnar().joining.HashTable(self.twin(memory), [False])
            await table.fill(stream, [self.scan.keys], [slot for slot in self.added if slot in self.carried])
            return table
        memory.free()
        return False

    async def _looked_up(self, batch: Batch) -> Partners:
        scan, column = self.scan, batch[self.keys]
        transaction = self.context.transaction
        count = usual_count(transaction.snapshot, transaction.storage(scan.table.namespace), PIECE_ROWS)
        for start in range(0, batch.size, count):
            keys = list(column[start : start + count])
            # a longer text cannot be a key, and to guard many long texts would take much memory
            wanted = list(dict.fromkeys([key for key in keys if type(key) is str and len(key) <= KEY_BYTES_MAX]))
            found = dict(zip(wanted, await scan.table.get_many(scan.table.namespace, wanted), strict=True))
            rows = [at for at, key in enumerate(keys, start) if type(key) is str and found.get(key) is not None]
            if len(rows) < len(keys):
                await self._check_numbers(keys)
            present = [keys[at - start] for at in rows]
            yield rows, Batch({scan.keys: present, scan.entries: [found[key] for key in present]}, len(rows))

    async def _check_numbers(self, values: Iterable[Any]) -> None:
        """Refuse the statement if one of the values is a number, and a key has its digits."""
        table = self.scan.table
        notes = self.context.builder.notes
        digits = list({display(value) for value in values if type(value) in NUMBERS})
        if not digits or self._is_stored:
            return
        from kvql_server.request.key_rule import padded, padded_column

        shown = sql.text(self._node)
        source = sql_table(self._source)
        hint = f"keys are TEXT; use CAST({shown} AS TEXT) = {source}.key"
        if (column := padded_column(table.record)) is not None:
            hint = f"use the primary key column instead: {shown} = {source}.{sql_name(column)}"
        refusal = Refusal(
            f"cannot compare a number with the keys of {table.namespace} without a cast ({shown})",
            hint,
            errors.UNKNOWN_FUNCTION,
        )
        keys = [key for key in padded(table.record, digits) if len(key) <= KEY_BYTES_MAX]
        if refusal not in notes and any(entry is not None for entry in await table.get_many(table.namespace, keys)):
            notes.append(refusal)


class Producer(NamedTuple):
    """A function that returns rows, or None if its first argument has a wrong type. ``node`` is its call."""

    call: Callable[..., Iterable[Any] | None]
    arguments: Sequence[Slot]
    added: Sequence[Slot]
    node: Node


class Expand(Join):
    """Joins each row with those that functions return for it. Several functions stand side by side, and the shorter
    ones are filled with NULL. ``ordinality`` is a slot for the number of each partner."""

    name = "unnest"

    def __init__(self, left: Operator, functions: Sequence[Producer], ordinality: Slot | None = None) -> None:
        added = [slot for one in functions for slot in one.added] + ([ordinality] if ordinality else [])
        super().__init__([left], added, [slot for one in functions for slot in one.arguments])
        self.functions, self.ordinality, self._counts = functions, ordinality, ordinality is not None
        self.series_rows = 0
        """The length of the latest series of integers, which is known before its rows are made."""
        self.size *= 4
        self.context.is_small = False

    @cached_property
    def _searches(self) -> bool:
        records = [functions.find(one.node.name) for one in self.functions]
        return any(record is not None and record.takes_pattern for record in records)

    def _is_slow(self, arguments: Iterable[Any]) -> bool:
        """Return whether a call searches so much text that a server should make it in a thread."""
        return self._searches and sum(map(length_of, arguments)) > SEARCHED_BYTES

    def _rows(self, function: Producer, arguments: tuple[Any, ...]) -> Iterable[Any]:
        rows = function.call(*arguments)
        if rows is None:
            builder = self.context.builder
            builder.compared.add(sql.text(function.node.children[0]))
            builder.skipped.note(arguments[0], object())
            if function.node.name == "json_each":  # in SQLite and DuckDB, it also takes an array
                builder.unquoted[Type.JSON] = (
                    "json_each works only on objects; for an array, use json_array_elements(array)"
                )
            return ()
        if type(rows) is range:
            self.series_rows = (rows.stop - rows.start) // rows.step  # len() fails above 2**63
        return zip(rows) if len(function.added) == 1 else rows

    def _of_row(self, arguments: Sequence[tuple[Any, ...]]) -> Iterator[tuple[Any, ...]]:
        functions = self.functions
        rows: Iterable[tuple[Any, ...]] = self._rows(functions[0], arguments[0])
        if len(functions) > 1:
            nulls = [(None,) * len(one.added) for one in functions]
            each = zip_longest(rows, *map(self._rows, functions[1:], arguments[1:]))
            rows = (sum([one or none for one, none in zip(row, nulls, strict=True)], ()) for row in each)
        return ((*row, number) for row, number in zip(rows, count(1))) if self._counts else iter(rows)

    async def partners(self, batch: Batch) -> Partners:
        try:
            found = await self._by_vectors(batch) if batch.is_columnar and len(self.functions) == 1 else None
            for some in found or ():
                yield some
            if found is None:
                self.slow[self.functions[0].node.name] += batch.size * batch.is_columnar
                async for some in self._by_rows(batch):
                    yield some
        except Error as e:
            raise blamed(e, self.functions[0].node) from None

    async def _by_vectors(self, batch: Batch) -> Iterable[tuple[Any, Batch]] | None:
        [function], joining, work = self.functions, columnar().joining, self.work
        columns, item = [batch[slot] for slot in function.arguments], function.added[0]
        is_converted = Type.JSON not in item.type.stored  # the items of an array of SQL get its type
        keeps_null = self.context.builder.rules.keeps_json_null(item.type)
        is_converted |= keeps_null and function.node.name == "unnest"
        record = functions.find(function.node.name)
        if record is not None and record.kernel == "items_of" and not is_converted:
            wishes = self.context.fields_of(item, "") or [("",)] * (item in self.carried)
            found = await joining.items_of(columns[0], item, self.ordinality, wishes, work, keeps_null=keeps_null)
            if found is not None:
                for start in range(0, len(found[1]), PIECE_ROWS):
                    await work.turn()
                    for value in found[1][start : start + PIECE_ROWS]:
                        self._rows(function, (value,))  # for the notice
                return cast("Iterable[tuple[Any, Batch]] | None", found[0])

        def call(*arguments: Any) -> Iterable[Any] | None:
            return None if self._is_slow(arguments) else function.call(*arguments)  # None leaves it to ``_by_rows``

        return cast(
            "Iterable[tuple[Any, Batch]] | None",
            await joining.of_different(
                call if self._searches else function.call, columns, function.added, self.ordinality, work
            ),
        )

    async def _by_rows(self, whole: Batch) -> Partners:
        numbers: list[int] = []
        rows: list[tuple[Any, ...]] = []
        at = 0
        async for batch in whole.listed(self.reads, self.work):
            for arguments in zip(*[batch.rows(one.arguments) for one in self.functions], strict=True):
                await self.work.turn()
                more = self._of_row(arguments)
                is_slow = self._searches and self._is_slow(chain(*arguments))
                while True:
                    some = islice(more, _EXPANDED_ROWS - len(rows))
                    rows += await self.work.aside(list, some) if is_slow else some
                    numbers += [at] * (len(rows) - len(numbers))
                    if len(rows) < _EXPANDED_ROWS:
                        break
                    yield numbers, Batch.of(self.added, rows)
                    numbers, rows = [], []
                at += 1
        yield numbers, Batch.of(self.added, rows)


_EXPANDED_ROWS: Final = 512
