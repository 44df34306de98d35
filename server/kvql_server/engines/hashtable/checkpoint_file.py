"""Write and read checkpoints, the files that contain all pairs. ``docs/internals/format/checkpoint.md`` describes every
byte.

A checkpoint consists of blocks. Each block has some pairs of one namespace in key order: first all keys, then all
values, and so on. This makes it possible to read a million pairs in less than a second.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from contextlib import closing
from typing import Any, Final
from zlib import crc32

import msgspec

from kvql.support.records import NamedTuple
from kvql_server.engines import base
from kvql_server.engines.disk.files import File, Reader, write_all
from kvql_server.engines.entries import Entry, Meta
from kvql_server.engines.hashtable.checkpoint_columns import UNREADABLE, decode_states, encode_states
from kvql_server.engines.hashtable.checkpoint_history import Past, decode_journals, namespace_of
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.sizes import pair_bytes, run_bytes

FORMAT: Final = 3
"""The format of checkpoints whose blocks are compressed. Others have format 2. Files of format 1 have no history."""
_PLAIN: Final = 2
_LEVEL: Final = 1
"""How much zlib tries. Level 6 makes JSON documents smaller by another fifth, but takes more than twice the time."""
_HEADER: Final = struct.Struct("<8sHHI8sQqI")
_BLOCK: Final = struct.Struct("<4sIII")
_FOOTER: Final = struct.Struct("<4sQQI")
_MAGIC: Final = b"KVQLckp\n"
PAIRS: Final = b"KVQb"
HISTORY: Final = b"KVQh"
JOURNALS: Final = b"KVQj"
"""The first four bytes of a block. They identify its content: pairs, changes of pairs, or the age of the history."""
_KINDS: Final = (PAIRS, HISTORY, JOURNALS)
_FOOTER_MAGIC: Final = b"KVQf"
BLOCK_PAIRS: Final = 2048
BLOCK_BYTES: Final = 4 << 20
"""A block of a checkpoint ends when its keys and values have more than this number of bytes."""

_encode: Final = msgspec.msgpack.Encoder().encode

Pairs = list[tuple[str, Entry]]


class Header(NamedTuple):
    epoch: int
    store: bytes
    revision: int
    time: int
    compressed: bool = False
    """Whether the blocks are compressed."""


class Columns(msgspec.Struct, array_like=True):
    namespace: str
    keys: list[str]
    types: bytes
    values: list[Any]
    revisions: bytes
    metas: list[Meta]
    which: bytes
    extras: list[tuple[int, int, int, int | None]]


decode_block: Final = msgspec.msgpack.Decoder(Columns).decode
"""Decodes the content of a block with pairs. Raises ``msgspec.DecodeError`` if the content is invalid."""


def checkpoint_name(revision: int) -> str:
    return f"checkpoint-{revision:016d}.kvc"


# ── writing ───────────────────────────────────────────────────────────────────────────────────────────────────────


class Writer:
    """Writes a new checkpoint, the file with all pairs. The file is on the disk when :meth:`finish` returns."""

    def __init__(self, file: File, header: Header) -> None:
        self._file = file
        self._compressed = header.compressed
        self._offset = 0
        self._blocks = 0
        self.pairs = 0
        version = FORMAT if header.compressed else _PLAIN
        data = _HEADER.pack(_MAGIC, version, 0, header.epoch, header.store, header.revision, header.time, 0)[:-4]
        self._crc = crc32(data)
        self._write(data + self._crc.to_bytes(4, "little"))

    def add(self, namespace: str, pairs: Pairs) -> None:
        """Write some pairs of a namespace. The pairs of all calls together must be in the order of their keys."""
        for block in _blocks(pairs):
            self.add_payload(PAIRS, _encode_block(namespace, block), len(block))

    def add_payload(self, kind: bytes, payload: bytes, count: int) -> None:
        """Write an encoded block. ``count`` is the number of pairs, changes or namespaces in it."""
        if self._compressed:
            payload = zlib.compress(payload, _LEVEL)
        head = _BLOCK.pack(kind, len(payload), count, 0)[:-4]
        self._crc = crc32(payload, crc32(head, self._crc))
        self._write(head + self._crc.to_bytes(4, "little") + payload)
        self._blocks += 1
        if kind == PAIRS:
            self.pairs += count

    def finish(self) -> int:
        """Write the last bytes of the checkpoint, and sync the file. Return the length of the file in bytes."""
        data = _FOOTER.pack(_FOOTER_MAGIC, self._blocks, self.pairs, 0)[:-4]
        self._write(data + crc32(data, self._crc).to_bytes(4, "little"))
        self._file.sync()
        return self._offset

    def _write(self, data: bytes) -> None:
        write_all(self._file, data, self._offset)
        self._offset += len(data)


def _blocks(pairs: Pairs) -> Iterator[Pairs]:
    if pairs and run_bytes([key for key, _ in pairs], [entry.value for _, entry in pairs]) <= BLOCK_BYTES:
        yield pairs
        return
    start, size = 0, 0
    for at, (key, entry) in enumerate(pairs):
        size += pair_bytes(key, entry.value)
        if size > BLOCK_BYTES:
            yield pairs[start : at + 1]
            start, size = at + 1, 0
    if start < len(pairs):
        yield pairs[start:]


def _encode_block(namespace: str, pairs: Pairs) -> bytes:
    return _encode((namespace, [key for key, _ in pairs], *encode_states([entry for _, entry in pairs])))


# ── reading ───────────────────────────────────────────────────────────────────────────────────────────────────────


class Damaged(base.Corrupted):
    """A checkpoint is damaged."""

    def __init__(self, path: str, offset: int, reason: str) -> None:
        super().__init__(f"{path} is damaged at offset {offset}: {reason}; restore the folder from a backup")
        self.offset = offset
        self.reason = reason


def read_header(file: File, path: str) -> tuple[Header, int]:
    """Return the header of a checkpoint, and its checksum."""
    data = file.read_at(_HEADER.size, 0)
    if len(data) < _HEADER.size:
        raise Damaged(path, 0, f"the file is truncated ({len(data)} bytes)")
    magic, version, _, epoch, store, revision, time, crc = _HEADER.unpack(data)
    if magic != _MAGIC:
        raise Damaged(path, 0, "the file is not a checkpoint")
    if version > FORMAT:
        raise base.NewerFormat.of(path, version, FORMAT)
    if crc != crc32(data[:-4]):
        raise Damaged(path, 0, "the header's checksum does not match")
    return Header(epoch, store, revision, time, version >= FORMAT), crc


class Block(NamedTuple):
    """A part of a checkpoint. ``members`` is the number of pairs, changes or namespaces in it.

    ``kind`` tells which of them it has: ``PAIRS``, ``HISTORY`` (changes) or ``JOURNALS`` (namespaces).
    """

    offset: int
    kind: bytes
    members: int
    payload: bytes
    """The content, which may be compressed in the file."""


def read_blocks(file: File, path: str, header: Header, crc: int) -> Iterator[Block]:
    """Return all blocks of a checkpoint. Raises :class:`Damaged` if a checksum does not match.

    ``crc`` is the checksum of the header. Each block's checksum also covers all bytes before the block, so it is
    computed from the previous checksum.
    """
    offset, blocks, pairs = _HEADER.size, 0, 0
    size = file.size()
    while True:
        head = file.read_at(_BLOCK.size, offset)
        if head[:4] == _FOOTER_MAGIC:
            break
        if len(head) < _BLOCK.size or head[:4] not in _KINDS:
            raise Damaged(path, offset, "expected a block or the footer")
        kind, length, count, expected = _BLOCK.unpack(head)
        if offset + _BLOCK.size + length > size:
            raise Damaged(path, offset, "a block extends past the end of the file")
        payload = file.read_at(length, offset + _BLOCK.size)
        crc = crc32(payload, crc32(head[:-4], crc))
        if crc != expected:
            raise Damaged(path, offset, "a block's checksum does not match")
        try:
            plain = _plain(payload, header)
        except zlib.error as e:
            raise Damaged(path, offset, f"a block cannot be read ({e})") from None
        yield Block(offset, kind, count, plain)
        offset += _BLOCK.size + length
        blocks += 1
        if kind == PAIRS:
            pairs += count
    foot = file.read_at(_FOOTER.size + 1, offset)
    if len(foot) != _FOOTER.size or _FOOTER.unpack(foot)[1:] != (blocks, pairs, crc32(foot[:-4], crc)):
        raise Damaged(path, offset, "the footer does not match the blocks")


def _plain(payload: bytes, header: Header) -> bytes:
    return zlib.decompress(payload) if header.compressed else payload


def read_pairs(file: File) -> int | None:
    """Return the number of pairs, as the end of a checkpoint records it. Return None if the end is missing."""
    foot = file.read_at(_FOOTER.size, max(file.size() - _FOOTER.size, 0))
    if len(foot) != _FOOTER.size or foot[:4] != _FOOTER_MAGIC:
        return None
    pairs: int = _FOOTER.unpack(foot)[2]
    return pairs


def read_history(file: File, header: Header) -> dict[str, dict[str, Any]]:
    """Return the size and age of each namespace's history in a checkpoint. Leave out namespaces without history.

    The figures are called ``changes``, ``bytes``, ``oldest_revision`` and ``oldest_time``. This function is fast,
    because it neither reads the pairs nor checks the checksums.
    """
    found: dict[str, dict[str, Any]] = {}
    offset = _HEADER.size
    try:
        while len(head := file.read_at(_BLOCK.size, offset)) == _BLOCK.size and head[:4] in _KINDS:
            kind, length, members, _ = _BLOCK.unpack(head)
            if kind == HISTORY:
                one = found.setdefault(namespace_of(_plain(file.read_at(length, offset + _BLOCK.size), header)), {})
                one["changes"] = one.get("changes", 0) + members
                one["bytes"] = one.get("bytes", 0) + length
            elif kind == JOURNALS:
                for row in decode_journals(_plain(file.read_at(length, offset + _BLOCK.size), header)):
                    if row.namespace in found:
                        found[row.namespace] |= {"oldest_revision": row.floor, "oldest_time": row.floor_time}
            offset += _BLOCK.size + length
    except UNREADABLE:
        return {}  # return no figures for a damaged file; ``kvql-server verify`` reports the damage
    return found if all("oldest_revision" in one for one in found.values()) else {}


def verify(files: Reader, path: str) -> int:
    """Read a whole checkpoint and return its length. Raises :class:`base.Corrupted` if a checksum does not match."""
    with closing(files.open(path)) as file:
        for _ in read_blocks(file, path, *read_header(file, path)):
            pass
        return file.size()


def load(files: Reader, path: str, store: Store) -> Header:
    """Read a checkpoint into the empty tables of ``store``."""
    with closing(files.open(path)) as file:
        header, crc = read_header(file, path)
        store.revision = header.revision
        # changes before this checkpoint are unknown; if the file has a history, ``Past.load`` corrects this
        store.unknown = (header.revision, header.time)
        past = Past()
        for block in read_blocks(file, path, header, crc):
            try:
                if block.kind == PAIRS:
                    _load_block(block.payload, store)
                elif block.kind == HISTORY:
                    past.add(block.payload)
                else:
                    past.load(block.payload, store, header.revision)
            except UNREADABLE as e:
                raise Damaged(path, block.offset, f"a block cannot be read ({e})") from None
        return header


def _load_block(payload: bytes, store: Store) -> None:
    columns = decode_block(payload)
    entries = decode_states(columns)
    table = store.table(columns.namespace)
    for at, _, _, expires_at in columns.extras:
        if expires_at is not None:
            table.expiring += 1
            store.wheel.add(columns.namespace, columns.keys[at], expires_at)
    table.entries.update(zip(columns.keys, entries, strict=True))
    values = [entry.value for entry in entries]
    table.note(values)
    store.grow(table, run_bytes(columns.keys, values))
    table.order.load(columns.keys)
