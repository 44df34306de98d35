"""Compute expressions for the rows of a batch."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.base import Page
from kvql_server.request import time_slices
from kvql_server.request.memory import WIDE_CELLS, row_bytes_max, weight
from kvql_server.request.running_request import PIECE_ROWS
from kvql_server.sql.expressions import Item, binder
from kvql_server.sql.expressions.batch_function_builder import cells, counted
from kvql_server.sql.expressions.library.operand_coercion import Quoted
from kvql_server.sql.expressions.memory_metering import BATCH_BYTES, Meter, may_be_long, row_too_large
from kvql_server.sql.expressions.trees import EFFECT, Node, Slot
from kvql_server.sql.expressions.typed_tree import Bindings
from kvql_server.sql.operators import batches
from kvql_server.sql.operators.base import Context, columnar
from kvql_server.sql.operators.batches import BATCH_ROWS, WEIGHED_ROWS, Batch

if TYPE_CHECKING:
    from kvql_server.sql.operators.columnar.evaluation import Terms

_MISSED_BYTES_MAX: Final = 128 * 1024
"""The size of long values that the estimated weight of a batch may always miss."""
WHOLE: Final = "the whole expression"
_STEPS_FEW: Final = 16


def _steps_in_sets(parts: Bindings) -> int:
    """Return the number of steps in lists of constants after IN. They cost nothing for each row, which looks its value
    up in a set."""
    total = 0
    for node in parts.values():
        if node.op == pb.OP_IN:
            operand, *items = node.children
            if operand.item.kind is not Quoted and all(item.constant is not None for item in items):
                total += sum([1 + len(item.children) for item in items])
    return total


class Evaluator:
    """Translates expressions to Python code, and runs it in pieces between which other requests can run. For a columnar
    batch, this code gets only the rows that vectors cannot compute.

    If a row fails, the rows before it are yielded first. So errors do not depend on the size of batches."""

    def __init__(self, context: Context, nodes: Sequence[Node]) -> None:
        builder = self._builder = context.builder
        self._context, self._work, self._nodes = context, context.work, nodes
        self.nodes = nodes
        """All expressions, also those that are not used."""
        self.rules = builder.rules
        """The rules for these expressions. Inside a view, they can differ from those of the statement."""
        steps, extra, builder.heavy = builder.steps, builder.extra, False
        self.parts: Bindings = {}
        self.items: list[Item] = [binder.bind(builder, node, self.parts).item for node in nodes]
        self.heavy, self.steps, self.extra = builder.heavy, builder.steps - steps, builder.extra - extra
        if self.steps > _STEPS_FEW:
            self.steps = max(1, self.steps - _steps_in_sets(self.parts))
        self.slots = frozenset[Slot]().union(*[node.slots for node in nodes])
        self.has_effects = any(node.contains & EFFECT for node in nodes)
        self.slow = Counter[str]()
        """How often code for single rows has run for columnar batches, by the reason."""
        self.codes: Sequence[str] = ()
        """The Python code for one row: of the test, or of each value that is used."""
        self._function: Callable[[Page], list[Any]] = list
        self._meter: Meter | None = None
        self._terms: Terms | None = None
        self._most: int | None = None
        """The number of results after which the code for single rows stops."""

    def prepare_test(self) -> None:
        """Prepare ``passing`` for the only expression."""
        self._builder.variables["islice"] = islice
        self.codes = [f"skipped.chooses({self.items[0].truth})" if self._builder.defers else self.items[0].truth]
        self._compile(f"list(islice((e for e in page.entries if {self.codes[0]}), most))")

    def prepare_values(self, used: Sequence[int]) -> None:
        """Prepare ``values`` for the expressions with these indexes."""
        items, self._nodes = [self.items[at] for at in used], [self.nodes[at] for at in used]
        self.slots = frozenset[Slot]().union(*[node.slots for node in self._nodes])
        self.codes = [item.code for item in items]
        builder = self._builder
        bytes_max = self._context.row_bytes_max
        if not bytes_max and self.heavy and len(items) > WIDE_CELLS:
            bytes_max = row_bytes_max(self._context.settings.query_bytes_max)
        # a few plain fields are no longer than their pairs, by whose lengths the pieces are cut
        places = [
            at
            for at, node in enumerate(self._nodes)
            if may_be_long(items[at].type) and (bytes_max or not node.reference)
        ]
        entries = "page.entries"
        self._meter = Meter(bytes_max or builder.bytes_max) if places else None
        if self._meter is not None:
            items = counted(builder, items, self._meter, places)
            entries = f"{builder.bind(self._meter.rows)}({entries})"
        row = items[0].code if len(items) == 1 else cells(builder, items)
        self._compile(f"[{row} for e in {entries}]")

    def _compile(self, rows: str) -> None:
        source = f"def rows(page):\n return {rows}\n"
        self._builder.variables["k"] = None
        self._function = self._builder.run(source, "rows")

    def terms(self, batch: Batch) -> Terms | None:
        if not batch.is_columnar or batch.size < batches.VECTOR_ROWS:
            return None
        if self._terms is None:
            with self._context.under(self.rules):
                self._terms = columnar().evaluation.Terms(self._context, self._nodes, self.parts, self.slow)
        return self._terms

    async def passing(self, batch: Batch, most: int | None, *, only_count: bool = False) -> tuple[Any, Error | None]:
        """Return the numbers of the rows for which the expression is TRUE, up to the first error, and this error. With
        ``only_count``, they may be any numbers, but as many. The rows after the first ``most`` of them cause neither
        errors nor notices."""
        terms = self.terms(batch)
        found = None if terms is None else await terms.passing(batch)
        if found is not None and not len(found[1]):
            return range(columnar().evaluation.count(found[0])) if only_count else found[0].nonzero()[0], None
        self._most = None
        if most is not None and most <= (batch.size if found is None else columnar().evaluation.count(found[0])):
            self._most, found = most, found and (found[0], found[0].nonzero()[0])
        checked = batch if found is None else batch.take(found[1], self.slots)
        self.slow[WHOLE] += checked.size * (terms is not None)
        out: list[int] = []
        done, error = 0, None
        try:
            async for start, done, some in self._results(checked):  # noqa: B007 - it is read after an error
                out += [start + at for at in some] if start else some
                if self._most is not None:
                    self._most -= len(some)
                    if not self._most:
                        break
        except Error as e:
            error = e
        if found is None:
            return out, error
        passes, doubtful = found
        passes[doubtful] = False
        passes[doubtful[out]] = True
        return passes[: batch.size if error is None else doubtful[done]].nonzero()[0], error

    async def values(self, batch: Batch) -> AsyncIterator[tuple[Batch, Sequence[Sequence[Any]]]]:
        """Yield the batch, in parts if the values are long, with a column for each expression."""
        terms = self.terms(batch)
        found = None if terms is None else await terms.values(batch)
        if terms is None or found is None:
            self.slow[WHOLE] += batch.size * (terms is not None)
            async for both in self._by_rows(batch):
                yield both
            return
        vectors, doubtful = found
        if not len(doubtful):
            yield batch, vectors
            return
        self.slow[WHOLE] += len(doubtful)
        start = done = 0
        error = None
        try:
            async for part, columns in self._by_rows(batch.take(doubtful, self.slots)):
                rows, done = doubtful[done : done + part.size], done + part.size
                end = batch.size if done == len(doubtful) else int(doubtful[done])
                own = [await terms.merged(v[start:end], rows - start, c) for v, c in zip(vectors, columns, strict=True)]
                yield batch.part(start, end), own
                start = end
        except Error as e:
            error = e
        end = batch.size if done == len(doubtful) else int(doubtful[done])
        if start < end:
            yield batch.part(start, end), vectors if end - start == batch.size else [one[start:end] for one in vectors]
        if error is not None:
            raise error

    async def _by_rows(self, batch: Batch) -> AsyncIterator[tuple[Batch, Sequence[Sequence[Any]]]]:
        start = size = made = 0
        rows: list[Any] = []
        error = None
        try:
            async for _, done, some in self._results(batch):
                rows += some
                size += weight(some[-1]) * len(some)
                made += 0 if self._meter is None else self._meter.made
                if max(size, made) > BATCH_BYTES or len(rows) >= 2 * BATCH_ROWS:
                    full, rows = rows, []
                    for both in self._parts(batch.part(start, done), full, made):
                        yield both
                    start = done
                    size = made = 0
        except Error as e:
            error = e
        for both in self._parts(batch.part(start, start + len(rows)), rows, made) if rows else ():
            yield both
        if error is not None:
            raise error

    def _parts(self, batch: Batch, rows: list[Any], made: int) -> Iterator[tuple[Batch, Sequence[Sequence[Any]]]]:
        """Yield a batch with its results, whose long values have ``made`` bytes. Later operators weigh only a sample
        of each batch. So it is split if the sample would miss these values."""
        step = len(rows)
        if made > _MISSED_BYTES_MAX:
            self._check_row(batch, rows[-1])
            slot = Slot("")
            if 2 * Batch({slot: rows}, len(rows)).weight([slot]) < made:
                step = WEIGHED_ROWS
        for at in range(0, len(rows), step):
            yield batch.part(at, at + step), self._columns(rows[at : at + step])

    def _check_row(self, batch: Batch, results: Any) -> None:
        """Raise 54001 if the last row is too large together with the columns that earlier operators have added."""
        bytes_max = self._builder.bytes_max
        if batch.part(batch.size - 1, batch.size).weight(batch.columns) + weight(results) > bytes_max:
            raise row_too_large(bytes_max)

    def _columns(self, rows: list[Any]) -> Sequence[Sequence[Any]]:
        return [rows] if len(self._nodes) == 1 else [*zip(*rows, strict=True)]

    async def _results(self, whole: Batch) -> AsyncIterator[tuple[int, int, list[Any]]]:
        """Yield the results for some rows, after the number of the row that is 0 for the code, and that of the next."""
        work, builder = self._work, self._builder
        step = whole.size if not whole.is_columnar else PIECE_ROWS if work.yields else BATCH_ROWS
        for start in range(0, whole.size, step or 1):
            batch = whole.part(start, start + step).as_lists(self.slots)
            lengths: Any = batch.lengths(self.slots) if self.heavy and work.yields else bytes(batch.size)
            pages = time_slices.single(Page(lengths, range(batch.size)))
            async for page in time_slices.in_turns(pages, work, self, weighs=work.yields):
                rows: Any = page.entries
                while rows:
                    counts = builder.skipped.types.copy()
                    try:
                        found = await self._computed(batch, page if rows is page.entries else Page((), rows))
                    except Error:
                        if len(rows) == 1:
                            raise
                        builder.skipped.types = counts
                        for row in rows:
                            await work.turn()
                            yield start, start + row + 1, await self._computed(batch, time_slices.ShortPage((), [row]))
                        break
                    done = len(rows) if self._meter is None else len(found)  # the meter can end a piece early
                    yield start, start + rows[done - 1] + 1, found
                    if rows := rows[done:]:
                        await work.turn()
        for slot in self.slots:
            builder.variables[slot.variable] = None

    async def _computed(self, batch: Batch, page: Page) -> list[Any]:
        for slot in self.slots:  # other operators may have run since the last piece
            self._builder.variables[slot.variable] = batch[slot]
        self._builder.variables["most"] = self._most
        self._builder.skipped.next_row()
        return await time_slices.computed(self._work, self._function, page)
