"""Sort, group and join more rows than fit into memory. The rows and their order are the same as in memory.

A sort writes sorted parts, and merges them. All other operators number their rows, and divide them by the hash of their
keys. They do their usual work for one partition at a time, and the results are merged by the numbers.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import AsyncIterator, Callable, Collection, Hashable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple, Self

from kvql.errors import Error
from kvql_server.request.memory import Overflow
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Batches, Operator, columnar
from kvql_server.sql.operators.batches import BATCH_ROWS, Batch
from kvql_server.sql.operators.sorting import SortKey, sort_keys
from kvql_server.sql.operators.spools import Blocks, Spool, joined
from kvql_server.sql.scans.sorted_rows import in_order

_PARTITIONS: Final = 16
_LEVELS_MAX: Final = 6
_MERGED_MAX: Final = 64


class Input(NamedTuple):
    """Rows to divide by ``keys``. ``hashed`` takes the place of ``Batch.keys`` if other values count as equal."""

    rows: Batches
    keys: Sequence[Slot]
    hashed: Callable[[Batch], Sequence[Hashable]] | None = None


class Spill(Blocks):
    """The work of an operator with its temporary file. ``number`` is the slot for the numbers of the rows."""

    def __init__(self, owner: Operator) -> None:
        super().__init__(owner)
        self.number = owner.context.slot()
        self._error: Error | None = None

    def __enter__(self) -> Self:
        self.owner.memory.spills = False
        self.owner.memory.free()
        return self

    def __exit__(self, kind: object, *rest: object) -> None:
        self.close()
        if kind is None and self._error is not None:
            raise self._error

    async def until_error(self, stream: Batches) -> Batches:
        """Yield the rows before the first that fails. The ``with`` block raises its error at the end, so that an
        operator that usually passes rows on at once does not fail for a row that LIMIT leaves out."""
        try:
            async for batch in stream:
                yield batch
        except Error as e:
            if e.sqlstate.startswith(("53", "57")):
                raise
            self._error = e

    @property
    def has_failed(self) -> bool:
        return self._error is not None

    async def narrowed(self, stream: Batches, slots: Collection[Slot], number: Slot | None = None) -> Batches:
        """Yield these slots, and the numbers of the rows. Fields are read now, while the rows are in their order."""
        start = 0
        async for whole in stream:
            batch, end = whole.only(slots), start + whole.size
            if batch.is_columnar:
                batch = await columnar().spilling.with_fields(batch, self.work)
            if number is not None:
                numbers = columnar().spilling.numbers(start, end) if batch.is_columnar else range(start, end)
                batch = batch.beside({number: numbers})
            start = end
            yield batch

    async def spooled(self, stream: Batches) -> Spool:
        spool = Spool(self)
        async for batch in stream:
            await spool.add(batch)
        await spool.flush()
        return spool

    # ── sorting ───────────────────────────────────────────────────────────────────────────────────────────────────

    async def sorted(self, stream: Batches, keys: Sequence[SortKey], *, reverses_ties: bool) -> Batches:
        async def blocks() -> Batches:
            async for batch in stream:
                for part, _ in self.cut(batch):
                    yield part

        spools, rest, slots, has_ended = list[Spool](), blocks(), [key.slot for key in keys], False
        while not has_ended:
            has_ended, batches = await self.owner.buffered(rest, self.owner.wanted.union(slots), slots)
            if batches:
                memory = self.owner.memory.part()
                memory.take(sum([batch.whole_weight(batch.columns) for batch in batches]))
                spools.append(await self.spooled(self._in_order(batches, keys, backwards=reverses_ties)))
                memory.free()
        async for batch in self.merged(spools[::-1] if reverses_ties else spools, keys):
            yield batch

    async def _in_order(self, batches: list[Batch], keys: Sequence[SortKey], *, backwards: bool = False) -> Batches:
        """Sort rows in memory, and empty the list. Equal rows keep their order, unless ``backwards`` is set."""
        work, batch = self.work, await joined(batches, self.work)
        batches.clear()
        if batch.is_columnar:
            order = await columnar().sorting.order_of(
                columnar().sorting.keys_of(batch, keys), batch.size, work, reverses_ties=backwards
            )
        else:
            rows: list[Any] = []
            async for piece in batch.pieces([key.slot for key in keys], work):
                rows += zip(sort_keys(piece, keys, keys[0].descending), range(len(rows), batch.size), strict=False)
            if backwards:
                rows.reverse()
            order = [at async for some in in_order(rows, keys[0].descending, work) for _, at in some]
        step = BATCH_ROWS * (16 if batch.is_columnar else 1)
        for start in range(0, batch.size, step):
            await work.turn()
            yield batch.take(order[start : start + step], batch.columns)

    async def merged(self, spools: Sequence[Spool], keys: Sequence[SortKey] | None = None) -> Batches:
        """Merge sorted rows, by default by their numbers. Equal rows keep the order of their spools."""
        keys = keys or [SortKey(self.number)]
        most = max(2, min(_MERGED_MAX, self.room // (8 * max([1, *[spool.heaviest for spool in spools]]))))
        while len(spools) > most:
            groups = [spools[start : start + most] for start in range(0, len(spools), most)]
            spools = [some[0] if len(some) == 1 else await self.spooled(self._merged(some, keys)) for some in groups]
        async for batch in self._merged(spools, keys):
            yield batch

    async def _merged(self, spools: Sequence[Spool], keys: Sequence[SortKey]) -> Batches:
        """Take from each spool the rows that no unread one can precede, and sort them together."""
        memory, heads = self.owner.memory.part(), [Head(spool.read(), keys) for spool in spools]
        memory.take(2 * sum([spool.heaviest for spool in spools]))
        while heads := [head for head in heads if await head.fill()]:
            ends = [(head.key(head.batches[-1], -1), at) for at, head in enumerate(heads) if not head.has_ended]
            bound, first = min(ends, default=(None, 0))
            found = []
            for at, head in enumerate(heads):
                await self.work.turn()
                if some := head.take(bound, with_equal=at <= first):
                    found.append(some)
            if len(found) == 1:
                for batch in found[0]:
                    yield batch
            else:
                async for batch in self._in_order([batch for some in found for batch in some], keys):
                    yield batch
        memory.free()

    # ── partitions ────────────────────────────────────────────────────────────────────────────────────────────────

    def each(self, rows: Batches, keys: Sequence[Slot], operation: Callable[[Any, Spool], Batches]) -> Batches:
        """Call ``operation`` with a twin of the operator for each partition of one input."""
        twin = self.owner.twin
        return self.partitioned([Input(rows, keys)], lambda memory, part: operation(twin(memory, self.number), part))

    async def partitioned(self, inputs: Sequence[Input], operation: Callable[..., Batches], level: int = 0) -> Batches:
        """Call ``operation`` with a ``Memory``, and a spool of each input, for each partition. It must yield rows in
        the order of their numbers, which the first input has. If it overflows, the partition is divided again. Its
        memory has ``spills`` unset if that would not help, because all keys are equal."""
        partitions = list(zip(*[await self._divided(one, level) for one in inputs], strict=True))
        may_divide = level < _LEVELS_MAX and sum([any(one.size for one in spools) for spools in partitions]) > 1
        results = []
        for spools in [spools for spools in partitions if spools[0].size]:
            memory, result = self.owner.memory.part(spills=may_divide), None
            with suppress(Overflow):
                result = await self.spooled(operation(memory, *spools))
            memory.free()
            if result is None:
                parts = [one._replace(rows=spool.read()) for one, spool in zip(inputs, spools, strict=True)]
                result = await self.spooled(self.partitioned(parts, operation, level + 1))
            results.append(result)
        async for batch in self.merged(results):
            yield batch

    def numbered(self, stream: Batches) -> Callable[[int, int], AsyncIterator[tuple[Any, Batch]]]:
        """Return a function that yields the next rows, whose numbers are in a range. Before each batch stand its
        numbers, counted from the start of the range."""
        head = Head(stream, [SortKey(self.number)])

        async def within(start: int, end: int) -> AsyncIterator[tuple[Any, Batch]]:
            bound = head.key(Batch({self.number: [end]}, 1), 0)
            while await head.fill() and (batches := head.take(bound, with_equal=False)):
                for batch in batches:
                    numbers, rest = batch[self.number], batch.only(batch.columns.keys() - {self.number})
                    if batch.is_columnar:
                        yield await columnar().joining.integers(numbers, self.work) - start, rest
                    else:
                        yield [number - start for number in numbers], rest

        return within

    async def _divided(self, given: Input, level: int) -> list[Spool]:
        spools, hashed = (
            [Spool(self) for _ in range(_PARTITIONS)],
            given.hashed or partial(Batch.keys, slots=given.keys),
        )
        async for batch in given.rows:
            places = bytearray()
            async for piece in batch.only(given.keys).pieces(given.keys, self.work):
                places += bytes([(hash((key, level)) >> 8) % _PARTITIONS for key in hashed(piece)])
            for spool, rows in zip(spools, _rows_at(places, is_columnar=batch.is_columnar), strict=True):
                if len(rows):
                    await self.work.turn()
                    await spool.add(batch.take(rows, batch.columns))
        for spool in spools:
            await spool.flush()
        return spools


def _rows_at(places: bytearray, *, is_columnar: bool) -> Sequence[Any]:
    """Return the numbers of the rows of each partition."""
    if is_columnar:
        return [columnar().spilling.rows_at(places, place) for place in range(_PARTITIONS)]
    out: list[list[int]] = [[] for _ in range(_PARTITIONS)]
    for row, place in enumerate(places):
        out[place].append(row)
    return out


class Head:
    """The next two batches of a sorted stream."""

    def __init__(self, stream: Batches, keys: Sequence[SortKey]) -> None:
        self._stream, self._keys, self._slots = stream, keys, [key.slot for key in keys]
        self.batches = deque[Batch]()
        self.has_ended = False

    async def fill(self) -> bool:
        """Read on, and return whether there are rows left."""
        while len(self.batches) < 2 and not self.has_ended:
            batch = await anext(self._stream, None)
            self.has_ended = batch is None
            self.batches += [] if batch is None else [batch]
        return bool(self.batches)

    def key(self, batch: Batch, row: int) -> tuple[Any, ...]:
        return sort_keys(Batch({slot: [batch[slot][row]] for slot in self._slots}, 1), self._keys, False)[0]

    def take(self, bound: tuple[Any, ...] | None, *, with_equal: bool) -> list[Batch]:
        """Remove and return the rows before a sort key, or all."""
        out, search = [], bisect_right if with_equal else bisect_left
        while self.batches:
            batch = self.batches.popleft()
            count = batch.size if bound is None else search(range(batch.size), bound, key=partial(self.key, batch))
            if count:
                out.append(batch.part(0, count))
            if count < batch.size:
                self.batches.appendleft(batch.part(count, batch.size))
                break
        return out
