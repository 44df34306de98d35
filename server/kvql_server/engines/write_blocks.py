"""Encode writes as *blocks*, the form in which they wait in a temporary file for a bulk commit.

Such a block begins like a block of a layer: it has the keys, the indexes of the removed keys, the types and the values.
The commit copies these without decoding them. The other items let the transaction read its own writes.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate, compress
from operator import add
from typing import Any, Final, NamedTuple

import msgspec

from kvql.values import Type
from kvql_server.engines.threads import pace
from kvql_server.engines.write_columns import ABSENT, Columns, WriteColumns

BLOCK_BYTES = 6 << 10
BLOCK_PAIRS = 96
"""The usual size of a block, here and in a layer, and its maximum number of pairs. A look-up decodes a whole block."""
ROW_BYTES: Final = 20
"""The approximate size of a pair's metadata in a layer."""
_ABSENT_AS_NULL: Final = bytes.maketrans(bytes([ABSENT]), bytes([Type.NULL]))
_IS_ABSENT: Final = bytes([code == ABSENT for code in range(256)])
_SHORT_SHARE: Final = 8
"""If no row takes more than this fraction of a block, all rows count as equally long."""


class Blocks(NamedTuple):
    """The encoded blocks of some writes with ascending keys."""

    payloads: list[bytes]
    counts: list[int]
    """The number of writes in each block."""


class _Block(msgspec.Struct, array_like=True):
    """A list with a single item stands for that item in every row."""

    keys: list[str]
    gone: list[int]
    types: bytes
    values: list[Any]
    ends: list[int | None]
    facts: list[str]
    are_new: list[bool]
    were_absent: list[bool]


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(_Block).decode


def row_offsets(rows: Columns, overhead: int) -> Sequence[int]:
    """Estimate where each row would begin if they were stored in a row, and where the last one would end."""
    lengths = rows.lengths()
    if max(lengths) * _SHORT_SHARE > BLOCK_BYTES:
        sizes = map(add, lengths, map(len, rows.keys))
        return list(map(add, accumulate(sizes, initial=0), range(0, overhead * (len(rows) + 1), overhead)))
    average = overhead + len(rows.keys[len(rows) // 2]) + sum(lengths) // len(rows)
    return range(0, average * (len(rows) + 1), average)


def split(
    offsets: Sequence[int], encode: Callable[[int, int], tuple[bytes, int]], size: int, most: int
) -> Iterator[tuple[bytes, int, int]]:
    """Yield blocks of about ``size`` bytes and at most ``most`` rows, each with the start and the end of its rows.

    ``offsets`` comes from :func:`row_offsets`. ``encode`` returns the block for a range of rows, and its true size.
    """
    start = 0
    scale = 1.0  # corrects the estimates, which count characters
    while start < len(offsets) - 1:
        pace()
        fitting = bisect_right(offsets, offsets[start] + int(size / scale)) - 1
        end = max(start + 1, min(start + most, fitting))
        payload, true_size = encode(start, end)
        scale = max(1.0, true_size / (offsets[end] - offsets[start]))
        if end - start == 1 or 2 * true_size <= 3 * size:
            yield payload, start, end
            start = end


def stored_types(types: bytes) -> bytes:
    """Return the types of some rows as a layer or the history stores them."""
    codes = types.translate(_ABSENT_AS_NULL)
    return codes if codes.strip(b"\0") else b""


def encode(writes: WriteColumns) -> Blocks:
    keys = writes.keys
    values = writes.values
    types = bytes(writes.types)
    others: list[list[Any]] = [writes.ends, writes.facts, writes.are_new, writes.were_absent]
    others = [column[:1] if column.count(column[0]) == len(column) else column for column in others]
    are_uniform = max(map(len, others)) == 1

    def block(start: int, end: int) -> tuple[bytes, int]:
        codes = types[start:end]
        gone = list(compress(range(len(codes)), codes.translate(_IS_ABSENT))) if ABSENT in codes else []
        stored = keys[start:end], gone, stored_types(codes), values[start:end]
        rest = others if are_uniform else [one if len(one) == 1 else one[start:end] for one in others]
        payload = _encode((*stored, *rest))
        return payload, len(payload) + ROW_BYTES * (end - start)

    blocks = Blocks([], [])
    for payload, start, end in split(row_offsets(writes, ROW_BYTES), block, BLOCK_BYTES, BLOCK_PAIRS):
        blocks.payloads.append(payload)
        blocks.counts.append(end - start)
    return blocks


def decode(payload: bytes | memoryview) -> WriteColumns:
    block = _decode(payload)
    count = len(block.keys)
    types = list(block.types) or [0] * count
    for at in block.gone:
        types[at] = ABSENT
    others: list[Any] = [block.ends, block.facts, block.are_new, block.were_absent]
    return WriteColumns(block.keys, types, block.values, *[one * count if len(one) == 1 else one for one in others])
