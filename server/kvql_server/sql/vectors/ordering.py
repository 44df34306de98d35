"""Sort vectors. Each becomes a few columns of integers, which are sorted as its values are by ORDER BY."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias, cast

import numpy as np

from kvql.values.times import EPOCH
from kvql_server.engines.column_cache.growing import Array
from kvql_server.request.running_request import PIECE_ROWS, Work
from kvql_server.sql.expressions.library.ordering import order_key
from kvql_server.sql.scans.sorted_rows import in_order
from kvql_server.sql.vectors.base import Constant, Vector
from kvql_server.sql.vectors.dictionary import STEP, Dictionary, Words
from kvql_server.sql.vectors.documents import plain
from kvql_server.sql.vectors.kinds import FLOAT, INTERVAL, LIMIT, NUMBER, TIME, Coded, Typed, nulls_of, pick
from kvql_server.sql.vectors.numbering import different, heavy

Digit: TypeAlias = Callable[[Any], Array]
"""Returns the integers of one column for a slice or an array of rows."""
ALL: Final = slice(None)
_SAMPLE = 32
_FEW: Final = 256
"""Python sorts so many different values faster than numpy."""
_TEXT: Final = order_key("")[0]
_CLASSES: Final = {NUMBER: order_key(0)[0], FLOAT: order_key(0)[0], TIME: order_key(EPOCH)[0]}
_CLASSES[INTERVAL] = order_key(EPOCH - EPOCH)[0]
_SIGN: Final = np.uint64(1 << 63)


class Key(NamedTuple):
    column: Sequence[Any]
    descending: bool = False
    nulls_first: bool | None = None


async def words_of(dictionary: Dictionary, work: Work) -> Words:
    words = dictionary.kept("words", Words)
    while words.size < len(dictionary):
        words.add(dictionary.texts(words.size, words.size + STEP))
        await work.turn()
    return words


async def _ranked(vector: Typed | Coded, work: Work) -> tuple[Array, list[Any]]:
    """Return the different values in their order, and for each row the index of its value among them."""
    index, values = await different(vector, work)
    rows: list[tuple[Any, int, Any]] = []
    for start in range(0, len(values), PIECE_ROWS):
        await work.turn()
        rows += [(order_key(v), at, v) for at, v in enumerate(values.take(slice(start, start + PIECE_ROWS)), start)]
    ranks, ordered, last = [0] * len(rows), list[Any](), None
    async for some in in_order(rows, False, work):
        for key, at, value in some:
            if key != last:
                ordered.append(value)
            ranks[at], last = len(ordered) - 1, key
    return np.array(ranks, np.int64).take(index), ordered


def _spread(size: int, filler: int, rows: Array, values: Any) -> Digit:
    out = np.full(size, filler)
    out[rows] = values
    return partial(pick, out)


async def _of_texts(vector: Coded, work: Work) -> list[Digit]:
    dictionary, codes = vector.dictionary, vector.codes
    is_sparse = len(vector) * 64 < len(dictionary) and not dictionary.has("words")
    if min(len(dictionary), len(vector)) <= _FEW or is_sparse:
        return [partial(pick, (await _ranked(vector, work))[0])]
    words = await words_of(dictionary, work)

    def word(column: Array, rows: Any) -> Array:
        signed: Array = (column.take(pick(codes, rows)) ^ _SIGN).view(np.int64)
        return signed

    digits: list[Digit] = [partial(word, column.array) for column in words.columns]
    nulls, others = vector.unusual()
    is_cut = words.is_cut.array.take(codes)
    if nulls is None and others is None and not is_cut.any():
        return digits
    rows = np.flatnonzero(is_cut | (False if nulls is None else nulls) | (False if others is None else others))
    ranks, values = await _ranked(vector.take(rows), work)
    classes = np.array([order_key(value)[0] if type(value) is not str else _TEXT for value in values]).take(ranks)
    return [_spread(len(vector), _TEXT, rows, classes), *digits, _spread(len(vector), 0, rows, ranks + 1)]


async def _of_typed(vector: Typed, work: Work) -> list[Digit]:
    data, before, after = vector.data, list[Digit](), list[Digit]()
    if vector.empty is not None:
        data = data * ~vector.empty
        classes = (~vector.empty).view(np.int8) * np.int8(_CLASSES[vector.domain])
        before.append(partial(pick, classes))
        if (is_odd := vector.odd_rows) is not None and len(rows := np.flatnonzero(is_odd)):
            # an odd number follows the nearest regular one below it
            ranks, values = await _ranked(vector.take(rows), work)
            floors = [vector.floor_of(value) or (0, False) for value in values]
            top = np.inf if vector.domain == FLOAT else vector.top + 1
            near = [max(-top, min(floor, top)) for floor, _ in floors]
            is_same = [is_equal and floor == one for (floor, is_equal), one in zip(floors, near, strict=True)]
            data[rows] = np.array(near, data.dtype).take(ranks)
            classes[rows] = np.array([order_key(value)[0] for value in values]).take(ranks)
            after.append(_spread(len(vector), 0, rows, (ranks + 1) * ~np.array(is_same).take(ranks)))
    if vector.domain == FLOAT:
        bits = (data + 0.0).view(np.int64)
        return [*before, partial(pick, bits ^ (bits >> 63 & 2**63 - 1)), *after]
    if not vector.is_wide:
        return [*before, partial(pick, data), *after]

    def limb(shift: int, is_first: bool, rows: Any) -> Array:
        own = pick(data, rows) >> shift
        return cast("Array", (own if is_first else own & LIMIT - 1).astype(np.int64))

    bits_wide = (vector.top + 1).bit_length()
    shifts = [max(0, shift) for shift in range(bits_wide - 61, -61, -61)]
    return [*before, *[partial(limb, shift, not at) for at, shift in enumerate(shifts)], *after]


async def digits_of(key: Key, work: Work) -> list[Digit]:
    """Return the columns of integers that are sorted upwards as the rows are by a key, the most important first."""
    vector = await plain(key.column, work)
    if isinstance(vector, Constant) or not len(vector):
        return []
    digits = await (_of_texts(vector, work) if isinstance(vector, Coded) else _of_typed(vector, work))
    if key.nulls_first is key.descending and (nulls := nulls_of(vector)) is not None:
        digits.insert(0, partial(pick, nulls.view(np.int8)))
    return [partial(_reversed, digit) for digit in digits] if key.descending else digits


def _reversed(digit: Digit, rows: Any) -> Array:
    return ~digit(rows)


def arranged(digits: Sequence[Digit], size: int) -> Array:
    """Return the numbers of the rows in their order. Equal rows keep theirs.

    Numpy sorts plain integers five times as fast as it finds their order. So the bits in which the rows differ are
    packed into integers, in front of the place of the row. If they are too many, the last ones are sorted first."""
    place_bits = max(1, (size - 1).bit_length())
    room, places = 64 - place_bits, np.arange(size, dtype=np.uint64)
    passes: list[Array] = []
    used = room
    for digit in reversed(digits):
        column = digit(ALL).astype(np.int64, copy=False)
        column = (column - column.min()).view(np.uint64)
        differing = int(np.bitwise_or.reduce(column))
        start = (differing & -differing).bit_length() - 1
        while 0 <= start < differing.bit_length():
            if used == room:
                passes.append(np.zeros(size, np.uint64))
                used = 0
            count = min(room - used, differing.bit_length() - start)
            passes[-1] |= (column >> np.uint64(start) & np.uint64((1 << count) - 1)) << np.uint64(used + place_bits)
            start, used = start + count, used + count
    order: Array | None = None
    for packed in passes:
        own = (packed if order is None else packed.take(order)) | places
        own.sort()
        moved = (own & np.uint64((1 << place_bits) - 1)).view(np.int64)
        order = moved if order is None else order.take(moved)
    return np.arange(size) if order is None else order


async def order_of(keys: Sequence[Key], size: int, work: Work, *, reverses_ties: bool = False) -> Array:
    """Return the numbers of the rows in their order."""
    digits = [digit for key in keys for digit in await digits_of(key, work)]
    if reverses_ties:
        digits.append(partial(pick, np.arange(size, 0, -1)))
    return await heavy(work, 8 * size, arranged, digits, size) if size else np.arange(0)


def _part(key: Key, rows: Array | None) -> Key:
    if rows is None:
        return key
    column = key.column
    return key._replace(column=column.take(rows) if isinstance(column, Vector) else [column[at] for at in rows])


async def first_rows(keys: Sequence[Key], size: int, count: int, work: Work, *, reverses_ties: bool) -> Array:
    """Return the rows that come first, in ascending order of their numbers: at least ``count``, and not many more. A
    key is read only for the rows that the keys before it cannot tell apart."""
    sure: list[Array] = []
    rows: Array | None = None
    for key in keys:
        own: Any = ALL
        for digit in await digits_of(_part(key, rows), work):
            if size <= 2 * count + 16:
                break
            await work.turn()
            column = digit(own)
            if size > 4 * _SAMPLE * count:  # a sample shows which rows are too far from the first ones
                near = np.flatnonzero(column <= np.partition(column[::_SAMPLE], count - 1)[count - 1])
                if len(near) < size:
                    rows, own = near if rows is None else rows.take(near), near if own is ALL else own.take(near)
                    column, size = column.take(near), len(near)
            low = column.min()
            is_low = column == low
            if np.count_nonzero(is_low) < count:
                last = np.partition(column, count - 1)[count - 1]
                better, is_low = np.flatnonzero(column < last), column == last
                sure.append(better if rows is None else rows.take(better))
                count -= len(better)
            if not is_low.all():
                tied = np.flatnonzero(is_low)
                rows, size = tied if rows is None else rows.take(tied), len(tied)
                own = tied if own is ALL else own.take(tied)
        if size <= 2 * count + 16:
            count = size
            break
    rows = np.arange(size) if rows is None else rows
    return np.sort(np.concatenate([*sure, rows[-count:] if reverses_ties else rows[:count]]))


def best_rows(digits: Sequence[Digit], groups: Array, count: int) -> Array:
    """Return for each of ``count`` groups the first of its smallest rows, or -1."""
    rows: Any = ALL
    for digit in digits:
        column = digit(rows).astype(np.int64, copy=False)
        if count == 1:
            kept = np.flatnonzero(column == column.min())
        else:
            best = np.full(count, 2**63 - 1)
            np.minimum.at(best, groups, column)
            kept = np.flatnonzero(column == best.take(groups))
        rows, groups = kept if rows is ALL else rows.take(kept), groups.take(kept)
    out = np.full(count, -1)
    out[groups[::-1]] = (np.arange(len(groups)) if rows is ALL else rows)[::-1]
    return out
