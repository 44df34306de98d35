"""Parse large messages in pieces, so that other requests can run in between.

Protobuf parses a message in one call, which nothing can interrupt. If 4 MB contain millions of tiny fields, this takes
a quarter of a second. But a message can be cut between two fields, and ``MergeFromString`` adds one piece after the
other.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any, Final

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import DecodeError

from kvql import errors
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb

AT_ONCE_BYTES: Final = 65_536
"""The size, in bytes, up to which a message is parsed in one call. This takes 4 ms at most, and usually 0.1 ms."""
PIECE_BYTES: Final = 4_096
"""The size, in bytes, of the pieces of a larger message. It is a multiple of 8, the size of a DOUBLE."""
FIELDS_MAX: Final = 500_000
"""The maximum number of fields in one request. To free the memory of so many takes 4 ms. A request that writes 200,000
pairs has 400,000. Fields that are messages count twice."""
_DEPTH_MAX: Final = 100
"""The maximum depth of messages that contain messages. Protobuf has the same limit."""
_TINY_BYTES: Final = 16
_VARINT, _FIXED64, _BYTES, _FIXED32 = 0, 1, 2, 5
_TEXTS: Final = (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES)
_HIGH: Final = bytes(range(128, 256))


def batches(data: bytes) -> Iterator[pb.ClientBatch | None]:
    """Parse a message of a session. Split a large one into several, whose requests can be carried out one after the
    other. Let other requests run after each of them, and where None is returned.

    If a message with a single request is one of several, the request may be large.

    Raises error 22023 if the message is invalid, and error 54001 if a request has too many fields.
    """
    try:
        at = begin = 0
        while at < len(data) > AT_ONCE_BYTES:
            start = at
            tag, content, at = _field(data, at, len(data))
            if at - start >= PIECE_BYTES:
                yield pb.ClientBatch.FromString(data[begin:start])
                batch = pb.ClientBatch()
                for _ in _Merge(data).large(batch, tag, start, content, at, 0):
                    if batch.requests or batch.prepare:
                        yield None
                    else:  # a long list of numbers is also carried out in pieces
                        yield batch
                        batch.Clear()
                yield batch
                begin = at
            elif at - begin >= PIECE_BYTES:
                yield pb.ClientBatch.FromString(data[begin:at])
                begin = at
        yield pb.ClientBatch.FromString(data[begin:])
    except (DecodeError, IndexError):
        raise _malformed() from None


def merge(message: Any, data: bytes) -> Iterator[None]:
    """Add the fields in ``data`` to ``message``. Other requests can run at each ``yield``. Raises the same errors as
    :func:`batches`."""
    try:
        yield from _Merge(data).fields(message, 0, len(data), 0)
    except (DecodeError, IndexError):
        raise _malformed() from None


class _Merge:
    """Adds the fields of one request to a message."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._count = 0

    def fields(self, message: Any, at: int, end: int, depth: int) -> Iterator[None]:
        """Add the fields between two indexes of the data."""
        data, inner = self._data, _inner(message.DESCRIPTOR)
        _check_depth(depth)
        begin = at
        while at < end:
            start = at
            at, count = _skip_texts(data, at, min(end, begin + PIECE_BYTES), inner)
            if at > end:
                raise DecodeError("truncated message")
            if not count:
                tag, content, at = _field(data, start, end)
                if at - start >= PIECE_BYTES:
                    message.MergeFromString(data[begin:start])
                    yield from self.large(message, tag, start, content, at, depth)
                    begin = at
                    continue
                count = 2 + _count(inner[tag], data, content, at, depth + 1) if tag in inner else 1
            self._count += count
            if at - begin >= PIECE_BYTES:
                message.MergeFromString(data[begin:at])
                begin = at
                self._check_count()
                yield
        message.MergeFromString(data[begin:end])

    def large(self, message: Any, tag: int, start: int, content: int, end: int, depth: int) -> Iterator[None]:
        """Add one large field that begins at index ``start``, and its content at ``content``."""
        field = message.DESCRIPTOR.fields_by_number.get(tag >> 3)
        if field is None or tag & 7 != _BYTES or field.type in _TEXTS:
            message.MergeFromString(self._data[start:end])
        elif field.type != FieldDescriptor.TYPE_MESSAGE:
            yield from self._numbers(message, tag, content, end, field.type == FieldDescriptor.TYPE_DOUBLE)
        elif field.is_repeated:
            yield from self.fields(getattr(message, field.name).add(), content, end, depth + 1)
        else:
            one = getattr(message, field.name)
            one.SetInParent()
            yield from self.fields(one, content, end, depth + 1)

    def _numbers(self, message: Any, tag: int, at: int, end: int, doubles: bool) -> Iterator[None]:
        """Add a long list of numbers. It can be cut after eight bytes if they are doubles, else after a byte below
        128."""
        data, head = self._data, _encoded(tag)
        while at < end:
            stop = min(at + PIECE_BYTES, end)
            while not doubles and stop < end and data[stop - 1] > 127:
                stop += 1
            numbers = data[at:stop]
            message.MergeFromString(head + _encoded(len(numbers)) + numbers)
            self._count += len(numbers) // 8 if doubles else len(numbers.translate(None, _HIGH))
            self._check_count()
            at = stop
            yield

    def _check_count(self) -> None:
        if self._count > FIELDS_MAX:
            raise errors.error(
                errors.TOO_COMPLEX,
                f"request has too many keys, values and other fields (the limit is {FIELDS_MAX:,})",
                hint="split it into several requests",
            )


# ── the encoding of protobuf ──────────────────────────────────────────────────────────────────────────────────────


def _field(data: bytes, at: int, end: int) -> tuple[int, int, int]:
    """Return the tag of the field that begins at index ``at``, and the indexes at which its content begins and ends."""
    tag, at = _varint(data, at)
    kind, content = tag & 7, at
    if kind == _BYTES:
        size, content = _varint(data, at)
        at = content + size
    elif kind == _VARINT:
        _, at = _varint(data, at)
    elif kind == _FIXED64:
        at += 8
    elif kind == _FIXED32:
        at += 4
    else:
        raise DecodeError("groups are not supported")
    if at > end:
        raise DecodeError("truncated message")
    return tag, content, at


def _skip_texts(data: bytes, at: int, end: int, inner: Mapping[int, Descriptor]) -> tuple[int, int]:
    """Skip the elements of a list of short texts, up to index ``end``. Return the index after them, and their number.
    This is a fast path for :func:`_field`: most large messages consist of keys and values."""
    tag, count = data[at], 0
    if tag & 7 != _BYTES or tag > 127 or tag in inner:
        return at, 0
    while at < end and data[at] == tag:
        size = data[at + 1]
        if size > 127:
            high = data[at + 2]
            if high > 31:
                break
            size += (high << 7) - 127
        at += size + 2
        count += 1
    return at, count


def _count(descriptor: Descriptor, data: bytes, at: int, end: int, depth: int) -> int:
    """Return the number of fields in a message, including those of messages in it."""
    if end - at < _TINY_BYTES:
        return (end - at) // 2
    _check_depth(depth)
    inner, total = _inner(descriptor), 0
    while at < end:
        tag, content, at = _field(data, at, end)
        total += 2 + _count(inner[tag], data, content, at, depth + 1) if tag in inner else 1
    return total


@cache
def _inner(descriptor: Descriptor) -> dict[int, Descriptor]:
    """Return the types of those fields that are messages, by their tag."""
    return {f.number << 3 | _BYTES: f.message_type for f in descriptor.fields if f.message_type is not None}


def _check_depth(depth: int) -> None:
    if depth > _DEPTH_MAX:
        raise DecodeError("nested too deeply")


def _varint(data: bytes, at: int) -> tuple[int, int]:
    """Return the number that begins at index ``at``, and the index after it."""
    number = shift = 0
    while data[at] > 127:
        number |= (data[at] & 127) << shift
        at, shift = at + 1, shift + 7
        if shift > 63:
            raise DecodeError("a number is too long")
    return number | data[at] << shift, at + 1


def _encoded(number: int) -> bytes:
    out = bytearray()
    while number > 127:
        out.append(number & 127 | 128)
        number >>= 7
    return bytes((*out, number))


def _malformed() -> Error:
    return errors.error(errors.INVALID, "could not parse the request message")
