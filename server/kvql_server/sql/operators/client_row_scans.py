"""Scan the rows that a client supplies (``kvql.protocol.inputs``), such as those of its files."""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from importlib import import_module
from typing import Any, Final

from google.protobuf.message import DecodeError

from kvql import errors
from kvql.protocol import codec
from kvql.protocol.inputs import PIECE_BYTES_MAX, PIECE_ROWS_MAX, Input, Piece
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.engines.base import WholeEntry
from kvql_server.sql.expressions.library.operand_types import FIELD_TYPE, OperandType
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Batches, Context, Operator
from kvql_server.sql.operators.batches import BATCH_ROWS, Batch

COLUMNAR_ROWS = 10_000
"""Fewer rows are read sooner than numpy is imported."""
_TYPES: Final = bytes([codec.NULL, codec.FALSE, codec.TRUE, codec.INTEGER, codec.DECIMAL, codec.TEXT, codec.JSON])


def column_types(given: pb.Input) -> dict[int, OperandType]:
    """Return the types that the client has inferred, by the indexes of their columns."""
    types = dict.fromkeys(given.decimal_columns, replace(FIELD_TYPE, inferred=Type.DECIMAL))
    for one in given.times:
        types[one.column] = replace(FIELD_TYPE, times=(one.kind, one.order, one.spelling))
    return types


class _Reader(Operator):
    name = "read"

    def __init__(self, context: Context, given: pb.Input) -> None:
        super().__init__(context, [])
        self.given, self.size, self.detail = given, given.size, f"{given.size:,} rows of {given.name}"
        context.is_small &= given.size < BATCH_ROWS

    def _columnar(self) -> Any:
        """Return the module that makes vectors of pieces, or None if lists are faster, or numpy is missing."""
        if self.size >= COLUMNAR_ROWS:
            with suppress(ImportError):
                return import_module("kvql_server.sql.operators.columnar.inputs")
        return None


class InputRows(_Reader):
    """Reads an input with its own columns. ``lent`` has the rows, unless they are in the request."""

    def __init__(self, context: Context, given: pb.Input, lent: Input | None) -> None:
        super().__init__(context, given)
        self._lent = lent
        types = column_types(given)
        self.added = [context.slot(types.get(at, FIELD_TYPE), name=name) for at, name in enumerate(given.columns)]
        for slot in self.added:
            slot.is_from_documents = True

    def run(self) -> Batches:
        names = {slot: name for slot, name in zip(self.added, self.given.columns, strict=True) if slot in self.wanted}
        return self._sent() if self._lent is None else self._borrowed(self._lent.pieces, names)

    async def _borrowed(self, pieces: Sequence[Piece], names: dict[Slot, str]) -> Batches:
        columnar = self._columnar()
        paths = {slot: self.context.fields_of(slot, name) or [(name,)] for slot, name in names.items()}
        batches = None if columnar is None else columnar.RowBatches(paths)
        for piece in pieces:
            await self.work.turn()
            if batches is not None:
                yield await batches.of(piece, self.work)
                continue
            whole = Batch({slot: piece.values(name) for slot, name in names.items()}, len(piece))
            for start in range(0, whole.size, BATCH_ROWS):
                yield whole.part(start, start + BATCH_ROWS)

    async def _sent(self) -> Batches:
        given = self.given
        places = {at: place for place, at in enumerate(given.present)}
        wanted = {slot: places.get(at, -1) for at, slot in enumerate(self.added) if slot in self.wanted}
        if -1 in wanted.values():
            raise errors.error(errors.INVALID, "the statement reads a column that its input does not contain")
        for start in () if wanted else range(0, given.size, BATCH_ROWS):
            await self.work.turn()
            yield Batch({}, min(BATCH_ROWS, given.size - start))
        for piece in given.pieces if wanted else ():
            await self.work.turn()
            columns = await self.work.aside(_unpacked, piece, list(wanted.values()))
            yield Batch(dict(zip(wanted, columns, strict=True)), len(columns[0]))


def _unpacked(piece: bytes, places: Sequence[int]) -> list[list[Any]]:
    """Return some columns of a piece. Anybody can have sent it, so this checks everything."""
    try:
        unpacker = zlib.decompressobj()
        rows = pb.Rows.FromString(unpacker.decompress(piece, PIECE_BYTES_MAX))
        columns = [rows.columns[place] for place in places]
    except (zlib.error, DecodeError, IndexError):
        columns = []
    sizes = {len(column.types) for column in columns}
    is_valid = len(sizes) == 1 and 0 < min(sizes) <= PIECE_ROWS_MAX and unpacker.eof
    if not is_valid or any(column.types.translate(None, _TYPES) for column in columns):
        raise errors.error(errors.INVALID, "a chunk of input data is malformed or too large")
    return [codec.decode_values(column) for column in columns]


class InputPairs(_Reader):
    """Reads an input as the pairs that IMPORT would make of it: with generated keys, and each row as a JSON object."""

    has_pairs = True

    def __init__(self, context: Context, lent: Input, keys: Slot, entries: Slot) -> None:
        super().__init__(context, lent.message)
        self._pieces, self._keys, self._entries = lent.pieces, keys, entries

    async def run(self) -> Batches:
        columnar, before = self._columnar(), 0
        paths = [path[1:] for path in self.context.fields_of(self._entries, "value") if self._entries in self.wanted]
        batches = None if columnar is None else columnar.PairBatches(self._keys, self._entries, paths)
        for piece in self._pieces:
            await self.work.turn()
            if batches is not None:
                yield batches.of(piece, before)
            for start in range(0, len(piece), BATCH_ROWS) if batches is None else ():
                rows = range(start, min(len(piece), start + BATCH_ROWS))
                columns = {self._keys: keys_of(before, rows), self._entries: entries_of(piece.documents(rows))}
                yield Batch(dict(columns), len(rows))
            before += len(piece)


def keys_of(before: int, rows: Sequence[int]) -> list[Any]:
    return [f"{before + row + 1:012}" for row in rows]


def entries_of(documents: Sequence[Any]) -> list[Any]:
    """Return entries without real metadata. A client must not lend its rows to a statement that reads these."""
    return [None if document is None else WholeEntry(document, 0, 1, 0, 0, "", "", None) for document in documents]
