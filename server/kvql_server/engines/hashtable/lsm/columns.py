"""Write the columns of a part of a layer, and read the part by its rows. This module imports numpy.

The columns follow from the pairs. If one is missing or damaged, the pairs are read instead.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

import msgspec
import numpy as np

from kvql_server.engines.column_cache.frame import NEVER
from kvql_server.engines.column_cache.growing import Array
from kvql_server.engines.column_cache.json_splitting import NO_PIECE, Lines, inside, members
from kvql_server.engines.column_cache.packed import (
    JsonTexts,
    Packed,
    Steps,
    columns_of,
    narrow_column,
    plain_pieces,
    texts_of,
)
from kvql_server.engines.column_cache.segments import Cache, joined_keys, key_array, split_keys
from kvql_server.engines.column_cache.stored_frame import StoredFrame
from kvql_server.engines.entries import Entry
from kvql_server.engines.hashtable.lsm.file import GONE, Damaged, Layer, Part, StoredColumns, entry_at
from kvql_server.engines.hashtable.lsm.levels import Slice
from kvql_server.engines.hashtable.lsm.old_pairs import BlockReader
from kvql_server.engines.pair_columns import PairColumns
from kvql_server.system.logs import logger

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.table import Table

_LOGGER_NAME: Final = "kvql_server.engines.hashtable.layers.columns"
"""The module's former name, which logging configurations may refer to."""

T = TypeVar("T")
_ENTRY_BYTES: Final = 220
"""The memory of a decoded pair, beyond its bytes in the file."""


class Listing(msgspec.Struct, array_like=True, frozen=True):
    """The list of the columns of a part."""

    keys: int
    """The offset of the keys."""
    counts: bytes
    """The number of keys in each block."""
    gone: bytes
    """A bit for each key that is set if it was removed. Empty if none was."""
    columns: list[tuple[tuple[str, ...], int]]
    """The path and the offset of each column. The offset is 0 if the field must be read from the pairs."""
    complete: list[tuple[str, ...]]
    """The paths of the objects that have no members but those in ``columns``."""


class _Metadata(msgspec.Struct, array_like=True):
    """A block whose keys and values are not decoded."""

    keys: msgspec.Raw
    gone: msgspec.Raw
    types: msgspec.Raw
    values: msgspec.Raw
    revisions: bytes
    metas: msgspec.Raw
    which: msgspec.Raw
    extras: list[tuple[int, int, int, int | None]]


_decode_listing: Final = msgspec.msgpack.Decoder(Listing).decode
_decode_metadata: Final = msgspec.msgpack.Decoder(_Metadata).decode


def encode(
    keys: Sequence[str], values: Sequence[Any], gone: Sequence[int], known: Mapping[str, bytes] | None = None
) -> StoredColumns:
    """Return the columns for the pairs of a part. ``known`` has the lines of all their members, if these are known."""
    complete: list[Steps] = []
    columns = [(steps, one.encode() if one else b"") for steps, one in columns_of(values, complete, known)]
    return StoredColumns(joined_keys(keys), _bits(gone, len(keys)), columns, complete)


def rewrite(
    old: Slice, assigned: tuple[str, ...], keys: Sequence[str], texts: JsonTexts, known: Mapping[str, bytes] | None
) -> StoredColumns | None:
    """Do the same as ``encode`` for objects that differ from those of an old part only in the ``assigned`` members, by
    copying its other columns. ``known`` needs only these members. Return None if that isn't possible."""
    layer = old.layer
    joined = joined_keys(keys)
    try:
        listing = layer.decoded(old.part.columns, _decode_listing)
        if listing.gone or bytes(layer.piece(listing.keys)) != joined:
            return None
        kept = [(steps, at) for steps, at in listing.columns if not steps or steps[0] not in assigned]
        encoded = {steps: bytes(layer.piece(at)) if at else b"" for steps, at in kept}
    except Damaged:
        return None
    paths = [(name,) for name in assigned]
    new = [Lines(known[name]) for name in assigned] if known else map(Lines.of, inside(texts, paths))
    for steps, lines in zip(paths, new, strict=True):
        if (column := narrow_column(lines)) is None:
            return None
        encoded[steps] = column.encode()
    complete = [steps for steps in listing.complete if not steps or steps[0] not in assigned]
    return StoredColumns(joined, b"", list(encoded.items()), complete)


def _bits(rows: Sequence[int], size: int) -> bytes:
    is_set = np.zeros(size, np.bool_)
    is_set[list(rows)] = True
    return np.packbits(is_set).tobytes() if rows else b""


def frame_of(table: Table) -> StoredFrame:
    """Return a frame for a table that is not loaded. This reads no file."""
    assert table.in_layers is not None
    cache = Cache()
    layers = [[PartRows(one, cache) for one in level.slices] for level in table.in_layers.layers]
    return StoredFrame(table, layers, cache)


class PartRows:
    """A slice as a ``Segment``. Its rows have the numbers that they have in their part."""

    def __init__(self, one: Slice, cache: Cache) -> None:
        self.part = part = one.part
        self.first, self.last, self.size = one.first, one.last, part.keys
        self.rows = range(one.start, one.start + one.keys)
        self._layer, self._cache = one.layer, cache
        self._has_columns = bool(part.columns)
        self._blocks_read = 0
        self._bytes = part.buckets_at - part.offset + _ENTRY_BYTES * part.keys
        """The memory of all its pairs."""

    def _kept(self, name: Hashable, make: Callable[[], tuple[T, int]]) -> T:
        return self._cache.get((id(self.part), name), make)

    def _optional(self, name: Hashable, offset: int, decode: Callable[[Any], tuple[T, int]]) -> T | None:
        try:
            return self._kept(name, lambda: self._layer.decoded(offset, decode)) if self._has_columns else None
        except Damaged as e:
            self._has_columns = False
            logger(_LOGGER_NAME).warning("cannot read the columnar data, falling back to a row scan: %s", e)
            return None

    def _listing(self) -> Listing | None:
        def decode(payload: Any) -> tuple[Listing, int]:
            listing = _decode_listing(payload)
            if sum(listing.counts) != self.size:
                raise ValueError("the columns have the wrong number of rows")
            return listing, 10 * len(payload)

        return self._optional("list", self.part.columns, decode)

    def _pairs(self) -> tuple[list[str], list[Entry]]:
        def read() -> tuple[tuple[list[str], list[Entry]], int]:
            _, keys, entries = zip(*self._layer.blocks(self.part), strict=True)
            return (list(chain.from_iterable(keys)), list(chain.from_iterable(entries))), self._bytes

        return self._kept("pairs", read)

    def _block_keys(self) -> tuple[Array, Array]:
        """Return the keys and whether each was removed, without decoding the values."""

        def read() -> tuple[tuple[Array, Array], int]:
            keys, gone = list[str](), list[int]()
            for _, some, removed in self._layer.all_keys(self.part):
                gone += [len(keys) + at for at in removed]
                keys += some
            found, is_gone = key_array(keys), np.zeros(len(keys), np.bool_)
            is_gone[gone] = True
            return (found, is_gone), found.nbytes + is_gone.nbytes

        return self._kept("keys of blocks", read)

    def keys(self) -> Array:
        def sized(keys: Array) -> tuple[Array, int]:
            return keys, keys.nbytes

        listing = self._listing()
        found = None
        if listing is not None:
            found = self._optional("keys", listing.keys, lambda data: sized(split_keys(bytes(data), self.size)))
        return self._block_keys()[0] if found is None else found

    def gone(self) -> Array | None:
        if (listing := self._listing()) is None:
            return self._block_keys()[1]
        bits = np.frombuffer(listing.gone, np.uint8)
        return np.unpackbits(bits, count=self.size).view(np.bool_) if listing.gone else None

    def _offsets(self) -> list[int]:
        return self._kept("blocks", lambda: (offsets := self._layer.listed(self.part)[1], 40 * len(offsets)))

    def fetch(self, rows: Array) -> None:
        entries = self.entries(rows)
        size = self._bytes // self.size * len(rows)
        self._kept(rows.tobytes(), lambda: (entries, size))

    def entries(self, rows: Array) -> list[Entry]:
        """Read only the blocks that have these rows, until it is faster to keep all of them."""
        if (fetched := self._cache.take((id(self.part), rows.tobytes()))) is not None:
            return cast("list[Entry]", fetched)
        listing = None if (id(self.part), "pairs") in self._cache else self._listing()
        is_worth = (
            listing is not None and self._blocks_read > 2 * len(listing.counts) and self._cache.has_room(self._bytes)
        )
        if listing is None or is_worth:
            self._blocks_read = 0
            return list(map(self._pairs()[1].__getitem__, rows.tolist()))
        counts = np.frombuffer(listing.counts, np.uint8).astype(np.intp)
        ends = counts.cumsum()
        numbers = ends.searchsorted(rows, "right")
        blocks, index = np.unique(numbers, return_inverse=True)
        self._blocks_read += len(blocks)
        offsets, read = self._offsets(), list[Entry]()
        if 2 * len(blocks) > len(rows):
            places = zip(numbers.tolist(), (rows - (ends - counts)[numbers]).tolist(), strict=True)
            return [
                self._layer.decoded(offsets[block], partial(entry_at, at, self._layer.stamp)) for block, at in places
            ]
        for block in blocks.tolist():
            read += self._layer.block(offsets[block])[1]
        return list(map(read.__getitem__, (rows + (counts[blocks].cumsum() - ends[blocks])[index]).tolist()))

    def pairs(self, rows: Array) -> PairColumns:
        """Read the blocks that have these rows, and keep nothing."""
        if (listing := self._listing()) is None:
            keys, entries = self._pairs()
            chosen = rows.tolist()
            return PairColumns.of([keys[row] for row in chosen], [entries[row] for row in chosen])
        counts = np.frombuffer(listing.counts, np.uint8).astype(np.intp)
        ends = counts.cumsum()
        numbers = ends.searchsorted(rows, "right")
        blocks, index = np.unique(numbers, return_inverse=True)
        offsets = self._offsets()
        reader = BlockReader()
        for block in blocks.tolist():
            reader.read(self._layer, offsets[block], offsets[block + 1] - offsets[block])
        places = rows + (counts[blocks].cumsum() - ends[blocks])[index]
        if (np.diff(places) == 1).all():
            return reader.columns.part(int(places[0]), int(places[-1]) + 1)
        return reader.columns.take(places.tolist())

    def numbers(self, name: str) -> Array:
        if name == "revision" and self._layer.stamp is not None:
            return np.full(self.size, self._layer.stamp.revision, np.int64)

        def read() -> tuple[Array, int]:
            blocks = [self._layer.decoded(offset, _decode_metadata) for offset in self._offsets()[:-1]]
            found = [np.frombuffer(block.revisions, "<i8") for block in blocks]
            for at, block in enumerate(blocks) if name != "revision" else ():
                found[at] = np.full(len(found[at]), NEVER)
                ending = [extra for extra in block.extras if extra[3] is not None]
                found[at][[extra[0] for extra in ending]] = [extra[3] for extra in ending]
            return np.concatenate(found), 8 * self.size

        return self._kept(name, read) if name == "revision" or self.part.expiry else np.full(self.size, NEVER)

    def column(self, steps: Steps) -> Packed | None:
        if (id(self.part), steps) in self._cache:
            return self._kept(steps, lambda: self._sized(self._from_pairs([steps])[0]))
        if (listing := self._listing()) is None:
            return None
        offsets = dict(listing.columns)
        depth = next(depth for depth in range(len(steps), -1, -1) if not depth or steps[:depth] in offsets)
        above, rest = steps[:depth], steps[depth:]
        if rest and type(rest[0]) is str and above in listing.complete:
            return Packed(Lines.of([NO_PIECE]), np.zeros(self.size, np.int32))
        offset = offsets.get(above)
        column = offset and self._optional(above, offset, lambda data: self._sized(Packed.decode(data, self.size)))
        return None if not column else column if not rest else column.inside(rest) if column.is_whole else None

    def made(self, steps: Steps, wishes: Sequence[Steps]) -> Packed:
        lacking = [steps, *[one for one in wishes if one and one != steps and self.column(one) is None]]
        columns = self._from_pairs(lacking)
        for one, column in zip(lacking, columns, strict=True):
            self._kept(one, partial(self._sized, column))
        return columns[0]

    def _from_pairs(self, paths: Sequence[Steps]) -> list[Packed]:
        _, _, blocks = zip(*self._layer.blocks(self.part), strict=True)
        texts = texts_of([entry.value for block in blocks for entry in block])
        return [Packed.of(Lines.of(pieces)) for pieces in inside(texts, paths)]

    @staticmethod
    def _sized(column: Packed) -> tuple[Packed, int]:
        return column, column.nbytes


def check(layer: Layer, part: Part, blocks: Sequence[tuple[list[str], list[Entry]]]) -> None:
    """Raise :class:`Damaged` unless the columns of a part show what its blocks have."""
    keys, entries = [key for some, _ in blocks for key in some], [entry for _, some in blocks for entry in some]
    listing, values = layer.decoded(part.columns, _decode_listing), [entry.value for entry in entries]
    gone = _bits([at for at, entry in enumerate(entries) if entry is GONE], len(keys))
    counts = bytes([len(some) for some, _ in blocks])
    if (bytes(layer.piece(listing.keys)), listing.counts, listing.gone) != (joined_keys(keys), counts, gone):
        raise Damaged(layer.path, part.columns, "the columnar data and the row data have different keys")
    paths = [steps for steps, _ in listing.columns]
    found = dict(zip(paths, inside(texts_of(values), paths), strict=True))
    for steps, offset in listing.columns:
        pieces = found[steps] if steps else plain_pieces(values)
        column = offset and layer.decoded(offset, lambda data: Packed.decode(data, len(keys)))
        if column and not (pieces is not None and column.has(pieces)):
            raise Damaged(layer.path, offset, f"the column {'.'.join(('value', *steps))} does not match the row data")
    for steps in listing.complete:
        if any((*steps, name) not in found for name in members(found.get(steps, [NO_PIECE]), lambda _: 1 << 30)[0]):
            raise Damaged(layer.path, part.columns, "a stored field is missing from the list of columns")
