"""The row-by-row operators: filter, projection, LIMIT, DISTINCT and the set operations."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from kvql.language.names import part
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.request.memory import Memory, Overflow
from kvql_server.sql.expressions.comparands import name_of
from kvql_server.sql.expressions.library.operand_coercion import NUMBERS
from kvql_server.sql.expressions.library.surprises import Comparison
from kvql_server.sql.expressions.trees import Node, Slot, reads_documents
from kvql_server.sql.expressions.untyped import Name
from kvql_server.sql.operators.base import Batches, Context, Operator, chained, columnar, peeked
from kvql_server.sql.operators.batches import Batch, with_nulls
from kvql_server.sql.operators.evaluation import Evaluator

if TYPE_CHECKING:
    from kvql_server.sql.operators.mixed_keys import MixedKeys
    from kvql_server.sql.operators.spools import Spool
    from kvql_server.sql.scans.indexed import Rows

KEY_BYTES: Final = 100
"""The estimated memory of an item of a set or dictionary, besides its values."""


class Filter(Operator):
    name, keeps_order = "filter", True

    def __init__(self, source: Operator, condition: Evaluator) -> None:
        super().__init__(source.context, [source], condition.slots)
        self.condition, self.slow = condition, condition.slow
        condition.prepare_test()
        if condition.has_effects:
            self.note_effects()

    async def run(self) -> Batches:
        left = self.most
        async for batch in self.paced():
            rows, error = await self.condition.passing(batch, left, only_count=self.wanted.isdisjoint(batch.columns))
            if len(rows):
                yield batch if len(rows) == batch.size else batch.take(rows, self.wanted)
                left = None if left is None else max(0, left - len(rows))
            if error is not None:
                raise error


class Compute(Operator):
    """Adds a column for each expression. It computes only those that a later operator reads."""

    keeps_order = True

    def __init__(self, source: Operator, nodes: Sequence[Node]) -> None:
        super().__init__(source.context, [source])
        self.nodes, self.evaluator = nodes, Evaluator(self.context, nodes)
        self.added = [self.context.slot(item.type, name_of(item)) for item in self.evaluator.items]
        for slot, node in zip(self.added, nodes, strict=True):
            slot.is_from_documents = reads_documents(node)
        self.computed: list[Slot] = []
        self.slow = self.evaluator.slow
        if self.evaluator.has_effects:
            self.note_effects()

    def need(self, wanted: frozenset[Slot]) -> None:
        used = [at for at, slot in enumerate(self.added) if slot in wanted]
        self.reads = frozenset[Slot]().union(*[self.nodes[at].slots for at in used])
        self.computed = [self.added[at] for at in used]
        if used:
            self.evaluator.prepare_values(used)
        super().need(wanted)

    def run(self) -> Batches:
        return self._run() if self.computed else self.inputs[0].batches()

    async def _run(self) -> Batches:
        left = self.most
        async for whole in self.paced():
            if left is not None:
                whole = whole.part(0, left)
                left -= whole.size
            async for batch, columns in self.evaluator.values(whole):
                yield batch.beside(dict(zip(self.computed, columns, strict=True)))


class Pass(Operator):
    """Passes its rows on. It shows in EXPLAIN the work of the operators before it that have no name. The slots
    ``kept`` are computed even if no later operator reads them."""

    keeps_order = True

    def __init__(self, source: Operator, name: str, detail: str, kept: Sequence[Slot] = ()) -> None:
        super().__init__(source.context, [source], kept)
        self.name, self.detail = name, detail

    def run(self) -> Batches:
        return self.inputs[0].batches()


class Watcher(Pass):
    """Passes its rows on, and gives a notice if one of them has NULL in ``slot``."""

    def __init__(self, source: Operator, slot: Slot, notice: Notice) -> None:
        super().__init__(source, "", "", [slot])
        self.slot = slot
        self.notice: Notice | None = notice
        """None if the rest of the plan has turned out not to need the notice."""

    def disable(self) -> None:
        self.notice = None

    async def run(self) -> Batches:
        doubts = self.context.builder.skipped.doubts
        async for batch in self.inputs[0].batches():
            if self.notice and self.notice not in doubts and None in list(batch[self.slot]):
                doubts[self.notice] = self.notice
            yield batch


class Guard(Pass):
    """Passes its rows on, and raises an error if one of them has NULL in ``slot``."""

    def __init__(self, source: Operator, slot: Slot, error: Callable[[], Exception]) -> None:
        super().__init__(source, "", "", [slot])
        self.slot = slot
        self.is_enabled = True
        self._error = error

    def disable(self) -> None:
        """Accept all rows, because the rest of the plan has turned out not to need the check."""
        self.is_enabled = False

    async def run(self) -> Batches:
        async for batch in self.inputs[0].batches():
            if self.is_enabled and None in list(batch[self.slot]):
                raise self._error()
            yield batch


class Limit(Operator):
    """Applies LIMIT and OFFSET. With ``each``, it does so for each value of this slot."""

    name, keeps_order = "limit", True

    def __init__(self, source: Operator, command: pb.SelectCommand, each: Slot | None = None) -> None:
        super().__init__(source.context, [source], [each] if each else [])
        limit, offset = command.limit if command.HasField("limit") else None, command.offset
        self.command = command
        self._each = each
        self.walk: Rows | None = None
        """The counts of an index walk that may leave out the rows before OFFSET."""
        self._stopping: list[Operator] = []
        """The operators that get the end of the LIMIT as their ``most``."""
        self.detail = " ".join([f"limit {limit}"] * (limit is not None) + [f"offset {offset}"] * bool(offset))
        if limit is not None and each is None:
            source.stream()[0].may_stop = True
            while isinstance(source, Compute | Pass):
                self._stopping.append(source)
                source = source.inputs[0]
            self._stopping.append(source)
            (source.inputs[0] if isinstance(source, Filter) else source).slow_down()  # these stop by ``most``
        self.set_bounds(limit, offset)
        self.size = self.size if each else min(self.size, self._end)

    def set_bounds(self, limit: int | None, offset: int) -> None:
        self._start = offset
        self._end = float("inf") if limit is None else offset + limit
        for operator in self._stopping:
            operator.most = None if limit is None else offset + limit

    async def run(self) -> Batches:
        start, end, seen, counts = self._start, self._end, 0, Counter[int]()
        if start == end:
            return
        if self.walk is not None:
            self.walk.offset = start
            self.walk.passed = 0
        is_columnar, stream = await peeked(self.inputs[0].batches())
        if self.walk is not None:
            seen = self.walk.passed  # the sort has read all its input by now
        if is_columnar and self._each is not None:
            async for batch in columnar().grouping.limited(self, stream, self._each, start, end):
                yield batch
            return
        async for batch in stream:
            if self._each is None:
                if seen + batch.size > start:
                    yield batch.part(max(0, start - seen), int(min(batch.size, end - seen)))
                seen += batch.size
                if seen >= end:
                    return
                continue
            async for piece in batch.pieces([self._each], self.work):
                rows = []
                for at, value in enumerate(piece[self._each]):
                    counts[value] += 1
                    if start < counts[value] <= end:
                        rows.append(at)
                if rows:
                    yield piece.take(rows, self.wanted)


class Seen:
    """Remembers rows, to find those that come for the first time."""

    def __init__(self, slots: Sequence[Slot], memory: Memory) -> None:
        self._slots, self._memory = slots, memory
        self._keys: set[Hashable] = set()

    def new(self, batch: Batch) -> list[int]:
        seen, rows = self._keys, []
        for at, key in enumerate(batch.keys(self._slots)):
            if key not in seen:
                seen.add(key)
                rows.append(at)
        self._memory.take(len(rows) * (KEY_BYTES + batch.weight(self._slots) // batch.size))
        return rows


class Distinct(Operator):
    """Keeps the first of the rows that are equal in these slots."""

    name, keeps_order = "distinct", True

    def __init__(self, source: Operator, slots: Sequence[Slot]) -> None:
        super().__init__(source.context, [source], slots)
        self.slots = slots

    def run(self) -> Batches:
        return self.of(self.inputs[0].batches())

    async def of(self, stream: Batches) -> Batches:
        self.memory.free()
        self.memory.spills, self.wanted = True, self.wanted | self.reads
        done, last = list[Batch](), list[Batch]()

        async def noted() -> Batches:
            async for batch in stream:
                last[:] = [batch]
                yield batch

        with suppress(Overflow):
            async for batch in self._in_memory(noted()):
                done.append(batch.only(self.reads))
                yield batch
            self.memory.free()
            return
        async for batch in self._spilled(done, chained(last, stream), self.wanted & last[0].columns.keys()):
            yield batch

    async def _in_memory(self, stream: Batches) -> Batches:
        seen = Seen(self.slots, self.memory)
        is_columnar, stream = await peeked(stream)
        if is_columnar:
            async for batch in columnar().grouping.distinct(self, stream, self.slots):
                yield batch
        async for whole in stream:
            async for batch in whole.pieces(self.slots, self.work):
                if rows := seen.new(batch):
                    yield batch.take(rows, self.wanted)

    async def _spilled(self, done: list[Batch], rest: Batches, slots: frozenset[Slot]) -> Batches:
        """Go on after the rows that were yielded. They pass once more, to keep equal rows out."""
        skipped = sum([batch.size for batch in done])
        done[:] = [with_nulls(batch, slots - self.reads) for batch in done]
        with self.spill() as spill:
            rows = spill.narrowed(chained(done, spill.until_error(rest)), slots, spill.number)
            async for batch in spill.each(rows, self.slots, lambda twin, part: twin._in_memory(part.read())):
                if skipped < batch.size:
                    yield batch.part(skipped, batch.size)
                skipped = max(0, skipped - batch.size)


Side = tuple[Operator, Sequence[Slot]]
"""A query: its last operator, and its columns."""


def watched(stream: Batches, checks: Sequence[MixedKeys], side: int) -> Batches:
    """Return the batches of one input, and show each of them to the checks."""

    async def batches() -> Batches:
        async for batch in stream:
            for check in checks:
                await check.add(side, batch)
            yield batch

    return batches() if checks else stream


def _name_in_hint(column: str, slot: Slot) -> Name:
    """Prefer the expression, because a query's select list can't use the names of its own result columns."""
    return Name((part(column),)) if slot.expression is None else Name(node=slot.expression)


class Combine(Operator):
    """An operator that gives the columns of several queries the same new slots."""

    def __init__(self, context: Context, sides: Sequence[Side]) -> None:
        super().__init__(context, [source for source, _ in sides])
        self.sides = sides
        self.added = [context.like(*slots) for slots in zip(*[slots for _, slots in sides], strict=True)]
        self.mixed: dict[int, MixedKeys] = {}
        """The checks for numeric strings, by the indexes of their columns."""

    def check_kinds(self, names: Sequence[Sequence[str]]) -> None:
        """Look for numeric strings next to numbers. ``names`` has each column's name on both sides."""
        for at, own in enumerate(names):
            slots = [side[at] for _, side in self.sides]
            # Unlike ``=``, a set operation has no other check for a text column next to an integer column.
            stored = self.added[at].type.stored
            is_json = any(slot.type.is_json and not slot.type.is_untyped for slot in slots)
            if self.context.builder.checks_mistakes and Type.TEXT in stored and stored & NUMBERS and not is_json:
                from kvql_server.sql.operators.mixed_keys import MixedKeys

                comparison = Comparison((_name_in_hint(own[0], slots[0]), _name_in_hint(own[1], slots[-1])))
                self.mixed[at] = MixedKeys(self.context, comparison, slots)

    def need(self, wanted: frozenset[Slot]) -> None:
        self.wanted = wanted
        for source, slots in self.sides:
            source.need(frozenset(slots))


class Append(Combine):
    name = "union all"

    def __init__(self, context: Context, sides: Sequence[Side]) -> None:
        super().__init__(context, sides)
        self.size = sum([source.size for source in self.inputs])

    async def run(self) -> Batches:
        for source, slots in self.sides:
            async for batch in source.batches():
                yield batch.renamed(slots, self.added)


class Subtract(Combine):
    """Carries out INTERSECT or EXCEPT. With ``counts`` (ALL), a row of the second query matches only one row."""

    def __init__(self, context: Context, sides: Sequence[Side], *, keeps_matches: bool, counts: bool) -> None:
        super().__init__(context, sides)
        self.name = ("intersect" if keeps_matches else "except") + " all" * counts
        self.keeps_matches, self.counts = keeps_matches, counts
        self.keys = self.added
        """The columns that are compared."""

    async def run(self) -> Batches:
        self.memory.free()
        (first, _), (second, _) = self.sides
        self.memory.spills, self.wanted = True, frozenset(self.added)
        skipped = dict(self.context.builder.skipped.types)
        with suppress(Overflow):
            async for batch in self._in_memory(self._side(0, first.batches()), self._side(1, second.batches())):
                yield batch
            self.memory.free()
            await self._finish_checks()
            return
        from kvql_server.sql.operators.spilling import Input

        with self.spill() as spill:

            def subtracted(memory: Memory, own: Spool, other: Spool) -> Batches:
                return self.twin(memory, spill.number)._in_memory(own.read(), other.read())

            first.forget()
            others = await spill.spooled(spill.narrowed(self._side(1, self.again(second, skipped)), self.added))
            rows = spill.narrowed(spill.until_error(self._side(0, first.batches())), self.added, spill.number)
            async for batch in spill.partitioned([Input(rows, self.keys), Input(others.read(), self.keys)], subtracted):
                yield batch
        await self._finish_checks()

    async def _finish_checks(self) -> None:
        """Read the second query again if it was too large for a check that the first query turned out to need."""
        checks = [check for check in self.mixed.values() if check.needs_second_pass(1)]
        if not checks:
            return
        second, _ = self.sides[1]
        skipped = self.context.builder.skipped
        counts = dict(skipped.types)
        second.forget()
        async for batch in second.batches():
            for check in checks:
                await check.add(1, batch, is_last=True)
        # Notices must not count the rows twice.
        skipped.types.clear()
        skipped.types.update(counts)
        for check in checks:
            if check.has_match:
                check.comparison.report(skipped)

    async def _side(self, at: int, stream: Batches) -> Batches:
        async for batch in watched(stream, [*self.mixed.values()], at):
            yield batch.renamed(self.sides[at][1], self.added)

    async def _in_memory(self, stream: Batches, subtracted: Batches) -> Batches:
        slots, left = self.keys, Counter[Hashable]()
        is_columnar, subtracted = await peeked(subtracted)
        has_vectors, stream = await peeked(stream)
        if (is_columnar or has_vectors) and not self.counts:
            found = columnar().grouping.subtracted(self, stream, subtracted, slots, keeps_matches=self.keeps_matches)
            async for batch in found:
                yield batch
        async for whole in subtracted:
            async for batch in whole.pieces(slots, self.work):
                before = len(left)
                left.update(batch.keys(slots))
                self.memory.take((len(left) - before) * (KEY_BYTES + batch.weight(slots) // batch.size))
        async for whole in stream:
            async for batch in whole.pieces(slots, self.work):
                rows = []
                for at, key in enumerate(batch.keys(slots)):
                    matches = left[key] > 0
                    if matches and self.counts:
                        left[key] -= 1
                    if matches is self.keeps_matches:
                        rows.append(at)
                if rows:
                    yield batch.take(rows, self.wanted)
