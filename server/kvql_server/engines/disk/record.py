"""Encode and decode the files of the log, and the records in them. ``docs/internals/format/log.md`` describes every
byte."""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final
from zlib import crc32

import msgspec

from kvql.support.records import NamedTuple
from kvql.values import Json, Type
from kvql_server.engines import base
from kvql_server.engines.base import Clear, Delete, Put, Write
from kvql_server.engines.disk.crc import combine
from kvql_server.engines.disk.files import SEE, File

FORMAT: Final = 3
"""The newest format of a record that this release reads."""
PLAIN_FORMAT: Final = 1
"""The format of the log files, and of all records in them except bulk loads (``PUTS``, 2) and groups (``GROUP``, 3)."""

SEGMENT_MAGIC: Final = b"KVQLlog\n"
_SEGMENT: Final = struct.Struct("<8sHHI8sI")
_CRC: Final = struct.Struct("<I")
SEGMENT_HEADER_BYTES: Final = _SEGMENT.size + _CRC.size

RECORD_MAGIC: Final = b"KVQr"
_RECORD: Final = struct.Struct("<4sBBHIIQQqI")
_LENGTH: Final = struct.Struct("<I")
_LENGTH_OFFSET: Final = _RECORD.size - _LENGTH.size
_PREFIX: Final = struct.Struct("<4sBBHI")
_REST: Final = struct.Struct("<IQQqI")
RECORD_HEADER_BYTES: Final = _RECORD.size + _CRC.size
RECORD_EXTRA_BYTES: Final = RECORD_HEADER_BYTES + _CRC.size
WINDOW_BYTES: Final = 4 << 20

COMMIT: Final = 0
EXPIRY: Final = 1
RESERVE: Final = 2
CLOSED: Final = 3
PUTS: Final = 4
GROUP: Final = 5
COMMITS: Final = (COMMIT, EXPIRY, PUTS, GROUP)
KINDS: Final = (COMMIT, EXPIRY, RESERVE, CLOSED, PUTS, GROUP)
_FORMATS: Final = {PUTS: 2, GROUP: 3}
_MEMBER_MAGIC: Final = b"KVQg"
"""The first bytes of a record in a group, so that recovery does not take it for a record of its own."""
RUN_MAX: Final = 0xFFFF
"""The maximum number of commits of a bulk load that one record of the log contains."""
REVISION_MAX: Final = 2**62 - 1
"""The highest revision that the files can contain. It is so high that no store reaches it."""

_JSON: Final = int(Type.JSON)
_DECIMAL: Final = int(Type.DECIMAL)

pack_rest: Final = _REST.pack
pack_crc: Final = _CRC.pack


def previous_crc(data: bytes) -> bytes:
    """Return the bytes with which the log must end before the record at the start of ``data``."""
    return data[_PREFIX.size : _PREFIX.size + _CRC.size]


# ── payloads ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _encode_other(value: Any) -> msgspec.msgpack.Ext:
    if type(value) is Json:
        return msgspec.msgpack.Ext(_JSON, value.text.encode())
    raise TypeError(f"not a KVQL value: {type(value).__name__}")


def _decode_other(code: int, data: memoryview) -> Any:
    if code == _JSON:
        return Json(str(data, "utf-8"))
    if code == _DECIMAL:
        return Decimal(str(data, "ascii"))
    raise ValueError(f"unknown type code {code}")


ESCAPED: Final = b"\xc1"
"""The first byte of data that :func:`escape` has changed. MessagePack, its encoding, never uses this byte."""
_ZEROS: Final = bytes(256)
_MAGIC_BEGUN: Final = RECORD_MAGIC[:3]


def escape(data: bytes) -> bytes:
    """Insert a byte 0xFF after every 256 zeros and after each ``KVQ``, so that recovery does not misread the data.

    After a crash, recovery takes many zeros for data that was lost, and ``KVQr`` for the beginning of a record.
    """
    return data.replace(_ZEROS, _ZEROS + b"\xff").replace(_MAGIC_BEGUN, _MAGIC_BEGUN + b"\xff")


def _plain(payload: bytes | memoryview) -> bytes | memoryview:
    """Return the original data of a record, without the bytes that :func:`escape` may have inserted."""
    if payload[:1] != ESCAPED:
        return payload
    data = bytes(payload[1:]).replace(_MAGIC_BEGUN + b"\xff", _MAGIC_BEGUN)
    return data.replace(_ZEROS + b"\xff", _ZEROS)


def _escape_some(payloads: list[bytes]) -> list[bytes]:
    """Escape the data of those records that recovery could misread after a crash. Most need no change."""
    together = b"".join(payloads)
    if together.find(RECORD_MAGIC) < 0 and together.find(_ZEROS) < 0:  # ``in`` is slower for short payloads
        return payloads
    return [ESCAPED + escape(data) if RECORD_MAGIC in data or _ZEROS in data else data for data in payloads]


_UNREADABLE: Final = (msgspec.DecodeError, TypeError, ValueError, ArithmeticError, RecursionError)
"""The exceptions that Python can raise when the invalid data of a record is decoded."""
_encode: Final = msgspec.msgpack.Encoder(enc_hook=_encode_other).encode
_decode: Final = msgspec.msgpack.Decoder(ext_hook=_decode_other).decode


class _Run(NamedTuple):
    user: str
    comment: str
    namespace: str
    keys: list[str]
    values: list[Any]
    statements: str = ""
    origin: str = ""


_decode_run: Final = msgspec.msgpack.Decoder(_Run, ext_hook=_decode_other).decode


def _decoded(decode: Callable[[Any], Any], data: bytes | memoryview) -> Any:
    try:
        return decode(data)
    except _UNREADABLE as e:
        raise ValueError(f"the payload cannot be read: {e}") from None


def _decimal_ext(value: Decimal) -> msgspec.msgpack.Ext:
    return msgspec.msgpack.Ext(_DECIMAL, str(value).encode())


def _logged(writes: Iterable[Write]) -> list[object]:
    """Return writes as the log has them. Empty facts are left out, as in older formats. A decimal is stored as text, so
    without its mark it would be a TEXT when the log is read."""
    out: list[object] = []
    for write in writes:
        if type(write) is not Put:
            out.append(write)
            continue
        value = write.value
        if type(value) is Decimal:
            value = _decimal_ext(value)
        elif type(value) is Json:  # the encoder's hook would do this too, but only after trying all its own types
            value = msgspec.msgpack.Ext(_JSON, value.text.encode())
        if write.facts:
            out.append((write.namespace, write.key, value, write.expires_at, write.facts))
        else:
            out.append((write.namespace, write.key, value, write.expires_at))
    return out


def _described(commit: base.Transaction | base.PutRun) -> list[str]:
    """Return the optional fields of a commit. Empty ones at the end are left out, as in older formats."""
    if commit.origin:
        return [commit.statements, commit.origin]
    return [commit.statements] if commit.statements else []


def encode_transactions(transactions: Iterable[base.Transaction]) -> list[bytes]:
    """Encode the user, comment and writes of each transaction for the log."""
    out: list[bytes] = []
    for t in transactions:
        writes = _logged(t.writes)
        if t.origin:
            out.append(_encode((t.user, t.comment, t.idempotency_key, t.statements, t.origin, writes)))
        elif t.statements:
            out.append(_encode((t.user, t.comment, t.idempotency_key, t.statements, writes)))
        else:
            out.append(_encode((t.user, t.comment, t.idempotency_key, writes)))
    return _escape_some(out)


def encode_head(transaction: base.Transaction, writes: int) -> bytes:
    """Encode the user and comment of a large commit, and the number of its writes. In the log, the writes follow."""
    fields = [transaction.user, transaction.comment, transaction.idempotency_key, *_described(transaction)]
    array = bytes([0x90 + len(fields) + 1])  # MessagePack's header of a short array
    return ESCAPED + escape(b"".join((array, *map(_encode, fields), b"\xdd", writes.to_bytes(4, "big"))))


def encode_writes(writes: Sequence[Write]) -> bytes:
    """Encode some writes of a large commit, at most 65,535. The log contains the results in the order of the calls.

    Each result is escaped alone. This is safe, because no write begins with a zero or a letter: so nothing that must be
    escaped begins in one result and ends in the next.
    """
    data = _encode(_logged(writes))
    # remove the first 1 or 3 bytes, which contain the length of the list: the log stores only the writes themselves
    return escape(data[1 if len(writes) < 16 else 3 :])


def encode_puts(run: base.PutRun) -> list[tuple[bytes, int]]:
    """Encode the pairs of a bulk load. Return the data for each record of the log, with its number of commits.

    A record has a list of all keys, then a list of all values. This takes a third of the time and a fifth of the bytes
    that one record for each pair would need.
    """
    values: Sequence[Any] = run.values
    if Decimal in set(map(type, values)):
        values = [_decimal_ext(v) if type(v) is Decimal else v for v in values]
    pages = [(run.keys[at : at + RUN_MAX], values[at : at + RUN_MAX]) for at in range(0, len(run.keys), RUN_MAX)]
    optional = _described(run)
    payloads = _escape_some([_encode((run.user, run.comment, run.namespace, *page, *optional)) for page in pages])
    return [(payload, len(keys)) for payload, (keys, _) in zip(payloads, pages, strict=True)]


def decode_puts(read: Record) -> base.PutRun:
    """Decode the pairs of a bulk load in a record of the log. Raises ``ValueError`` if they cannot be read.

    A key that occurs twice is not noticed here; :func:`check_distinct` finds it.
    """
    user, comment, namespace, keys, values, statements, origin = _decoded(_decode_run, _plain(read.payload))
    if not 0 < len(keys) == len(values):
        raise ValueError("a batch of writes is empty or has different numbers of keys and values")
    if len(keys) != read.size:
        raise ValueError(f"expected {read.size} writes in a batch, found {len(keys)}")
    return base.PutRun(namespace, keys, values, user, comment, statements, origin)


def check_distinct(run: base.PutRun) -> None:
    """Raise ``ValueError`` if a key occurs twice in a bulk load."""
    if len(set(run.keys)) != len(run.keys):
        raise ValueError("a batch of writes contains a duplicate key")


def decode_payload(data: bytes | memoryview) -> base.Transaction:
    """Decode the commit in a record of the log. Raises ``ValueError`` if it cannot be read."""
    try:
        user, comment, key, *optional, writes = _decode(_plain(data))
        statements, origin = optional + [""] * (2 - len(optional))
        if type(statements) is not str or type(origin) is not str:
            raise ValueError("a commit's statement text or origin is not a string")
        return base.Transaction((), [_write(fields) for fields in writes], user, comment, key, 0, statements, origin)
    except _UNREADABLE as e:
        raise ValueError(f"the payload cannot be read: {e}") from None


def _write(fields: Any) -> Write:
    if type(fields) is not list:
        raise ValueError("a write entry is not encoded as a list")
    if len(fields) == 4:
        namespace, key, value, expires_at = fields
        if type(namespace) is type(key) is str and (expires_at is None or type(expires_at) is int):
            return Put(namespace, key, value, expires_at)
    elif len(fields) == 5:
        namespace, key, value, expires_at, facts = fields
        if type(namespace) is type(key) is type(facts) is str and (expires_at is None or type(expires_at) is int):
            return Put(namespace, key, value, expires_at, shared(facts))
    elif len(fields) == 2:
        namespace, key = fields
        if type(namespace) is type(key) is str:
            return Delete(namespace, key)
    elif len(fields) == 1 and type(fields[0]) is str:
        return Clear(fields[0])
    raise ValueError("a write entry has a field of the wrong type")


@lru_cache(maxsize=256)
def shared(text: str) -> str:
    """Return one object for equal texts, so that repeated statements, origins and facts are in memory once."""
    return text


def encode_reserve(until: int) -> bytes:
    return _encode(until)


def decode_reserve(data: bytes | memoryview) -> int:
    until = _decoded(_decode, data)
    if type(until) is not int or not 0 <= until <= REVISION_MAX:
        raise ValueError("the reserved revision is invalid")
    return until


# ── records ───────────────────────────────────────────────────────────────────────────────────────────────────────


class Record(NamedTuple):
    """A valid record of the log, which ends at offset ``end``.

    ``previous`` is the checksum of the record before it. It shows whether records are missing in between.
    """

    kind: int
    size: int
    """The number of commits in a record of a bulk load or a group; 0 for all other kinds of records."""
    epoch: int
    previous: int
    revision: int
    durable: int
    time: int
    payload: bytes
    crc: int
    end: int

    @property
    def last(self) -> int:
        """The revision of the last commit in this record."""
        return self.revision + self.size - 1 if self.size else self.revision


@lru_cache(maxsize=16)
def prefix(kind: int, epoch: int, size: int = 0) -> bytes:
    """Return the first bytes of a record's header, which many records share. ``pack_rest`` returns the rest of the
    header."""
    return _PREFIX.pack(RECORD_MAGIC, _FORMATS.get(kind, PLAIN_FORMAT), kind, size, epoch)


def frame(
    kind: int, epoch: int, previous: int, revision: int, durable: int, time: int, payload: bytes, size: int = 0
) -> tuple[bytes, int]:
    """Return the bytes of a whole record for the log, and its checksum."""
    head = prefix(kind, epoch, size)
    rest = pack_rest(previous, revision, durable, time, len(payload))
    header_crc = crc32(rest, crc32(head))
    crc = crc32(payload, header_crc)
    return b"".join((head, rest, pack_crc(header_crc), payload, pack_crc(crc))), crc


def frame_commits(
    epoch: int, previous: int, first: int, durable: int, time: int, payloads: Iterable[bytes]
) -> tuple[bytes, int]:
    """Return the records of consecutive commits from the revision ``first`` on, and the checksum of the last one."""
    head = prefix(COMMIT, epoch)
    head_crc = crc32(head)
    crc = previous
    parts: list[bytes] = []
    for revision, payload in enumerate(payloads, first):
        rest = pack_rest(crc, revision, durable, time, len(payload))
        header_crc = crc32(rest, head_crc)
        crc = crc32(payload, header_crc)
        parts += (head, rest, pack_crc(header_crc), payload, pack_crc(crc))
    return b"".join(parts), crc


def frame_large(
    epoch: int, previous: int, revision: int, durable: int, time: int, payload: Sequence[bytes], payload_crc: int
) -> tuple[list[bytes], int]:
    """Return the bytes of a large commit's record in several pieces, and its checksum.

    ``payload`` has the checksum ``payload_crc``, so its bytes need not be read again.
    """
    size = sum(map(len, payload))
    head = prefix(COMMIT, epoch)
    rest = pack_rest(previous, revision, durable, time, size)
    header_crc = crc32(rest, crc32(head))
    crc = combine(header_crc, payload_crc, size)
    return [b"".join((head, rest, pack_crc(header_crc))), *payload, pack_crc(crc)], crc


def encode_group(records: Iterable[bytes]) -> bytes:
    """Return the payload of a record that contains whole other records."""
    data, at = bytearray().join(records), 0
    end, length, last = len(data), _LENGTH.unpack_from, _MEMBER_MAGIC[-1]
    while at < end:
        data[at + 3] = last  # the two magics differ only in their last byte, and to replace all four takes much longer
        at += RECORD_EXTRA_BYTES + length(data, at + _LENGTH_OFFSET)[0]
    return bytes(data)


def members(group: Record) -> Iterator[Record]:
    """Yield the records in a group. Raises ``ValueError`` if they cannot be read."""
    data, at, next_revision = bytearray(group.payload), 0, group.revision
    while at < len(data):
        if not data.startswith(_MEMBER_MAGIC, at):
            raise ValueError("a commit group contains data that is not a record")
        data[at : at + len(_MEMBER_MAGIC)] = RECORD_MAGIC
        read = read_record(data, at)
        if read is None or read.kind not in (COMMIT, EXPIRY, PUTS) or read.revision != next_revision:
            raise ValueError("a record in a commit group is damaged")
        yield read
        at, next_revision = read.end, read.last + 1
    if next_revision != group.last + 1:
        raise ValueError(f"expected {group.size} commits in a group, found {next_revision - group.revision}")


def read_record(data: bytes | bytearray, offset: int) -> Record | None:
    """Return the record that begins at ``offset``, or None if it is incomplete or a checksum is wrong.

    The caller must check that the record follows the one before it. Raises :class:`base.NewerFormat` if a newer release
    has written the record.
    """
    start = offset + RECORD_HEADER_BYTES
    if len(data) < start:
        return None
    magic, version, kind, size, epoch, previous, revision, durable, time, length = _RECORD.unpack_from(data, offset)
    if magic != RECORD_MAGIC:
        return None
    (header_crc,) = _CRC.unpack_from(data, start - 4)
    if crc32(data[offset : start - 4]) != header_crc:
        return None
    if version > FORMAT:
        raise base.NewerFormat.of(f"a record at offset {offset}", version, FORMAT)
    end = start + length + 4
    if len(data) < end:
        return None
    payload = bytes(data[start : end - 4])
    (crc,) = _CRC.unpack_from(data, end - 4)
    if crc32(payload, header_crc) != crc:
        return None
    return Record(kind, size, epoch, previous, revision, durable, time, payload, crc, end)


def why_not(data: bytes, offset: int) -> str:
    """Return the reason why there is no valid record at ``offset``. ``data`` ends where the file ends."""
    head = data[offset : offset + RECORD_HEADER_BYTES]
    if head[:4] != RECORD_MAGIC[: len(head)]:
        return f"expected a record, found {bytes(head[:4])!r}"
    if len(head) < RECORD_HEADER_BYTES:
        return f"a record header is truncated ({len(head)} of {RECORD_HEADER_BYTES} bytes)"
    whole, rest = _whole_length(head, 0), len(data) - offset
    if whole is None:
        return "the checksum of a record's header does not match"
    if whole > rest:
        return f"a record is truncated ({rest} of {whole} bytes)"
    return "the checksum of a record does not match"


def _whole_length(data: bytes, offset: int) -> int | None:
    """Return the length in bytes of the record at ``offset``, or None if its header is damaged."""
    head = data[offset : offset + RECORD_HEADER_BYTES]
    if len(head) < RECORD_HEADER_BYTES or head[:4] != RECORD_MAGIC:
        return None
    if crc32(head[:-4]) != _CRC.unpack_from(head, RECORD_HEADER_BYTES - 4)[0]:
        return None
    length: int = _RECORD.unpack_from(head)[-1]
    return RECORD_EXTRA_BYTES + length


def read_records(file: File, offset: int) -> Iterator[tuple[int, Record]]:
    """Return the valid records of a log file from ``offset`` on, each with the offset at which it ends.

    This stops at the first invalid record. The file is read in portions, because a log may be larger than the memory.
    """
    # ``data`` is the part of the log file that is in memory, and ``start`` is its offset in the file
    data, start = b"", offset
    while True:
        read = read_record(data, offset - start)
        if read is None:
            wanted = _whole_length(data, offset - start) or 0
            fresh = file.read_at(max(WINDOW_BYTES, wanted), offset)
            if start == offset and len(fresh) <= len(data):
                return
            data, start = fresh, offset
            continue
        offset = start + read.end
        yield offset, read


# ── segments ──────────────────────────────────────────────────────────────────────────────────────────────────────


class SegmentHeader(NamedTuple):
    epoch: int
    store: bytes
    number: int


def encode_segment_header(header: SegmentHeader) -> bytes:
    data = _SEGMENT.pack(SEGMENT_MAGIC, PLAIN_FORMAT, 0, header.epoch, header.store, header.number)
    return data + pack_crc(crc32(data))


def decode_segment_header(data: bytes, path: str) -> SegmentHeader:
    """Decode the header of the log file ``path``. Raises :class:`base.Corrupted` if it is invalid, or too new."""
    if len(data) < SEGMENT_HEADER_BYTES:
        raise base.Corrupted(f"{path} is too short for a log segment ({len(data)} bytes); {SEE}")
    magic, version, _, epoch, store, number = _SEGMENT.unpack_from(data)
    if magic != SEGMENT_MAGIC:
        raise base.Corrupted(f"{path} is not a log segment: it starts with {data[:8]!r}; {SEE}")
    if version > PLAIN_FORMAT:
        raise base.NewerFormat.of(path, version, PLAIN_FORMAT)
    if _CRC.unpack_from(data, _SEGMENT.size)[0] != crc32(data[: _SEGMENT.size]):
        raise base.Corrupted(f"{path} is damaged at offset 0: the header's checksum does not match; {SEE}")
    return SegmentHeader(epoch, store, number)


def segment_name(number: int) -> str:
    return f"log-{number:08d}.kvl"
