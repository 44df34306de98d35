"""Find the partners of a whole batch of rows: in a hash table, or as the items of arrays."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final, TypeAlias

import numpy as np

from kvql.errors import Error
from kvql_server.engines.column_cache import frame
from kvql_server.engines.column_cache.growing import Array, Growing
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Batches, Operator
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.operators.columnar.batches import Gathering
from kvql_server.sql.operators.subquery_early_exit import Demand
from kvql_server.sql.vectors import documents
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.by_rows import BATCH_BYTES_MAX
from kvql_server.sql.vectors.concatenation import GrowingVector, patched
from kvql_server.sql.vectors.dictionary import Dictionary
from kvql_server.sql.vectors.documents import Documents, Path
from kvql_server.sql.vectors.kernels.arrays import extents, ranges
from kvql_server.sql.vectors.kernels.kernel_selection import as_times
from kvql_server.sql.vectors.kinds import NUMBER, Coded, Plain, Typed, nulls_of, spread, vector_of
from kvql_server.sql.vectors.numbering import Keys, different, heavy
from kvql_server.sql.vectors.ordering import Key, order_of

Partners: TypeAlias = AsyncIterator[tuple[Array, Batch]]
_ROW_BYTES: Final = 40
_REVERSED_MAX: Final = 5
"""The number of batches after which it would have been faster to add all rows to the table."""
_ITEMS_MAX: Final = 100
"""A function is called once for each different argument only if it returns at most so many rows."""
_CALLS: Final = 16
"""The number of calls whose rows are put into arrays without a pause on a server."""


def expanded(starts: Array, counts: Array) -> Iterator[tuple[Array, Array]]:
    """Yield the numbers in some ranges, not too many at a time, and for each the index of its range."""
    total = int(counts.sum())
    if total <= 4 * frame.CHUNK_ROWS:
        yield ranges(starts, counts)
        return
    ends = counts.cumsum()
    shifts = starts - (ends - counts)
    for start in range(0, total, frame.CHUNK_ROWS):
        places = np.arange(start, min(total, start + frame.CHUNK_ROWS))
        owners = ends.searchsorted(places, "right")
        yield places + shifts.take(owners), owners


async def _with_times(vector: Plain, work: Work) -> Plain:
    """Replace each text that means a time by this time."""
    texts = spread(vector) if isinstance(vector, Constant) else vector.odd if isinstance(vector, Typed) else vector
    if not isinstance(texts, Coded):
        return vector
    found: list[Any] = [texts]
    await as_times(found, [0], work)
    rows = np.arange(len(vector)) if (nulls := nulls_of(found[0])) is None else np.flatnonzero(~nulls)
    return patched(vector, rows, found[0].take(rows)) if len(rows) else vector


class HashTable:
    """Rows by the values of some columns. ``reads_times`` says for each whether texts are read as times.

    To look a row up takes much less time than to add it. So for the first few batches that are much smaller than the
    table, the roles are reversed: the keys of the batch are numbered, and the rows of the table are looked up."""

    def __init__(self, owner: Operator, reads_times: Sequence[bool]) -> None:
        self._memory, self._work, self._reads_times = owner.memory, owner.work, reads_times
        self._probes, self._reversed = int(min(owner.inputs[0].size, 1e9)), 0
        self._parts: list[tuple[list[Plain], int]] = []
        """The keys and the size of each batch of ``rows``, until they are in ``_keys``."""
        self._keys: Keys | None = None
        self.rows = Batch({}, 0)
        self._order: Array | None = None
        """The numbers of the rows, sorted by the numbers of their keys. None if all keys differ."""
        self._starts: Array = np.empty(0)
        self._counts: Array = np.empty(0)

    async def _columns(self, batch: Batch, slots: Sequence[Slot]) -> list[Plain]:
        columns = [await documents.plain(batch[slot], self._work) for slot in slots]
        return [
            await _with_times(one, self._work) if timed else one
            for one, timed in zip(columns, self._reads_times, strict=True)
        ]

    async def fill(self, stream: Batches, hashed: Sequence[Slot], kept: Iterable[Slot]) -> None:
        rows = Gathering(kept, self._memory, self._work)
        async for batch in stream:
            await self._work.turn()
            self._memory.take(_ROW_BYTES * batch.size)
            self._parts.append((await self._columns(batch, hashed), batch.size))
            rows.add(batch)
        self.rows = await rows.as_batch()

    async def _sort(self, keys: Keys, *, adds: bool) -> None:
        """Find the rows for each number of ``keys``. Without ``adds``, leave out those with other keys."""
        work, numbers, rows, start = self._work, Growing(np.intp), Growing(np.intp), 0
        for columns, size in self._parts:
            found, _ = await keys.number(columns, size, adds=adds)
            if not adds:
                rows.add((known := np.flatnonzero(found >= 0)) + start)
                found, start = found.take(known), start + size
            numbers.add(found)
        self._order = None
        if keys.count < numbers.size or not adds:
            order = await order_of([Key(Typed(NUMBER, numbers.array))], numbers.size, work) if numbers.size else None
            self._order = order if adds else rows.array if order is None else rows.array.take(order)
            # the last item is for the number -1
            self._counts = await heavy(work, numbers.size, np.bincount, numbers.array, None, keys.count + 1)
            self._starts = self._counts.cumsum() - self._counts

    async def partners(
        self, batch: Batch, slots: Sequence[Slot], kept: Collection[Slot], demand: Demand | None = None
    ) -> Partners:
        columns, size = await self._columns(batch, slots), self.rows.size
        if self._keys is None and self._reversed < _REVERSED_MAX and 4 * max(batch.size, self._probes) <= size:
            self._reversed, keys = self._reversed + 1, Keys(len(slots), self._work, size)
            numbers, _ = await keys.number(columns, batch.size)
            await self._sort(keys, adds=False)
        else:
            if self._keys is None:
                self._keys = Keys(len(slots), self._work, self._probes)
                await self._sort(self._keys, adds=True)
                self._parts = []
            numbers, _ = await self._keys.number(columns, batch.size, adds=False)
        for nulls in map(nulls_of, columns):
            numbers = numbers if nulls is None else numbers | -nulls.view(np.int8)
        if self._order is None:
            rows = np.flatnonzero(numbers >= 0)
            yield rows, self.rows.take(numbers.take(rows), kept)
            return
        starts, counts = self._starts.take(numbers), self._counts.take(numbers)
        if demand is None:
            for places, rows in expanded(starts, counts):
                yield rows, self.rows.take(self._order.take(places), kept)
            return
        outer = await integers(batch[demand.number], self._work)
        waiting, step = np.arange(batch.size), demand.first_step
        while len(waiting):
            for places, rows in expanded(starts, np.minimum(counts, step)):
                yield waiting.take(rows), self.rows.take(self._order.take(places), kept)
            more = np.flatnonzero(counts > step)
            more = more[await demand.lacking(outer.take(waiting.take(more)).tolist(), self._work)]
            waiting, starts, counts = waiting.take(more), starts.take(more) + step, counts.take(more) - step
            step *= 4


async def not_texts(column: Sequence[Any], work: Work) -> Sequence[Any]:
    """Return the values that are neither texts nor NULL, and perhaps others."""
    vector = await documents.plain(column, work)
    if not isinstance(vector, Coded):
        return vector
    others = vector.unusual()[1]
    return () if others is None else vector.take(np.flatnonzero(others))


async def passed(stream: Batches, number: Slot, work: Work) -> Array:
    """Return the values of a slot with the numbers of rows."""
    return np.concatenate([np.arange(0), *[await integers(batch[number], work) async for batch in stream]])


async def integers(column: Sequence[Any], work: Work) -> Array:
    vector = await documents.plain(column, work)
    return vector.data if isinstance(vector, Typed) else np.array(vector.tolist(), np.intp)


async def mark(flags: bytearray, rows: Sequence[int], work: Work) -> None:
    np.frombuffer(flags, np.bool_)[await integers(rows, work)] = True


def numbered(size: int) -> Typed:
    return Typed(NUMBER, np.arange(size), top=size)


async def with_unmatched(rows: Array, partners: Batch, done: int, work: Work) -> tuple[Array, Batch]:
    """Insert the rows from ``done`` on that lie between those with partners, with NULL for a partner."""
    gaps = np.maximum(np.diff(rows, prepend=done - 1) - 1, 0)
    if not gaps.any():
        return rows, partners
    filled, owners = ranges(rows - gaps, gaps + 1)
    picked = (owners + 1) * (filled == rows.take(owners))
    columns = {slot: await documents.gathered([Constant(None, 1), one], work) for slot, one in partners.columns.items()}
    return filled, Batch(dict(columns), 1 + partners.size, is_columnar=True).take(picked, columns)


def _items(starts: Array, counts: Array, take: Callable[[Array], Batch], ordinality: Slot | None) -> Iterator[Any]:
    for places, rows in expanded(starts, counts):
        counted = {} if ordinality is None else {ordinality: Typed(NUMBER, places - starts.take(rows) + 1)}
        yield rows, take(places).beside(dict(counted))


async def items_of(
    column: Sequence[Any], item: Slot, ordinality: Slot | None, wishes: Sequence[Path], work: Work, *, keeps_null: bool
) -> tuple[Iterator[tuple[Array, Batch]], Sequence[Any]] | None:
    """Return the items of arrays in documents, and the values that are no arrays. Return None if the function must be
    called for each row. With ``keeps_null``, that is so if an item is ``null``."""
    items = await column.items(wishes, work) if isinstance(column, Documents) else None
    if items is None or not isinstance(column, Documents):
        return None
    starts, counts, is_other = extents(column, items)
    if (
        keeps_null
        and await documents.nulls(Documents(items, ("",), ranges(starts, counts)[0], wishes), work) is not None
    ):
        return None
    others = () if is_other is None else await documents.plain(column.take(np.flatnonzero(is_other)), work)
    texts = others.odd if isinstance(others, Typed) else others
    for start in range(0, len(texts or ()), 256):
        await work.turn()
        if any(arrays.array_in(one) is not None for one in (texts or ())[start : start + 256]):
            return None  # a text spells an array

    def take(places: Array) -> Batch:
        return Batch({item: Documents(items, ("",), places, wishes)}, len(places), is_columnar=True)

    return _items(starts, counts, take, ordinality), others


async def of_different(
    call: Callable[..., Iterable[Any] | None],
    columns: Sequence[Sequence[Any]],
    added: Sequence[Slot],
    ordinality: Slot | None,
    work: Work,
) -> Iterator[tuple[Array, Batch]] | None:
    """Return the rows of a function, which is called once for each different value of the only argument that varies.
    Return None if the code for single rows must call it."""
    varying = [at for at, one in enumerate(columns) if not isinstance(one, Constant)]
    if len(varying) != 1 or isinstance(vector := await documents.opened(columns[varying[0]], work), Constant):
        return None
    index, values = (np.arange(len(vector)), vector) if isinstance(vector, Documents) else await different(vector, work)
    if len(added) > 1 and 2 * len(values) > len(vector):
        return None  # the members of objects have mixed types, and take longer to put into arrays than to compute
    outputs = [GrowingVector(len(values), dictionary=Dictionary()) for _ in added]
    ends, arguments = [0], [one[0] for one in columns]
    for start in range(0, len(values), step := _CALLS if work.yields else 16 * _CALLS):
        rows: list[Any] = []
        done = ends[-1]
        for value in values.take(slice(start, start + step)):
            await work.turn()
            arguments[varying[0]] = value
            try:
                found = call(*arguments)
                rows += islice(found or (), _ITEMS_MAX)
            except Error:  # the statement may never need this row
                return None
            if found is None or done + len(rows) - ends[-1] == _ITEMS_MAX:
                return None
            ends.append(done + len(rows))
        for at, growing in enumerate(outputs if rows else ()):
            growing.add(vector_of(rows if len(outputs) == 1 else [row[at] for row in rows], growing.dictionary))
        if sum([growing.nbytes + growing.dictionary.nbytes for growing in outputs]) > BATCH_BYTES_MAX:
            return None
    vectors: dict[Slot, Sequence[Any]] = {slot: growing.vector() for slot, growing in zip(added, outputs, strict=True)}
    whole, bounds = Batch(vectors, ends[-1], is_columnar=True), np.array(ends)
    return _items(bounds.take(index), np.diff(bounds).take(index), lambda places: whole.take(places, added), ordinality)
