"""Write a *layer*, an immutable sorted file of the LSM tree. ``docs/internals/format/layer.md`` describes every
byte."""

from __future__ import annotations

import os
import sys
from array import array
from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import chain, pairwise, repeat
from typing import Any, Final, Self
from zlib import crc32

import msgspec

from kvql.values.json_text import length_of
from kvql_server.engines import write_blocks
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.disk.files import File, NewFiles, write_all
from kvql_server.engines.entries import Entry, Meta, Tombstone
from kvql_server.engines.hashtable.checkpoint_columns import encode_states, numbers_bytes
from kvql_server.engines.hashtable.lsm.file import (
    EMPTY_SLOT,
    GONE,
    INDEX,
    PIECE,
    Damaged,
    Directory,
    ExpiryBlock,
    Header,
    Part,
    Section,
    StoredColumns,
    checksum,
    layer_name,
)
from kvql_server.engines.threads import pace

PART_BYTES = 2 << 20
PART_PAIRS = 16_384
"""A part ends when it has so many bytes or keys."""
BUCKET_SLOTS: Final = 64
EXPIRY_PAIRS = 512
COLUMN_PAIRS = 4096
"""A part gets columns if it has so many keys, so that a program which writes little does not import numpy. If the
section is large, a thirty-second of them is enough."""
UNLIMITED: Final = 2**62
_FEW_PAIRS: Final = 16
_SORT_SLOTS: Final = 2048
_BUFFER_BYTES: Final = 1 << 20

encode: Final = msgspec.msgpack.Encoder().encode


class SealedPart(msgspec.Struct, array_like=True):
    """All that a part needs besides its blocks (see ``write_blocks``), its revision and its time."""

    firsts: list[str]
    last: str
    counts: bytes
    """The number of keys in each block."""
    extras: list[msgspec.Raw]
    """The last item of each block. It lacks the time of creation for the pairs with version 1."""
    hashes: bytes
    """The hash of each key, as an ``array`` of the type ``I``."""
    expiring: list[tuple[int, str]]
    columns: StoredColumns | None


class _BlockHead(msgspec.Struct, array_like=True):
    """The items that a block of ``write_blocks`` shares with that of a layer."""

    keys: msgspec.Raw
    gone: list[int]
    types: bytes
    values: msgspec.Raw


_decode_head: Final = msgspec.msgpack.Decoder(_BlockHead).decode


class Writer:
    """Appends pieces to a layer. Nothing is certain to be in the file before :meth:`sync` returns."""

    def __init__(self, file: File, path: str, salt: int, offset: int) -> None:
        self.file = file
        self.path, self.name = path, os.path.basename(path)
        self.offset = offset
        """The offset of the next piece."""
        self.reserve: Callable[[int], None] | None = None
        """A function that is called with the size of each write. It raises OSError to refuse it."""
        self.is_large = False
        """Whether the present section goes on in other layers."""
        self._salt = salt
        self._buffer: list[bytes] = []
        self._written = self._checked = offset
        self._crc = 0
        """The checksum of the bytes from ``_checked`` to ``_written``."""
        self._part = _OpenPart()
        self._block_pairs = min(_FEW_PAIRS, write_blocks.BLOCK_PAIRS)
        self._measures_values = True
        """Whether large values are likely: after a block that was long, or had few pairs."""

    @classmethod
    def create(cls, files: NewFiles, folder: str, epoch: int, store: str, revision: int) -> Self:
        salt = int.from_bytes(os.urandom(4), "little")
        path = os.path.join(folder, layer_name(revision, salt))
        self = cls(files.create(path), path, salt, 0)
        self._append(Header(epoch, bytes.fromhex(store), salt).encode())
        return self

    def add_piece(self, payload: bytes) -> int:
        """Append a piece, and return its offset."""
        pace()
        offset = self.offset
        self._append(PIECE.pack(len(payload), checksum(payload, self._salt, offset)) + payload)
        return offset

    def _append(self, data: bytes) -> None:
        self._buffer.append(data)
        self.offset += len(data)
        if self.offset - self._written >= _BUFFER_BYTES:
            self.flush()

    def flush(self) -> None:
        """Let all pieces be read from the file."""
        self._crc = crc32(self._write_buffer(), self._crc)

    def _write_buffer(self) -> bytes:
        if self.reserve is not None:
            self.reserve(self.offset - self._written)
        data, self._buffer = b"".join(self._buffer), []
        write_all(self.file, data, self._written)
        self._written += len(data)
        return data

    def sync(self) -> None:
        """Write all pieces to the disk, and read them back."""
        tail_at = self._written
        tail = self._write_buffer()  # comparing these bytes is much faster than computing two checksums
        self.file.sync()
        crc = 0
        for at in range(self._checked, tail_at, _BUFFER_BYTES):
            crc = crc32(self.file.read_at(min(_BUFFER_BYTES, tail_at - at), at), crc)
        if crc != self._crc or self.file.read_at(len(tail), tail_at) != tail:
            raise Damaged(self.path, self._checked, "the data read back differs from the data written")
        self._checked, self._crc = self._written, 0

    def finish(self, directory: Directory) -> None:
        self.add_piece(self.add_piece(encode(directory)).to_bytes(8, "little"))
        self.sync()

    # ── pairs ─────────────────────────────────────────────────────────────────────────────────────────────────

    def add_pairs(
        self, section: Section, keys: Sequence[str], entries: Sequence[Entry], ends_at: int = UNLIMITED
    ) -> int:
        """Append pairs, whose keys must ascend over all calls. A ``Tombstone`` stands for a removed key. Call
        :meth:`end_part` after the last ones. Stop at the offset ``ends_at``, and return how many were taken."""
        at = 0
        while at < len(keys) and (self.offset < ends_at or not at):
            count = self._block_pairs
            if self._measures_values:
                count = _fitting([entry.value for entry in entries[at : at + count]])
            some = keys[at : at + count]
            payload, states, gone, kinds = encode_block(some, entries[at : at + count])
            if not self._accepts(payload, len(some)):
                continue  # these values are larger than those before
            self._part.add(self.add_piece(payload), some, states, gone, may_expire=not kinds <= {Entry, Tombstone})
            at += len(some)
            if self._is_part_full:
                self.end_part(section)
        return at

    def add_sealed(
        self, section: Section, part: SealedPart, blocks: Sequence[bytes | memoryview], revision: int, meta: Meta
    ) -> None:
        """Append a whole part, and give its pairs this revision and commit. No other part may be open."""
        stamp = revision.to_bytes(8, "little")
        metas = [(meta.time, meta.user, meta.comment)]
        offsets = []
        newest = 0
        for block, count, stored_extras in zip(blocks, part.counts, part.extras, strict=True):
            head = _decode_head(block)
            revisions = _revisions(stamp, count, head.gone)
            extras = _with_time(stored_extras, meta.time) if part.expiring else stored_extras
            has_pairs = len(head.gone) < count
            commits = metas if has_pairs else [(0, "", "")]
            items = head.keys, head.gone, head.types, head.values, revisions, commits, bytes(2 * count), extras
            offsets.append(self.add_piece(encode(items)))
            newest = revision if has_pairs else newest
        slots = _sorted_slots(array("I", part.hashes), offsets, part.counts)
        place, expiry = self._add_lists(part.firsts, offsets, _buckets(slots), part.expiring)
        columns = 0 if part.columns is None else self._add_columns(part.columns, part.counts)
        section.parts.append(Part(part.firsts[0], part.last, len(slots), newest, *place, expiry, columns))

    def _accepts(self, payload: bytes, count: int) -> bool:
        """Choose the number of pairs for the next block. Return False if this one must be encoded again with fewer."""
        self._block_pairs = max(1, min(write_blocks.BLOCK_PAIRS, count * write_blocks.BLOCK_BYTES // len(payload)))
        is_long = len(payload) > 2 * write_blocks.BLOCK_BYTES
        self._measures_values = is_long or count < _FEW_PAIRS
        return count == 1 or not is_long

    @property
    def _is_part_full(self) -> bool:
        return len(self._part.slots) >= PART_PAIRS or self.offset - self._part.offsets[0] >= PART_BYTES

    def end_part(self, section: Section) -> None:
        """Append the hash table and the lists for the blocks since the last part."""
        part, self._part = self._part, _OpenPart()
        if not part.slots:
            return
        is_large = self.is_large or section.parts or self.offset - part.offsets[0] >= PART_BYTES
        place, expiry = self._add_lists(part.firsts, part.offsets, hash_table(part.slots), part.expiring)
        columns = 0
        if has_columns(section.namespace, len(part.keys), is_large=bool(is_large)):
            with suppress(ImportError):  # queries need numpy too
                from kvql_server.engines.hashtable.lsm.columns import encode as encode_columns

                columns = self._add_columns(encode_columns(part.keys, part.values, part.gone), bytes(part.counts))
        section.parts.append(Part(part.keys[0], part.keys[-1], len(part.keys), part.newest, *place, expiry, columns))

    def _add_lists(
        self, firsts: list[str], offsets: list[int], buckets: list[bytes], expiring: list[tuple[int, str]]
    ) -> tuple[tuple[int, int, int, int], tuple[ExpiryBlock, ...]]:
        """Append what follows the blocks of a part. Return the fields of ``Part`` from ``offset`` to ``expiry``."""
        buckets_at = self.offset
        for bucket in buckets:
            self.add_piece(bucket)
        self.add_piece(encode((firsts, offsets)))
        expiring.sort()
        lists = [expiring[at : at + EXPIRY_PAIRS] for at in range(0, len(expiring), EXPIRY_PAIRS)]
        expiry = tuple(ExpiryBlock(self.add_piece(encode(some)), some[0], some[-1]) for some in lists)
        return (offsets[0], buckets_at, len(buckets), len(buckets[0]) // 8), expiry

    def _add_columns(self, stored: StoredColumns, counts: bytes) -> int:
        """Append the columns of a part, and return the offset of their list (see ``columns.Listing``)."""
        columns = [(steps, self.add_piece(data) if data else 0) for steps, data in stored.columns]
        return self.add_piece(encode((self.add_piece(stored.keys), counts, stored.gone, columns, stored.complete)))


def has_columns(section: str, keys: int, *, is_large: bool) -> bool:
    """Return whether a part with so many keys gets columns."""
    return keys >= COLUMN_PAIRS // (32 if is_large else 1) and INDEX not in section and section != SYSTEM_NAMESPACE


def _revisions(stamp: bytes, count: int, gone: list[int]) -> bytes:
    """Return the revisions for a block in which all pairs have the same one. A removed key has the revision 0."""
    if len(gone) in (0, count):
        return bytes(8 * count) if gone else stamp * count
    revisions = [stamp] * count
    for at in gone:
        revisions[at] = bytes(8)
    return b"".join(revisions)


def _with_time(extras: msgspec.Raw, time: int) -> list[tuple[int, int, int, int | None]]:
    """Give the new pairs of a block their time of creation. Only those that expire are listed in its extras."""
    rows = msgspec.msgpack.decode(extras)
    return [(at, version, time if version == 1 else created, end) for at, version, created, end in rows]


def _fitting(values: Sequence[Any]) -> int:
    """Return how many of the first values may fit into a block, but at least 1."""
    size = 0
    for count, value in enumerate(values):
        size += length_of(value)
        if size > 2 * write_blocks.BLOCK_BYTES:
            return max(1, count)
    return len(values)


_REMOVED: Final = Entry(None, 0, GONE.meta)


def encode_block(keys: Sequence[str], entries: Sequence[Entry]) -> tuple[bytes, list[Entry], list[int], set[type]]:
    """Return a block, the states that it has, the indexes of its removed keys, and the types of the entries."""
    states, kinds = list(entries), set(map(type, entries))
    gone = [at for at, state in enumerate(states) if type(state) is Tombstone] if Tombstone in kinds else []
    for at in gone:
        states[at] = _REMOVED
    return encode((keys, gone, *encode_states(states))), states, gone, kinds


class _OpenPart:
    """The pairs, hashes and times of expiry of the blocks since the last part."""

    def __init__(self) -> None:
        self.firsts: list[str] = []
        self.offsets: list[int] = []
        self.slots: list[int] = []
        self.expiring: list[tuple[int, str]] = []
        self.keys: list[str] = []
        self.values: list[Any] = []
        self.counts: list[int] = []
        self.gone: list[int] = []
        self.newest = 0

    def add(self, offset: int, keys: Sequence[str], entries: list[Any], gone: list[int], *, may_expire: bool) -> None:
        self.firsts.append(keys[0])
        self.offsets.append(offset)
        self.slots += slots_of(keys, offset - self.offsets[0])
        self.gone += [len(self.keys) + at for at in gone]
        self.keys += keys
        self.counts.append(len(keys))
        self.values += [entry.value for entry in entries]
        self.newest = max(self.newest, *[entry.revision for entry in entries])
        if may_expire:
            self.expiring += expiring_of(keys, entries)


def slots_of(keys: Sequence[str], offset: int) -> list[int]:
    """Return the slots in the hash table for the keys of the block at this offset of its part."""
    return [hashed << 32 | offset for hashed in map(crc32, map(str.encode, keys))]


def expiring_of(keys: Sequence[str], entries: Sequence[Entry]) -> list[tuple[int, str]]:
    return [(entry.expires_at, key) for key, entry in zip(keys, entries, strict=True) if entry.expires_at is not None]


def hash_table(slots: list[int], count: int = 0) -> list[bytes]:
    """Sort the slots, and return ``count`` buckets of equal length, or a suitable number of them."""
    return _buckets(_sorted(slots), count)


def _sorted_slots(hashes: array[int], offsets: list[int], counts: bytes) -> array[int]:
    """Return the slots for the keys of some blocks."""
    distances = [offset - offsets[0] for offset in offsets]
    if len(hashes) >= _SORT_SLOTS and "numpy" in sys.modules:
        from kvql_server.engines.hashtable.lsm.hashes import sorted_slots

        return array("Q", sorted_slots(hashes, distances, counts))
    places = chain.from_iterable(map(repeat, distances, counts))
    return _sorted([hashed << 32 | place for hashed, place in zip(hashes, places, strict=True)])


def _sorted(slots: list[int]) -> array[int]:
    for at in range(0, len(slots), _SORT_SLOTS):  # one long sort would keep Python's lock from the event loop
        slots[at : at + _SORT_SLOTS] = sorted(slots[at : at + _SORT_SLOTS])
        pace()
    slots.sort()
    pace()
    return array("Q", slots)


def _buckets(slots: array[int], count: int = 0) -> list[bytes]:
    wanted = count or -(-len(slots) // BUCKET_SLOTS)
    # the lowest hash of bucket n is n * 2**32 / wanted, rounded up
    borders = [bisect_left(slots, -(-(n << 32) // wanted) << 32) for n in range(wanted + 1)]
    size = max(high - low for low, high in pairwise(borders))
    if not count and size * wanted > 4 * len(slots):  # keys with equal hashes must not make all buckets large
        return _buckets(slots, max(1, len(slots) // size))
    data = numbers_bytes(slots)
    return [data[8 * low : 8 * high] + EMPTY_SLOT * (size - high + low) for low, high in pairwise(borders)]
