"""Operators that run a query for the rows of another one: subqueries in expressions, and LATERAL.

A subquery that reads values of the outer row does not run once for each row. The different values of a whole batch
become a source of the subquery, with a number for each, so that its conditions on them are joins. Its other sources
are read only once. A subquery that cannot keep the numbers apart, such as a UNION, gets one of the values at a time.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from copy import copy
from decimal import Decimal
from typing import Any, Final, Protocol, cast

from kvql.errors import Error
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql.values.intervals import SplitInterval
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.operand_types import TRUTH_TYPE
from kvql_server.sql.expressions.subquery_results import Failure, Members
from kvql_server.sql.expressions.trees import Node, Slot
from kvql_server.sql.operators.base import Batches, Operator, columnar, is_of_rows, peeked
from kvql_server.sql.operators.batches import BATCH_ROWS, ONE_ROW, Batch
from kvql_server.sql.operators.evaluation import Evaluator
from kvql_server.sql.operators.filter_limit_distinct import KEY_BYTES
from kvql_server.sql.operators.joins import Join, Partners
from kvql_server.sql.operators.sources import Given, Scan
from kvql_server.sql.vectors.base import Constant

LATERAL: Final = pb.OP_UNSPECIFIED
"""The use of a subquery after FROM, beside the operators for those in expressions."""
_ROWS_NEEDED: Final[dict[int, int]] = {pb.OP_EXISTS: 1, pb.OP_SUBQUERY: 2}
_KEPT_BYTES_MAX: Final = 32 * 1024 * 1024
"""The memory for the results of one subquery after which they are forgotten, and computed again if necessary."""
_PIECE_BYTES: Final = _KEPT_BYTES_MAX // 8
_FIRST_PIECE: Final = 4
_OUTER_FEW: Final = 16
"""For so few different outer values, it is faster to list the rows after IN than to ask for each value."""


class Replanner(Protocol):
    """Plans a subquery again with further conditions. ``planning.variants.Variants`` implements it."""

    def choose_partners(self, scan: Scan, exists: Node) -> None: ...


class Subquery:
    """The plan of a subquery, and its results so far. ``use`` is the operator that reads it, and ``at`` its position
    in the statement. ``outer`` gets the values of outer rows. If ``number`` is set, it can take many of them."""

    def __init__(
        self, last: Operator, columns: Sequence[Slot], use: int, at: int, outer: Given, number: Slot | None
    ) -> None:
        self.last, self.columns, self.use = last, () if use == pb.OP_EXISTS else columns, use
        self.depends = last.depends - {id(outer)}
        self.at, self.outer, self.number = at, outer, number
        self.is_volatile = outer.is_volatile
        """Whether outer rows with equal values need a result each."""
        self._work, self._memory = last.work, last.context.memory.part()
        self._results: dict[Hashable, Any] = {}
        self._known: Any = None
        """Takes the place of ``_results`` for columnar batches."""
        self._kept_bytes = 0
        self.taken_bytes = 0
        """The memory of all results so far, also of the forgotten ones."""
        self.variants: Replanner | None = None
        self.sought: Node | None = None
        """After IN: the column that is looked for, if ``variants`` may ask for its values."""
        last.stream()[0].may_stop |= use == pb.OP_EXISTS
        if use in _ROWS_NEEDED:
            last.slow_down()
        self.replan(last)

    def replan(self, last: Operator) -> None:
        """Take the rows from another operator with the same slots."""
        self.last = last
        last.need(frozenset([*self.columns, *([self.number] if self.number else [])]))

    def of_column(self, column: Slot) -> Subquery:
        """Return a subquery for IN that runs this plan once more, and has the values of one of its columns."""
        made = copy(self)
        made.use = pb.OP_ROWS
        made.columns = [column]
        made._memory = self.last.context.memory.part()
        made.forget()
        return made

    @property
    def has_results(self) -> bool:
        return bool(self._results)

    def slot(self) -> Slot:
        """Return a new slot for the results."""
        context = self.last.context
        if self.use == pb.OP_EXISTS:
            return context.slot(TRUTH_TYPE)
        if self.use == pb.OP_ARRAY_OF:
            return context.slot(functions.get("array_agg", functions.Aggregate).result_type([self.columns[0].type]))
        slot = context.like(self.columns[0])
        slot.is_checked, slot.columns = self.use == pb.OP_SUBQUERY, self.columns if self.use == pb.OP_ROWS else ()
        slot.name = ""
        return slot

    def forget(self) -> None:
        self._results, self._known, self._kept_bytes = {}, None, 0
        self._memory.free()

    async def only(self) -> Any:
        """Return the result of a subquery that reads no outer values."""
        return (await self.results(ONE_ROW, ()))[0]

    async def without_rows(self) -> Any:
        return await self._result([])

    async def results(self, batch: Batch, slots: Sequence[Slot]) -> Sequence[Any]:
        """Return the result for each row of a batch. ``slots`` are the outer values that the subquery reads."""
        if slots and (self.is_volatile or self._kept_bytes > _KEPT_BYTES_MAX):
            self.forget()
        if batch.is_columnar and not slots:
            return Constant(await self.only(), batch.size)
        if batch.is_columnar and self.number is not None and self.use in _ROWS_NEEDED:
            self._known = self._known or columnar().subqueries.Known(self)
            return cast("Sequence[Any]", await self._known.results(batch, slots))
        if batch.is_columnar:
            return [one async for piece in batch.listed(slots, self._work) for one in await self.results(piece, slots)]
        keys: list[Hashable] = []
        async for piece in batch.pieces(slots, self._work):
            keys += zip(*[map(_exact, piece[slot]) for slot in slots], strict=True) if slots else [()] * piece.size
        if slots and self.is_volatile:
            keys = list(range(batch.size))
        known = self._results
        new = {key: at for at, key in enumerate(keys) if key not in known}
        rows = list(new.values())
        found: list[Any] = []
        for some in [rows] if self.number is not None and rows else [[at] for at in rows]:
            found += await self._run(batch.take(some, slots), slots)
        known.update(zip(new, found, strict=True))
        return [known[key] for key in keys]

    def give(self, outer: Batch, slots: Sequence[Slot], numbers: Sequence[int]) -> None:
        """Set the outer values for the next run."""
        given = outer.renamed(slots, self.outer.added)
        self.outer.rows = [given if self.number is None else given.beside({self.number: numbers})]

    async def _run(self, outer: Batch, slots: Sequence[Slot]) -> list[Any]:
        number, needed = self.number, _ROWS_NEEDED.get(self.use)
        self.give(outer, slots, range(outer.size))
        self.take(outer.weight(slots) + KEY_BYTES * outer.size)
        is_columnar, stream = await peeked(self.last.batches())
        if is_columnar and number is None and self.use == pb.OP_ROWS and len(self.columns) == 1:
            return [await columnar().subqueries.members(self, stream)]
        found: list[list[tuple[Any, ...]]] = [[] for _ in range(outer.size)]
        open_, read = outer.size, [*self.columns, *([number] if number else [])]
        async for batch in (piece async for whole in stream async for piece in whole.listed(read, self._work)):
            kept = 0
            for at, row in zip(
                bytes(batch.size) if number is None else batch[number], batch.rows(self.columns), strict=True
            ):
                rows = found[at]
                if len(rows) != needed:
                    rows.append(row)
                    kept += 1
                    open_ -= len(rows) == needed
            self.take(kept * (KEY_BYTES + batch.weight(self.columns) // batch.size))
            if not open_:
                break
        return [await self._result(rows) for rows in found]

    def take(self, size: int) -> None:
        self._kept_bytes += size
        self.taken_bytes += size
        self._memory.take(size)

    async def _result(self, rows: list[tuple[Any, ...]]) -> Any:
        if self.use == pb.OP_SUBQUERY:
            return Failure(self.at) if len(rows) > 1 else rows[0][0] if rows else None
        return bool(rows) if self.use == pb.OP_EXISTS else await result_of(self.use, rows, self._work)


async def result_of(use: int, rows: list[tuple[Any, ...]], work: Work) -> Any:
    """Return the result of a subquery that can have many rows."""
    if use == LATERAL:
        return rows
    if use == pb.OP_ARRAY_OF:
        array = functions.get("array_agg", functions.Aggregate).start()
        async for some in work.pieces(rows):
            array.add_many([value for (value,) in some])
        return array.result() or Json("[]")
    members = Members()
    async for some in work.pieces(rows):
        for row in some:
            if len(row) == 1:
                members.add(row[0])
            else:
                members.add_row(row)
    return members


def _exact(value: Any) -> Hashable:
    """Return a key that is the same only for values that a query cannot tell apart, unlike 1 and 1.0."""
    kind = type(value)
    if kind is str or kind is int:
        return cast("Hashable", value)
    if kind is Json:
        return kind, value.text
    return kind, repr(value) if kind in (Decimal, float, SplitInterval) else value


class Question(NamedTuple):
    """A subquery that decides IN for single values. It reads the slots ``outer``, of which the last has these values.
    Without other outer values, it is faster than the whole list for ``most`` rows."""

    subquery: Subquery
    outer: Sequence[Slot]
    most: int


class Apply(Operator):
    """Adds a column with the result of a subquery for each row.

    If there is a ``guard``, the results count only where it is TRUE. It is ignored as long as other rows cause neither
    effects nor errors, because vectors are faster for whole batches."""

    name, keeps_order = "subquery", True

    def __init__(self, source: Operator, subquery: Subquery, outer: Sequence[Slot], guard: Node | None) -> None:
        super().__init__(source.context, [source, subquery.last], outer)
        self.inputs, self.depends = [source], source.depends | subquery.depends
        self.subquery, self.outer = subquery, outer
        self.added = subquery.slot()
        self.paces = source.paces
        if outer and subquery.outer.has_effects:
            self.note_effects()
        self.question: Question | None = None
        self._asked = 0
        self._piece = _FIRST_PIECE
        self._guard = guard
        self._rules = self.context.builder.rules
        self._test: Evaluator | None = None
        """The code of the guard, as soon as it is no longer ignored."""
        if subquery.outer.has_effects:
            self._heed_guard()

    def _heed_guard(self) -> None:
        if self._guard is not None:
            with self.context.under(self._rules):
                self._test = Evaluator(self.context, [self._guard])
            self._test.prepare_test()

    def need(self, wanted: frozenset[Slot]) -> None:
        if self._guard is not None and self.added in wanted:
            self.reads |= self._guard.slots
        if self.question is not None:
            self.reads |= frozenset(self.question.outer)
        super().need(wanted)

    def shown_inputs(self) -> Sequence[Operator]:
        return [*self.inputs, self.subquery.last, *([self.question.subquery.last] if self.question else [])]

    def forget(self) -> None:
        self.subquery.forget()
        super().forget()

    async def run(self) -> Batches:
        if self.subquery.depends:
            self.subquery.forget()
        async for whole in self.paced():
            if self.added not in self.wanted:
                yield whole
            elif self.question is not None and await self._should_ask(whole, self.question):
                yield whole.beside({self.added: await self._results(whole, *self.question[:2])})
            else:
                for batch in self._pieces(whole):
                    yield batch.beside({self.added: await self._results(batch, self.subquery, self.outer)})

    async def _should_ask(self, batch: Batch, question: Question) -> bool:
        if not self.outer:
            self._asked += batch.size
            return self._asked <= question.most and not self.subquery.has_results
        if not batch.is_columnar:
            return True
        different: set[Hashable] = set()
        async for piece in batch.pieces(self.outer, self.work):
            different.update(piece.keys(self.outer))
            if len(different) > _OUTER_FEW:
                return True
        return batch.size <= _OUTER_FEW

    def _pieces(self, batch: Batch) -> Iterator[Batch]:
        """Split a batch if each row gets its own list after IN, so that only some of these are in memory."""
        subquery, start = self.subquery, 0
        if subquery.use != pb.OP_ROWS or not self.outer:
            yield batch
            return
        while start < batch.size:
            before, piece = subquery.taken_bytes, batch.part(start, start + self._piece)
            yield piece
            start += piece.size
            fitting = piece.size * _PIECE_BYTES // max(1, subquery.taken_bytes - before)
            self._piece = max(1, min(4 * self._piece, fitting, BATCH_ROWS))

    async def _results(self, batch: Batch, subquery: Subquery, outer: Sequence[Slot]) -> Sequence[Any]:
        if self._test is None:
            try:
                return await subquery.results(batch, outer)
            except Error as e:
                if self._guard is None or not is_of_rows(e):
                    raise
            subquery.forget()
            subquery.last.forget()
            self._heed_guard()
        assert self._test is not None
        rows, error = await self._test.passing(batch, None)
        if error is not None:
            raise error
        results = [await subquery.without_rows()] * batch.size
        if len(rows):
            found = await subquery.results(batch.take(rows, outer), outer)
            for at, result in zip(rows, found, strict=True):
                results[at] = result
        return results


class Lateral(Join):
    """Joins each row with those that a subquery returns for it."""

    name = "lateral join"

    def __init__(self, left: Operator, subquery: Subquery, outer: Sequence[Slot], added: Sequence[Slot]) -> None:
        super().__init__([left, subquery.last], added, outer)
        self.inputs, self.depends = [left], left.depends | subquery.depends
        self.subquery, self.outer = subquery, outer
        self.paces = left.paces
        if subquery.outer.has_effects:
            self.note_effects()

    def shown_inputs(self) -> Sequence[Operator]:
        return [*super().shown_inputs(), self.subquery.last]

    def forget(self) -> None:
        self.subquery.forget()
        super().forget()

    def run(self) -> Batches:
        if self.subquery.depends:
            self.subquery.forget()
        return super().run()

    async def partners(self, batch: Batch) -> Partners:
        numbers: list[int] = []
        rows: list[tuple[Any, ...]] = []
        for at, found in enumerate(await self.subquery.results(batch, self.outer)):
            for start in range(0, len(found), _LATERAL_ROWS):
                rows += found[start : start + _LATERAL_ROWS]
                numbers += [at] * (len(rows) - len(numbers))
                if len(rows) >= _LATERAL_ROWS:
                    yield numbers, Batch.of(self.added, rows)
                    numbers, rows = [], []
        yield numbers, Batch.of(self.added, rows)


_LATERAL_ROWS: Final = 1024
