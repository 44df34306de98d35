"""Read a *layer*, an immutable sorted file of the LSM tree. ``docs/internals/format/layer.md`` describes every byte.

Opening reads only the directory. Each piece has its own checksum, so damage is found when the piece is read.
"""

from __future__ import annotations

import os
import struct
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property, partial
from itertools import accumulate, pairwise
from typing import Annotated, Any, Final, TypeAlias, TypeVar
from zlib import crc32

import msgspec

from kvql.support.records import NamedTuple
from kvql.values import Json
from kvql_server.engines import base
from kvql_server.engines.disk.files import SEE, File, Reader
from kvql_server.engines.entries import Entry, Meta, Tombstone
from kvql_server.engines.hashtable.checkpoint_columns import UNREADABLE, decode_state, decode_states
from kvql_server.engines.hashtable.checkpoint_history import read_steps
from kvql_server.engines.journal_records import Step
from kvql_server.engines.sizes import json_run_bytes, run_bytes
from kvql_server.engines.threads import pace, read_at

T = TypeVar("T")

FORMAT: Final = 1
MAGIC: Final = b"KVQLlay\n"
HEADER: Final = struct.Struct("<8sHHI8sI")
HEADER_BYTES: Final = HEADER.size + 4
PIECE: Final = struct.Struct("<II")
FOOTER_BYTES: Final = PIECE.size + 8
EMPTY_SLOT: Final = b"\xff" * 8
GONE: Final = Tombstone(None, 0, Meta(0, "", ""), None)
"""The entry of a key that a layer records as removed."""
PRESENT: Final = Entry(None, 1, GONE.meta)
"""The entry of each other key in the section of an index."""
INDEX: Final = "\2"
"""In the name of a section with the entries of an index: the character between the namespace and the index's form."""
_GUESS_BYTES: Final = 12 << 10
"""The number of bytes that are read for a piece of unknown length. Most blocks are shorter."""
_LONE_BYTES: Final = 13 << 10
"""The writer makes a longer block only for a single large pair."""

Expiry: TypeAlias = tuple[int, str, str]
"""The time at which a pair expires, its namespace and its key. Pairs are removed in this order."""
Run: TypeAlias = tuple[list[str], list[Entry], bool]
"""Keys in ascending order, their entries, and whether the range that was read may have more keys."""


class ExpiryBlock(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The place of a sorted list of ``(time, key)`` for pairs of one part, with its first and last item."""

    offset: int
    first: tuple[int, str]
    last: tuple[int, str]


class Part(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """Successive keys of one namespace: blocks from ``offset`` on, then a hash table, then the list of the blocks."""

    first: str
    last: str
    keys: int
    newest: int
    """The highest revision of its pairs."""
    offset: int
    buckets_at: int
    buckets: int
    slots: int
    expiry: tuple[ExpiryBlock, ...]
    columns: int = 0
    """The offset of the list of its columns, or 0."""

    @property
    def bucket_bytes(self) -> int:
        return PIECE.size + 8 * self.slots

    @property
    def list_at(self) -> int:
        return self.buckets_at + self.buckets * self.bucket_bytes


class StoredColumns(msgspec.Struct, array_like=True):
    """The encoded columns of a part. ``columns.Listing`` describes the fields. A column that is left out is empty."""

    keys: bytes
    gone: bytes
    columns: list[tuple[tuple[str, ...], bytes]]
    complete: list[tuple[str, ...]]


class HistoryBlock(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """Up to format 10: the place of some steps. ``first`` and ``last`` are the revision and time of two of them."""

    offset: int
    steps: int
    bytes: int
    """The memory that the steps need in a journal."""
    first: tuple[int, int]
    last: tuple[int, int]


class Totals(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The figures of a whole namespace at the revision of a layer, as ``Table`` has them."""

    pairs: int
    bytes: int
    expiring: int
    kinds: tuple[str, ...]
    longest: int

    def plus(self, keys: Sequence[str], values: Sequence[Any], ends: Sequence[int | None]) -> Totals:
        """Return the figures after pairs with these values and times of expiry were added."""
        return Totals(
            self.pairs + len(keys),
            self.bytes + run_bytes(keys, values),
            self.expiring + len(ends) - ends.count(None),
            tuple(sorted({*self.kinds, *[kind.__name__ for kind in set(map(type, values))]})),
            max([self.longest, *[len(value.text) for value in values if type(value) is Json]]),
        )

    def plus_json(self, keys: Sequence[str], texts: Sequence[str], ends: Sequence[int | None]) -> Totals:
        """Do the same as :meth:`plus` for the texts of one or more JSON values."""
        return Totals(
            self.pairs + len(keys),
            self.bytes + json_run_bytes(keys, texts),
            self.expiring + len(ends) - ends.count(None),
            tuple(sorted({*self.kinds, Json.__name__})),
            max(self.longest, max(map(len, texts))),
        )


NO_PAIRS: Final = Totals(0, 0, 0, (), 0)


class Section(msgspec.Struct, array_like=True):
    """All that a layer contains of one namespace, or of one index."""

    namespace: str
    totals: Totals
    is_whole: bool
    """Whether the section has all pairs, so that those of older layers do not count."""
    is_stale: bool = False
    """Up to format 10, like the floor and the history: whether the files have replaced values without history."""
    floor: int = 0
    floor_time: int | None = None
    parts: list[Part] = []
    history: list[HistoryBlock] = []
    replaced_at: int | None = None
    """If commits in the log have replaced or removed values: a time before all of these."""


_Count: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]


class MappedSlice(msgspec.Struct, array_like=True, frozen=True, gc=False):
    layer: _Count
    """An index into ``Directory.before``."""
    offset: int
    dead: _Count
    rows: tuple[str, str, _Count, _Count, _Count] | None
    """The fields of a ``Slice`` from ``first`` to ``bytes``, or None for the whole part."""


class MappedLevel(msgspec.Struct, array_like=True, frozen=True):
    drains: bool
    slices: Annotated[list[MappedSlice], msgspec.Meta(min_length=1)]


class MappedSection(msgspec.Struct, array_like=True, frozen=True):
    name: str
    totals: Totals
    revision: int
    levels: list[MappedLevel]


class Map(msgspec.Struct, array_like=True, frozen=True):
    """The rows of all earlier layers that still count. ``Stack`` describes the fields."""

    erased_at: int
    sections: list[MappedSection]
    outdated: dict[str, dict[str, int]]


class Stamp(msgspec.Struct, array_like=True, frozen=True):
    """The commit of all pairs in a layer that was written before its revision and time were known."""

    revision: Annotated[int, msgspec.Meta(gt=0, lt=2**62)]
    meta: Meta


class Directory(msgspec.Struct, array_like=True, frozen=True):
    """The contents of a layer with the changes after the revision ``after``, up to ``revision``."""

    after: int
    revision: int
    time: Annotated[int, msgspec.Meta(le=2**63 - 1)]
    """Commit times go on from here, so it must fit into a record of the log."""
    expired: Expiry
    """All pairs that come before this one in the order of expiry are removed."""
    sections: list[Section]
    number: Annotated[int, msgspec.Meta(ge=0, lt=2**62)] = 0
    """The number of saves and merges up to this one. It is 0 in the layers of older formats."""
    before: list[str] | None = None
    """In the last layer of a save or merge: the names of all other layers of the store."""
    map: Map | None = None
    scrubbed: dict[str, int] = {}
    """For some namespaces, the revision up to which dropped columns were left out."""
    stamps: list[tuple[Stamp, list[_Count]]] = []
    """Each with the indexes of its layers in ``before``."""


class _Keys(msgspec.Struct, array_like=True, gc=False):
    """The beginning of a block."""

    keys: list[str]
    gone: list[_Count]


class _KeyListing(msgspec.Struct, array_like=True, gc=False):
    """The beginning of ``columns.Listing``."""

    keys: int
    counts: bytes


class Block(msgspec.Struct, array_like=True):
    keys: list[str]
    gone: list[int]
    types: bytes
    values: list[Any]
    revisions: bytes
    metas: list[Meta]
    which: bytes
    extras: list[tuple[int, int, int, int | None]]


Recent: TypeAlias = dict[int, Block]
"""The block that a series of look-ups has read last in each part, by the ``id`` of the part."""

_decode_directory: Final = msgspec.msgpack.Decoder(Directory).decode
_decode_block: Final = msgspec.msgpack.Decoder(Block).decode
_decode_keys: Final = msgspec.msgpack.Decoder(_Keys).decode
_decode_key_listing: Final = msgspec.msgpack.Decoder(_KeyListing).decode
_decode_list: Final = msgspec.msgpack.Decoder(tuple[list[str], list[int]]).decode
_decode_expiry: Final = msgspec.msgpack.Decoder(list[tuple[int, str]]).decode


class Outline(NamedTuple):
    """The figures of a part of an index, which are kept in memory (see ``index_size_estimates``)."""

    marks: list[str]
    """Some entries, at equal distances."""
    distinct: tuple[float, ...]


class Header(NamedTuple):
    epoch: int
    store: bytes
    salt: int
    """A random number that is part of the file's name, and of the checksum of each piece."""

    def encode(self) -> bytes:
        data = HEADER.pack(MAGIC, FORMAT, 0, *self)
        return data + crc32(data).to_bytes(4, "little")


def layer_name(revision: int, salt: int) -> str:
    return f"layer-{revision:016d}-{salt:08x}.kvt"


def namespace_of(section: str) -> str:
    return section.partition(INDEX)[0]


def checksum(payload: bytes | memoryview, salt: int, offset: int) -> int:
    """Return the checksum of a piece. It does not match if the piece is in another file, or at another offset."""
    return crc32(payload, (salt + offset) & 0xFFFFFFFF)


class Damaged(base.DamagedLayer):
    """A layer is damaged."""

    def __init__(self, path: str, offset: int, reason: str) -> None:
        super().__init__(f"{path} is damaged at offset {offset}: {reason}; {SEE}")
        self.path = path
        self.offset: int = offset
        self.reason = reason
        for observer in self.observers:
            observer(path, str(self))


class Pieces:
    """An open layer, which may be unfinished. The file is closed when nothing refers to this object any more."""

    def __init__(self, file: File, path: str) -> None:
        self.file = file
        self.path = path
        self.name = os.path.basename(path)
        self.size = file.size()
        self.stamp: Stamp | None = None
        """The stack sets this."""
        data = file.read_at(HEADER_BYTES, 0)
        if len(data) < HEADER_BYTES or not data.startswith(MAGIC):
            raise Damaged(path, 0, "the file is not a layer")
        _, version, _, *fields = HEADER.unpack_from(data)
        # without the checksum, a damaged format number would look like that of a newer release
        if version > FORMAT and crc32(data[: HEADER.size]) == int.from_bytes(data[HEADER.size :], "little"):
            raise base.NewerFormat.of(path, version, FORMAT)
        self.header = Header(*fields)
        if data != self.header.encode():
            raise Damaged(path, 0, "the header's checksum does not match")

    def close(self) -> None:
        self.file.close()

    __del__ = close

    def piece(self, offset: int, guess: int = _GUESS_BYTES) -> memoryview:
        """Return the content of the piece at this offset. Raises :class:`Damaged` if its checksum does not match."""
        pace()
        try:
            data = read_at(self.file, min(guess, self.size - offset), offset) if 0 <= offset < self.size else b""
            length, expected = PIECE.unpack_from(data) if len(data) >= PIECE.size else (0, 0)
            end = PIECE.size + length
            if not length or offset + end > self.size:
                raise Damaged(self.path, offset, "a section is missing or extends past the end of the file")
            if end > len(data):
                data = read_at(self.file, end, offset)
        except OSError as e:
            raise Damaged(self.path, offset, f"the file cannot be read ({e.strerror})") from None
        payload = memoryview(data)[PIECE.size : end]
        if checksum(payload, self.header.salt, offset) != expected:
            raise Damaged(self.path, offset, "a checksum does not match")
        return payload

    def decoded(self, offset: int, decode: Callable[[Any], T], guess: int = _GUESS_BYTES) -> T:
        try:
            return decode(self.piece(offset, guess))
        except UNREADABLE as e:
            raise Damaged(self.path, offset, f"a section cannot be decoded ({e})") from None

    def find(self, part: Part, key: str, hashed: int, recent: Recent | None = None) -> Entry | None:
        """Look a key up in the hash table of a part. ``hashed`` is its CRC. Return ``GONE`` if the key was removed,
        and None if the part does not have it. With ``recent``, neighbours share the work to read their block."""
        if recent is not None and (block := recent.get(id(part))) and block.keys[0] <= key <= block.keys[-1]:
            with suppress(*UNREADABLE):  # the damage is reported below
                return _entry_in(block, key)

        def decode(payload: memoryview) -> Entry | None:
            block = block_in(payload, self.stamp)
            if recent is not None and block.keys:
                recent[id(part)] = block
            return _entry_in(block, key)

        size = part.bucket_bytes
        bucket = bytes(self.piece(part.buckets_at + (hashed * part.buckets >> 32) * size, size))
        wanted = hashed.to_bytes(4, "little")
        at = bucket.find(wanted, 4)
        while at >= 0:
            if at % 8 == 4 and bucket[at - 4 : at + 4] != EMPTY_SLOT:
                offset = part.offset + int.from_bytes(bucket[at - 4 : at], "little")
                entry = self.decoded(offset, decode)
                if entry is not None:
                    return entry
            at = bucket.find(wanted, at + 1)
        return None


class Layer(Pieces):
    """A complete layer."""

    def __init__(self, file: File, path: str) -> None:
        super().__init__(file, path)
        self.directory_at = int.from_bytes(self.piece(self.size - FOOTER_BYTES), "little")
        self.directory = self.decoded(self.directory_at, _decode_directory)
        self.sections = {section.namespace: section for section in self.directory.sections}
        if self.name != layer_name(self.directory.revision, self.header.salt):
            raise Damaged(path, 0, "the file's name does not match its contents")
        self.parts = {part.offset: part for section in self.directory.sections for part in section.parts}
        self.outlines: dict[int, Outline] = {}
        """By the offsets of their parts, as far as they were read."""
        self._lone: dict[int, bool] = {}
        """The results of ``_has_lone_pairs``, by the offsets of the parts."""
        self.pins = 0
        """The number of index builds that read this layer without a snapshot. They need it to stay open."""
        self.is_old = not self.directory.number
        """Whether it is of an older format, and so may have any size and all namespaces."""

    @classmethod
    def open(cls, files: Reader, path: str) -> Layer:
        return cls(files.open(path), path)

    @cached_property
    def lengths(self) -> dict[int, int]:
        """The number of bytes of each part and each block of history, by its offset."""
        offsets = [self.directory_at]
        for section in self.directory.sections:
            offsets += [part.offset for part in section.parts]
            offsets += [block.offset for block in section.history]
        return {start: end - start for start, end in pairwise(sorted(offsets))}

    def block(self, offset: int) -> tuple[list[str], list[Entry]]:
        return self.decoded(offset, partial(decode_pairs, stamp=self.stamp))

    def listed(self, part: Part) -> tuple[list[str], list[int]]:
        """Return the first key and the offset of each block of a part. The last offset is the end of the blocks."""
        firsts, offsets = self.decoded(part.list_at, _decode_list)
        offsets.append(part.buckets_at)
        if firsts[:1] != [part.first] or len(firsts) + 1 != len(offsets) or offsets != sorted(offsets):
            raise Damaged(self.path, part.list_at, "the block index is inconsistent")
        return firsts, offsets

    def keys(self, offset: int, length: int) -> tuple[list[str], list[int]]:
        """Return the keys of a block, and the indexes of the removed ones."""
        return self.decoded(offset, _keys_in, min(length, self.size))

    def all_keys(self, part: Part) -> Iterator[tuple[int, list[str], list[int]]]:
        """Yield the same for each block of a part, after its length."""
        if self._has_lone_pairs(part):
            yield from self._listed_keys(part)
            return
        offset = part.offset
        while offset < part.buckets_at:
            length, found = self.decoded(offset, lambda payload: (PIECE.size + len(payload), _keys_in(payload)))
            yield length, *found
            offset += length

    def is_lone(self, part: Part, first: str, length: int) -> bool:
        """Return whether a block certainly has just the pair ``first``, so that its large value need not be read."""
        return _is_long(first, length) and self._has_lone_pairs(part)

    def _has_lone_pairs(self, part: Part) -> bool:
        """Return whether a part has large values, and the number of its keys proves that none shares its block."""
        if part.buckets_at - part.offset <= part.keys * _LONE_BYTES // 4:
            return False
        if part.offset not in self._lone:
            self._lone[part.offset] = sum(len(keys) for _, keys, _ in self._listed_keys(part)) == part.keys
        return self._lone[part.offset]

    def _listed_keys(self, part: Part) -> Iterator[tuple[int, list[str], list[int]]]:
        """Do what ``all_keys`` does, but take the key of each long block from the list of the blocks."""
        firsts, offsets = self.listed(part)
        for first, (offset, end) in zip(firsts, pairwise(offsets), strict=True):
            length = end - offset
            if _is_long(first, length):
                yield length, [first], []
            else:
                yield length, *self.keys(offset, length)

    def blocks(self, part: Part) -> Iterator[tuple[int, list[str], list[Entry]]]:
        """Yield the offset, keys and entries of each block of a part. This needs neither hash table nor list."""
        offset = part.offset
        while offset < part.buckets_at:
            length, (keys, entries) = self.decoded(
                offset, lambda payload: (len(payload), decode_pairs(payload, self.stamp))
            )
            yield offset, keys, entries
            offset += PIECE.size + length

    def expiring(self, block: ExpiryBlock) -> list[tuple[int, str]]:
        return self.decoded(block.offset, _decode_expiry)

    def steps(self, block: HistoryBlock) -> list[Step]:
        """Return steps of the history. Their new states are missing; ``checkpoint_history.linked`` adds them."""
        return self.decoded(block.offset, read_steps)[1]


class KeyColumn:
    """All keys of a part that has columns, including the removed ones. Reading them needs neither blocks nor numpy."""

    def __init__(self, layer: Layer, part: Part) -> None:
        listing = layer.decoded(part.columns, _decode_key_listing)
        self.keys = layer.decoded(listing.keys, lambda data: str(data, "utf-8").split("\0")[:-1])
        if not len(self.keys) == sum(listing.counts) == part.keys:
            raise Damaged(layer.path, part.columns, "the columns have the wrong number of rows")
        self._block_ends = list(accumulate(listing.counts))

    def block(self, first: str) -> list[str]:
        """Return the keys of the block that begins with the key ``first``."""
        start = bisect_left(self.keys, first, hi=len(self.keys) - 1)
        end = self._block_ends[bisect_right(self._block_ends, start)]
        return self.keys[start:end]


def _is_long(first: str, length: int) -> bool:
    """Return whether a block is long, and not because of its first key."""
    return length - 4 * len(first) > _LONE_BYTES


def span(keys: list[str], start: str, end: str | None) -> tuple[int, int]:
    """Return the indexes between which sorted keys are in [start, end)."""
    low = bisect_left(keys, start)
    return low, len(keys) if end is None else bisect_left(keys, end, low)


def _keys_in(payload: memoryview) -> tuple[list[str], list[int]]:
    block = _decode_keys(payload)
    if len(block.keys) <= (max(block.gone) if block.gone else 0):
        raise ValueError("the block has too few keys")
    return block.keys, block.gone


def block_in(payload: memoryview, stamp: Stamp | None) -> Block:
    block = _decode_block(payload)
    if stamp is not None:
        block.revisions = stamp.revision.to_bytes(8, "little") * len(block.keys)
        block.metas = [stamp.meta] * len(block.metas)
        for number in [number for number, extra in enumerate(block.extras) if extra[1] == 1]:
            at, version, _, expires_at = block.extras[number]
            block.extras[number] = at, version, stamp.meta.time, expires_at
    return block


def decode_pairs(payload: memoryview, stamp: Stamp | None = None) -> tuple[list[str], list[Entry]]:
    block = block_in(payload, stamp)
    entries = decode_states(block)
    for at in block.gone:
        entries[at] = GONE
    if not 0 < len(entries) == len(block.keys):
        raise ValueError("the columns have different lengths")
    return block.keys, entries


def entry_at(at: int, stamp: Stamp | None, payload: memoryview) -> Entry:
    """Return one entry of a block. Its key must not be removed."""
    return decode_state(block_in(payload, stamp), at)


def _entry_in(block: Block, key: str) -> Entry | None:
    at = bisect_left(block.keys, key)
    if at == len(block.keys) or block.keys[at] != key:
        return None
    return GONE if at in block.gone else decode_state(block, at)
