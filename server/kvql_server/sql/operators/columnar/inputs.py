"""Make batches of vectors from the pieces of an input. Only the fields that the statement names are converted."""

from __future__ import annotations

import weakref
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np

from kvql.files.pages import Numbers, Texts, field_value
from kvql.protocol.inputs import Piece
from kvql_server.engines.column_cache import json_splitting
from kvql_server.engines.column_cache.growing import Array
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.operators.client_row_scans import entries_of, keys_of
from kvql_server.sql.vectors import decoding, documents
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.dictionary import Dictionary
from kvql_server.sql.vectors.documents import Column, Documents, Path, Source
from kvql_server.sql.vectors.kinds import Coded, Plain, numbers

_KEPT_PIECES: Final = 16
"""The number of pieces that keep their columns while an operator keeps some of their pairs."""
_VALUES_MAX: Final = 80_000
"""The number of different values after which the next piece gets new dictionaries."""


class _Dictionaries(dict[Path, Dictionary]):
    """The dictionary of each field. Pieces share them, so that later operators need not compare their texts again."""

    def __missing__(self, path: Path) -> Dictionary:
        return self.setdefault(path, Dictionary(is_passing=True))

    def limit(self) -> None:
        if sum(map(len, self.values())) > _VALUES_MAX or sum([one.nbytes for one in self.values()]) > 200 * _VALUES_MAX:
            self.clear()


def _value_of(piece: Any) -> Any:
    return field_value(bytes(piece).decode())


def _converted(cells: Any, inside: Path, dictionary: Dictionary) -> tuple[Plain, Array]:
    """Return the values and states of the field ``inside`` of some cells."""
    if not isinstance(cells, Numbers | Texts):
        return decoding.parsed(json_splitting.inside(cells.texts, [inside])[0], dictionary, _value_of)
    states = np.full(len(cells[0]), decoding.ABSENT if inside else decoding.PRESENT, np.uint8)
    if inside:
        return Constant(None, len(states)), states
    if isinstance(cells, Numbers):
        return numbers(*cells), states
    return Coded(dictionary.encode(cells.values, are_plain=True), dictionary), states


class _Rows(Source):
    """The rows of a piece as pairs. They are numbered from 1, because the first row of a source has no document."""

    def __init__(self, piece: Piece, before: int = 0) -> None:
        super().__init__()
        self._piece, self._before = piece, before

    def __len__(self) -> int:
        return len(self._piece) + 1

    def objects(self, head: str, rows: range | Array) -> list[Any]:
        numbers = rows if isinstance(rows, range) else rows.tolist()
        chosen = [number - 1 for number in numbers if number]
        found = keys_of(self._before, chosen) if head == "key" else self._piece.documents(chosen) if chosen else []
        if len(chosen) < len(numbers):
            rest = iter(found)
            found = [next(rest) if number else None for number in numbers]
        return found if head else entries_of(found)

    def fill(self, path: Path, cells: Any, dictionary: Dictionary) -> None:
        """Make the column of a field, so that no document must be built for it."""
        column = self.columns["value", *path] = Column(len(self) // 2 + 1, dictionary)
        column.add(Constant(None, 1), np.full(1, decoding.ABSENT, np.uint8))
        column.add(*_converted(cells, path[1:], column.dictionary))


class RowBatches:
    """Makes batches with some columns. Each path begins with the name of its column, and may lead into JSON."""

    def __init__(self, paths: Mapping[Slot, Sequence[Path]]) -> None:
        self._paths, self._dictionaries = paths, _Dictionaries()
        self._names: list[Any] = [own[0][0] for own in paths.values()]

    async def of(self, piece: Piece, work: Work) -> Batch:
        self._dictionaries.limit()
        columns: dict[Slot, Sequence[Any]] = {}
        source, names = _Rows(piece), self._names
        for (slot, own), name, cells in zip(self._paths.items(), names, piece.columns(names), strict=True):
            if isinstance(cells, Numbers | Texts):
                columns[slot] = _converted(cells, (), self._dictionaries[name,])[0]
                continue
            for path in dict.fromkeys([(name,), *own]):
                source.fill(path, cells, self._dictionaries[path])
            columns[slot] = await documents.opened(Documents(source, ("value", name), range(1, len(source))), work)
        return Batch(columns, len(piece), is_columnar=True)


class PairBatches:
    """Makes batches of pairs, whose values have a column for each of ``paths``."""

    def __init__(self, keys: Slot, entries: Slot, paths: Sequence[Path]) -> None:
        self._keys, self._entries = keys, entries
        self._paths = [path for path in paths if path and type(path[0]) is str]
        self._names = list(dict.fromkeys([path[0] for path in self._paths]))
        self._kept: deque[weakref.ref[_Rows]] = deque()
        self._dictionaries = _Dictionaries()

    def of(self, piece: Piece, before: int) -> Batch:
        self._dictionaries.limit()
        source = _Rows(piece, before)
        cells = dict(zip(self._names, piece.columns(self._names), strict=True))
        for path in self._paths:
            source.fill(path, cells[path[0]], self._dictionaries[path])
        self._kept.append(weakref.ref(source))
        if len(self._kept) > _KEPT_PIECES and (old := self._kept.popleft()()) is not None:
            old.columns.clear()
        pairs = Documents(source, ("",), range(1, len(source)))
        return Batch({self._keys: pairs.at(("key",)), self._entries: pairs}, len(piece), is_columnar=True)
