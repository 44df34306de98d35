"""Compute window functions: for each row, a value from the other rows of its partition."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

from kvql.errors import Error
from kvql.support.records import NamedTuple
from kvql.values import zones
from kvql_server.request.memory import Memory, weight
from kvql_server.request.running_request import PIECE_ROWS
from kvql_server.sql.expressions.library import functions, operators
from kvql_server.sql.expressions.library.operand_coercion import time_in
from kvql_server.sql.expressions.library.ordering import Descending, order_key
from kvql_server.sql.expressions.trees import Slot, blamed
from kvql_server.sql.operators.aggregation import Call
from kvql_server.sql.operators.base import Batches, Operator, chained, columnar, peeked
from kvql_server.sql.operators.batches import BATCH_ROWS, Batch
from kvql_server.sql.operators.sorting import SortKey

if TYPE_CHECKING:
    from kvql_server.sql.operators.mixed_values import MixedValues
    from kvql_server.sql.operators.spools import Spool

ROWS, RANGE, GROUPS = 1, 2, 3
PRECEDING, CURRENT_ROW, FOLLOWING = range(3)
NO_OTHERS, THIS_ROW, GROUP, TIES = range(4)
_PAUSE: Final = object()
"""A generator of results yields this instead of one if other requests should run."""


class End(NamedTuple):
    """The start or the end of a frame. An offset of None means UNBOUNDED."""

    kind: int
    offset: Any = None


class Frame(NamedTuple):
    unit: int = RANGE
    start: End = End(PRECEDING)
    end: End = End(CURRENT_ROW)
    exclusion: int = NO_OTHERS
    zone: str = ""
    """For a RANGE of moments: the zone whose calendar has the days and months of the offsets."""


class Partition:
    """The rows from ``start`` up to ``end`` of a batch. Rows that are equal in ORDER BY are peers. ``peers`` has the
    first row of each group of peers, and then ``end``."""

    def __init__(self, batch: Batch, order: Sequence[SortKey], peers: list[int]) -> None:
        self.batch, self.order, self.peers = batch, order, peers
        self.start, self.end = peers[0], peers[-1]

    def rows(self, *, backwards: bool = False) -> Iterator[tuple[int, int]]:
        """Yield each row with the number of its group of peers."""
        peers, step = self.peers, -1 if backwards else 1
        for group in range(len(peers) - 1)[::step]:
            for row in range(peers[group], peers[group + 1])[::step]:
                yield row, group

    def frame(self, frame: Frame, row: int, group: int) -> tuple[int, int]:
        """Return the first row of a frame, and the one after its last."""
        start = self._edge(frame, frame.start, row, group, 0)
        return start, max(start, self._edge(frame, frame.end, row, group, 1))

    def parts(self, frame: Frame, row: int, group: int) -> list[range]:
        """Return the rows of a frame that EXCLUDE leaves, as ranges that are not empty."""
        start, end = self.frame(frame, row, group)
        if not frame.exclusion:
            return [range(start, end)] if start < end else []
        low, high = (row, row + 1) if frame.exclusion == THIS_ROW else self.peers[group : group + 2]
        own = [(row, row + 1)] if frame.exclusion == TIES else []
        parts = [range(max(first, start), min(last, end)) for first, last in ((start, low), *own, (high, end))]
        return [part for part in parts if part]

    def _edge(self, frame: Frame, end: End, row: int, group: int, after: int) -> int:
        kind, offset = end
        unit = frame.unit
        if kind != CURRENT_ROW and offset is None:
            return self.start if kind == PRECEDING else self.end
        if unit == RANGE and kind != CURRENT_ROW and self.batch[self.order[0].slot][row] is not None:
            return self._by_value(end, row, after, frame.zone)
        distance = 0 if kind == CURRENT_ROW or unit == RANGE else offset * (kind - 1)
        if unit == ROWS:
            return min(max(row + distance + after, self.start), self.end)
        return self.peers[min(max(group + distance + after, 0), len(self.peers) - 1)]

    def _by_value(self, end: End, row: int, after: int, zone: str) -> int:
        slot, descending, _ = self.order[0]
        column, is_time = self.batch[slot], isinstance(end.offset, timedelta)

        def value(at: int) -> Any:
            one = column[at]
            return (is_time and type(one) is str and time_in(one)) or one

        def key(one: Any) -> Any:
            return Descending(order_key(one)) if descending else order_key(one)

        low = self.peers[1] if column[self.start] is None else self.start
        high = self.peers[-2] if column[self.end - 1] is None else self.end
        move = operators.add if (end.kind == FOLLOWING) is not descending else operators.subtract
        edge = zones.moved(zone, move, value(row), end.offset) if zone and is_time else move(value(row), end.offset)
        search = bisect_right if after else bisect_left
        return search(range(high), key(edge), low, high, key=lambda at: key(value(at)))


class Window(Operator):
    """Adds the results of window functions. Its input must be sorted by ``partition``, and then by ``order``."""

    name = "window"

    def __init__(
        self, source: Operator, partition: Sequence[Slot], order: Sequence[SortKey], calls: Sequence[tuple[Call, Frame]]
    ) -> None:
        reads = [*partition, *[key.slot for key in order], *[slot for call, _ in calls for slot in call.reads]]
        super().__init__(source.context, [source], reads)
        self._partition, self._order, self.calls = partition, order, calls
        self.checks: list[MixedValues] = []

    @property
    def partition(self) -> Sequence[Slot]:
        return self._partition

    @property
    def is_ordered(self) -> bool:
        return bool(self._order)

    async def run(self) -> Batches:
        self.memory.free()
        stream, slots = self.inputs[0].batches(), self.wanted | self.reads
        if self.checks:
            from kvql_server.sql.operators.mixed_values import checked

            stream = checked(stream, self.checks, self.context)
        fits, batches = await self.buffered(stream, slots, [*self._partition, *[key.slot for key in self._order]])
        stream = chained(batches, stream)
        async for batch in self._in_memory(stream) if fits else self._spilled(stream, slots):
            yield batch
        self.memory.free()

    async def _in_memory(self, stream: Batches) -> Batches:
        is_columnar, stream = await peeked(stream)
        async for batch in self._by_vectors(stream) if is_columnar else self._by_rows(stream):
            yield batch

    async def _spilled(self, stream: Batches, slots: frozenset[Slot]) -> Batches:
        def computed(twin: Window, rows: Spool) -> Batches:
            return twin._in_memory(rows.read()) if twin.memory.spills else twin._of_large_partition(rows)

        with self.spill() as spill:
            rows = spill.narrowed(stream, slots, spill.number)
            if self._partition:
                rows = spill.each(rows, self._partition, computed)
            else:
                rows = self.twin(self.memory)._of_large_partition(await spill.spooled(rows))
            async for batch in rows:
                yield batch

    async def _of_large_partition(self, spool: Spool) -> Batches:
        """Change this twin, so that it keeps only the arguments of its calls, and numbers instead of its keys."""
        keys = [list(self._partition), [key.slot for key in self._order]]
        numbers, results = [self.context.slot() for _ in keys], [call.result for call, _ in self.calls]
        has_offset = any(
            frame.unit == RANGE and (frame.start.offset, frame.end.offset) != (None, None) for _, frame in self.calls
        )
        self._partition, self._order = numbers[:1], self._order if has_offset else [SortKey(numbers[1])] * bool(keys[1])
        self.reads = frozenset(
            [*numbers, *keys[1] * has_offset, *[one for call, _ in self.calls for one in call.reads]]
        )
        self.wanted = self.wanted.intersection(results)

        async def narrow() -> Batches:
            last: list[Any] = [(_PAUSE, 0)] * len(keys)
            async for batch in spool.read():
                columns: list[list[int]] = [[] for _ in keys]
                for at, (slots, column) in enumerate(zip(keys, columns, strict=True)):
                    async for piece in batch.only(slots).pieces(slots, self.work):
                        for key in piece.keys(slots):
                            if key != last[at][0]:
                                last[at] = key, last[at][1] + 1
                            column.append(last[at][1])
                vectors = (
                    [await columnar().spilling.encoded(one, self.work) for one in columns]
                    if batch.is_columnar
                    else columns
                )
                yield batch.beside(dict(zip(numbers, vectors, strict=True))).only(self.reads)

        found, waiting = self._in_memory(narrow()), Batch({}, 0)
        async for batch in spool.read():
            while batch.size:
                waiting = waiting if waiting.size else (await anext(found)).only(self.wanted)
                count = min(batch.size, waiting.size)
                yield batch.part(0, count).beside(waiting.part(0, count).columns)
                batch, waiting = batch.part(count, batch.size), waiting.part(count, waiting.size)

    async def _by_vectors(self, stream: Batches) -> Batches:
        package, work = columnar(), self.work
        batch = await package.batches.gathered(self, stream)
        layout = await package.windows.Layout.of(batch, self._partition, [key.slot for key in self._order], work)
        self.memory.take(50 * batch.size)
        for call, frame in [both for both in self.calls if both[0].result in self.wanted]:
            column = await package.windows.column_of(call, frame, batch, self._order, layout, self)
            if column is None:
                self.slow[call.name] += batch.size
                slots = [*call.reads, *[key.slot for key in self._order[:1]]]
                lists = await self.gathered(batch.listed(slots, work), slots)
                column = await self._column(call, frame, lists, await work.aside(layout.partitions))
            batch = batch.beside({call.result: column})
        async for part in package.batches.in_chunks(batch, work):
            yield part

    async def _by_rows(self, stream: Batches) -> Batches:
        batch = await self.gathered(stream, None)
        partitions = await self._partitions(batch)
        for call, frame in self.calls:
            if call.result in self.wanted:
                batch = batch.beside({call.result: await self._column(call, frame, batch, partitions)})
        for start in range(0, batch.size, BATCH_ROWS):
            await self.work.turn()
            yield batch.part(start, start + BATCH_ROWS)

    async def _partitions(self, batch: Batch) -> list[list[int]]:
        """Return the ``peers`` of each partition."""
        out: list[list[int]] = []
        ordered, row = [key.slot for key in self._order], 0
        last: tuple[Any, Any] = (_PAUSE, _PAUSE)
        async for piece in batch.pieces([*self._partition, *ordered], self.work):
            self.memory.take(40 * piece.size)
            for keys in zip(piece.keys(self._partition), piece.keys(ordered), strict=True):
                if keys != last:
                    if out:
                        out[-1].append(row)
                    if keys[0] != last[0]:
                        out.append([row])
                    last = keys
                row += 1
        if out:
            out[-1].append(row)
        return out

    async def _column(self, call: Call, frame: Frame, batch: Batch, partitions: list[list[int]]) -> list[Any]:
        record, memory = functions.find(call.name), self.memory.part()
        function = record.of_partition if isinstance(record, functions.WindowFunction) else None
        # a frame that reaches to the last row grows from there, unless the order of the values matters
        backwards = frame.end == End(FOLLOWING) and frame.start != End(PRECEDING)
        backwards = backwards and function is None and not call.aggregate.keeps_order
        out: list[Any] = []
        steps, last = 0, None
        try:
            for peers in partitions:
                rows = Partition(batch, self._order, peers)
                for value in function(rows, call, frame) if function else _folded(rows, call, frame, memory, backwards):
                    steps += 1
                    if value is _PAUSE or not steps % 32:
                        await self.work.turn()
                    if value is not _PAUSE:
                        out.append(value)
                        if value is not last:
                            self.memory.take(weight(last := value))
                if backwards:
                    out[rows.start :] = out[rows.start :][::-1]
        except Error as e:
            raise blamed(e, call.node) from None
        return out


def _folded(rows: Partition, call: Call, frame: Frame, memory: Memory, backwards: bool) -> Iterator[Any]:
    """Yield the results of an aggregate. If a frame contains the one before, only the new rows are added."""
    if frame.exclusion:
        yield from _folded_anew(rows, call, frame, memory, backwards)
        return
    accumulator, low, high = None, 0, 0
    result = None
    for row, group in rows.rows(backwards=backwards):
        start, end = rows.frame(frame, row, group)
        if accumulator is None or (start, end) != (low, high):
            if accumulator is None or (end != high or start > low if backwards else start != low or end < high):
                memory.free()
                accumulator, low, high = call.start(), *(2 * [end if backwards else start])
            yield from _add(rows, call, accumulator, range(start, low) if backwards else range(high, end), memory)
            low, high, result = start, end, call.result_of(accumulator)
        yield result


def _folded_anew(rows: Partition, call: Call, frame: Frame, memory: Memory, backwards: bool) -> Iterator[Any]:
    for row, group in rows.rows(backwards=backwards):
        memory.free()
        accumulator = call.start()
        for part in rows.parts(frame, row, group):
            yield from _add(rows, call, accumulator, part, memory)
        yield call.result_of(accumulator)


def _add(rows: Partition, call: Call, accumulator: Any, part: range, memory: Memory) -> Iterator[Any]:
    """Give some rows to an accumulator, and yield the pauses."""
    for at in part[::PIECE_ROWS]:
        until = min(at + PIECE_ROWS, part.stop)
        columns = [rows.batch[slot][at:until] for slot in call.arguments] or [[True] * (until - at)]
        values = list(columns[0] if len(columns) == 1 else zip(*columns, strict=True))
        if call.condition is not None:
            values = [v for v, passes in zip(values, rows.batch[call.condition][at:until], strict=True) if passes]
        call.add(accumulator, values, memory)
        if until - at > 16:
            yield _PAUSE
