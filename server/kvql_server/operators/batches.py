"""Define the batch: some rows of a query, as columns of the same length."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Hashable, Iterable, Sequence
from typing import Any, Final

from kvql.values import Json
from kvql_server.expressions.library.ordering import group_key
from kvql_server.expressions.runtime import weight
from kvql_server.expressions.trees import Slot
from kvql_server.request.context import PIECE_ROWS, Work

BATCH_ROWS: Final = 2048
"""The number of rows in a batch that an operator makes."""
_PIECE_CHARACTERS: Final = 32_768
_SAMPLE: Final = 16
_OWN_KEYS: Final = frozenset({int, str, type(None)})
_SHORT: Final = 16


class Batch:
    """Rows as columns. Nobody may change a column, because batches share them."""

    __slots__ = ("columns", "size")

    def __init__(self, columns: dict[Slot, Sequence[Any]], size: int) -> None:
        self.columns = columns
        self.size = size

    @classmethod
    def of(cls, slots: Sequence[Slot], rows: Sequence[Sequence[Any]]) -> Batch:
        columns = zip(*rows, strict=True) if rows else [()] * len(slots)
        return cls(dict(zip(slots, columns, strict=True)), len(rows))

    def __getitem__(self, slot: Slot) -> Sequence[Any]:
        return self.columns[slot]

    def take(self, rows: Sequence[int], wanted: Collection[Slot]) -> Batch:
        """Return the rows with these numbers, and of their columns those in ``wanted``."""
        kept = [(slot, column) for slot, column in self.columns.items() if slot in wanted]
        return Batch({slot: [column[at] for at in rows] for slot, column in kept}, len(rows))

    def part(self, start: int, end: int) -> Batch:
        if start == 0 and end >= self.size:
            return self
        return Batch({slot: column[start:end] for slot, column in self.columns.items()}, min(end, self.size) - start)

    def beside(self, columns: dict[Slot, Sequence[Any]]) -> Batch:
        return Batch(self.columns | columns, self.size)

    def renamed(self, old: Sequence[Slot], new: Sequence[Slot]) -> Batch:
        return Batch({slot: self.columns[given] for given, slot in zip(old, new, strict=True)}, self.size)

    def rows(self, slots: Sequence[Slot]) -> list[tuple[Any, ...]]:
        return list(zip(*[self.columns[slot] for slot in slots], strict=True)) if slots else [()] * self.size

    def keys(self, slots: Sequence[Slot]) -> Sequence[Hashable]:
        """Return for each row a key that is the same if the values of these slots are equal, or NULL."""
        columns = [self.columns[slot] for slot in slots]
        keys = [one if set(map(type, one)) <= _OWN_KEYS else list(map(group_key, one)) for one in columns]
        return keys[0] if len(keys) == 1 else list(zip(*keys, strict=True)) if keys else [()] * self.size

    def weight(self, slots: Collection[Slot]) -> int:
        """Estimate the bytes that these columns take."""
        samples = [column[:: 1 + self.size // _SAMPLE] for slot, column in self.columns.items() if slot in slots]
        return self.size * (8 + sum([sum(map(weight, sample)) // len(sample) for sample in samples if sample]))

    def lengths(self, slots: Iterable[Slot]) -> Sequence[int]:
        """Return for each row the length of the values in these slots."""
        each = [list(map(_length, self.columns[slot])) for slot in slots]
        return each[0] if len(each) == 1 else list(map(sum, zip(*each, strict=True))) if each else [0] * self.size

    async def pieces(self, slots: Iterable[Slot], work: Work) -> AsyncIterator[Batch]:
        """Split the batch so that the values of these slots can be hashed or compared in less than a millisecond for
        each piece. Other requests can run between two pieces."""
        await work.turn()
        if not work.yields:
            for start in range(0, self.size, 2 * BATCH_ROWS):
                yield self.part(start, start + 2 * BATCH_ROWS)
            return
        slots = list(slots)
        for start in range(0, self.size, PIECE_ROWS):
            waiting = [self.part(start, start + PIECE_ROWS)]
            while waiting:
                await work.turn()
                piece = waiting.pop()
                if piece.size > 1 and sum(piece.lengths(slots)) > _PIECE_CHARACTERS:
                    waiting += [piece.part(piece.size // 2, piece.size), piece.part(0, piece.size // 2)]
                else:
                    yield piece


def _length(cell: Any) -> int:
    value = getattr(cell, "value", cell)  # a cell can be the entry of a pair
    kind = type(value)
    return len(value.text) if kind is Json else len(value) if kind is str or kind is bytes else _SHORT


ONE_ROW: Final = Batch({}, 1)
