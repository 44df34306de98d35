"""Define the batch: some rows of a query, as columns of the same length."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Hashable, Iterable, Sequence
from typing import Any, Final

from kvql.values import Type
from kvql_server.request.memory import weight
from kvql_server.request.running_request import PIECE_ROWS, Work
from kvql_server.sql.expressions.library.ordering import group_key
from kvql_server.sql.expressions.runtime import length_of
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.vectors.base import Constant, Vector

BATCH_ROWS: Final = 2048
"""The number of rows in a batch that an operator makes."""
VECTOR_ROWS = 32
"""For fewer rows, lists are faster than vectors."""
_PIECE_CHARACTERS: Final = 32_768
_SAMPLE: Final = 16
WEIGHED_ROWS: Final = _SAMPLE - 1
"""Up to this number of rows, the weight of a batch is exact."""
_SHORT: Final = ({Type.INTEGER}, {Type.BOOLEAN})
_OWN_KEYS: Final = frozenset({int, str, type(None)})


def _pair_weight(cell: Any) -> int:
    return 100 + weight(cell.value) if "value" in getattr(cell, "__struct_fields__", ()) else 0


class Batch:
    """Rows as columns. Nobody may change a column, because batches share them. In a *columnar* batch, a column can be
    a ``Vector``, and there can be many more rows."""

    __slots__ = ("columns", "is_columnar", "size")

    def __init__(self, columns: dict[Slot, Sequence[Any]], size: int, *, is_columnar: bool = False) -> None:
        self.columns = columns
        self.size = size
        self.is_columnar = is_columnar

    @classmethod
    def of(cls, slots: Sequence[Slot], rows: Sequence[Sequence[Any]]) -> Batch:
        columns = zip(*rows, strict=True) if rows else [()] * len(slots)
        return cls(dict(zip(slots, columns, strict=True)), len(rows))

    def __getitem__(self, slot: Slot) -> Sequence[Any]:
        return self.columns[slot]

    def take(self, rows: Any, wanted: Collection[Slot]) -> Batch:
        """Return the rows whose numbers a list or an array has, and of their columns those in ``wanted``."""
        columns: dict[Slot, Sequence[Any]] = {}
        listed = rows if type(rows) is list else None
        for slot, column in self.columns.items():
            if slot not in wanted:
                continue
            if (self.is_columnar or listed is None) and isinstance(column, Vector):
                columns[slot] = column.take(rows) if len(rows) else ()
            else:
                listed = rows.tolist() if listed is None else listed
                columns[slot] = [column[at] for at in listed]
        return Batch(columns, len(rows), is_columnar=self.is_columnar or type(rows) is not list)

    def part(self, start: int, end: int) -> Batch:
        if start == 0 and end >= self.size:
            return self
        columns = {slot: column[start:end] for slot, column in self.columns.items()}
        return Batch(columns, min(end, self.size) - start, is_columnar=self.is_columnar)

    def beside(self, columns: dict[Slot, Sequence[Any]]) -> Batch:
        is_columnar = self.is_columnar or any(isinstance(one, Vector) for one in columns.values())
        return Batch(self.columns | columns, self.size, is_columnar=is_columnar)

    def renamed(self, old: Sequence[Slot], new: Sequence[Slot]) -> Batch:
        columns = {slot: self.columns[given] for given, slot in zip(old, new, strict=True)}
        return Batch(columns, self.size, is_columnar=self.is_columnar)

    def as_lists(self, slots: Iterable[Slot], *, is_columnar: bool = True) -> Batch:
        """Return a batch in which these slots have lists. Do this only for few rows."""
        if not self.is_columnar:
            return self
        return Batch(
            self.columns | {slot: list(self.columns[slot]) for slot in slots}, self.size, is_columnar=is_columnar
        )

    def rows(self, slots: Sequence[Slot]) -> list[tuple[Any, ...]]:
        return list(zip(*[self.columns[slot] for slot in slots], strict=True)) if slots else [()] * self.size

    def keys(self, slots: Sequence[Slot]) -> Sequence[Hashable]:
        """Return for each row a key that is the same if the values of these slots are equal, or NULL."""
        columns = [self.columns[slot] for slot in slots]
        keys = [one if set(map(type, one)) <= _OWN_KEYS else list(map(group_key, one)) for one in columns]
        return keys[0] if len(keys) == 1 else list(zip(*keys, strict=True)) if keys else [()] * self.size

    def weight(self, slots: Collection[Slot]) -> int:
        """Estimate the bytes that these columns take."""
        columns = [column for slot, column in self.columns.items() if slot in slots]
        vectors = [one.nbytes for one in columns if isinstance(one, Vector)] if self.is_columnar else []
        samples = [one[:: 1 + self.size // _SAMPLE] for one in columns if not (vectors and isinstance(one, Vector))]
        return sum(vectors) + self.size * (8 + sum([sum(map(weight, one)) // len(one) for one in samples if one]))

    def whole_weight(self, slots: Collection[Slot]) -> int:
        """Estimate the bytes that these columns take if nobody else keeps the values of their pairs."""
        size = self.weight(slots)
        for slot, column in self.columns.items():
            if slot in slots and not isinstance(column, Vector):
                sample = column[:: 1 + self.size // _SAMPLE]
                size += self.size * sum(map(_pair_weight, sample)) // len(sample)
        return size

    def key_bytes(self, width: int) -> int:
        """Estimate the further bytes of a row while it is sorted or hashed by so many columns."""
        return 40 + 16 * width if self.is_columnar else 250 + 100 * width

    def constant(self, value: Any) -> Sequence[Any]:
        return Constant(value, self.size) if self.is_columnar else [value] * self.size

    def only(self, slots: Collection[Slot]) -> Batch:
        columns = {slot: column for slot, column in self.columns.items() if slot in slots}
        return Batch(columns, self.size, is_columnar=self.is_columnar)

    def lengths(self, slots: Iterable[Slot]) -> Sequence[int]:
        """Return for each row the length of the values in these slots."""
        each = [
            [length_of(0)] * self.size if slot.type.stored in _SHORT else list(map(length_of, self.columns[slot]))
            for slot in slots
        ]
        return each[0] if len(each) == 1 else list(map(sum, zip(*each, strict=True))) if each else [0] * self.size

    async def for_lists(self, slots: Iterable[Slot], work: Work) -> Batch:
        """Return the same rows. Fields in these slots come from their columns then, and not from the documents."""
        if not self.is_columnar:
            return self
        vectors = {slot: one for slot in slots if isinstance(one := self.columns[slot], Vector)}
        return self.beside({slot: await one.for_lists(work) for slot, one in vectors.items()})

    async def listed(self, slots: Collection[Slot], work: Work) -> AsyncIterator[Batch]:
        """Yield the rows with lists in these slots. A columnar batch is split, and has no other slots then."""
        if not self.is_columnar:
            yield self
            return
        step, whole = PIECE_ROWS if work.yields else BATCH_ROWS, await self.for_lists(slots, work)
        for start in range(0, self.size, step):
            await work.turn()
            columns: dict[Slot, Sequence[Any]] = {
                slot: list(whole.columns[slot][start : start + step]) for slot in slots
            }
            yield Batch(columns, min(step, self.size - start))

    async def pieces(self, slots: Iterable[Slot], work: Work) -> AsyncIterator[Batch]:
        """Split the batch so that the values of these slots can be hashed or compared in less than a millisecond for
        each piece, in which they are lists. Other requests can run between two pieces."""
        await work.turn()
        slots = list(slots)
        whole = await self.for_lists(slots, work)
        if not work.yields:
            for start in range(0, self.size, 2 * BATCH_ROWS):
                await work.turn()
                yield whole.part(start, start + 2 * BATCH_ROWS).as_lists(slots)
            return
        for start in range(0, self.size, PIECE_ROWS):
            waiting = [whole.part(start, start + PIECE_ROWS).as_lists(slots)]
            while waiting:
                await work.turn()
                piece = waiting.pop()
                if piece.size > 1 and sum(piece.lengths(slots)) > _PIECE_CHARACTERS:
                    waiting += [piece.part(piece.size // 2, piece.size), piece.part(0, piece.size // 2)]
                else:
                    yield piece


def with_nulls(batch: Batch, slots: Iterable[Slot]) -> Batch:
    return batch.beside(dict.fromkeys(slots, batch.constant(None)))


ONE_ROW: Final = Batch({}, 1)
