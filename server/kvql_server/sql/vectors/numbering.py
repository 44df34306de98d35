"""Give equal rows the same number, for GROUP BY, DISTINCT and joins."""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Hashable, Sequence
from typing import Any, Final, TypeVar

import numpy as np

from kvql_server.engines.column_cache.growing import Array, Growing
from kvql_server.request.memory import weight
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.library.ordering import group_key
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.dictionary import NULL, STEP, TRUTH, Dictionary, Translation
from kvql_server.sql.vectors.documents import plain
from kvql_server.sql.vectors.kinds import FLOAT, LIMIT, Coded, Mask, Plain, Typed, nulls_of, pick, rescaled, spread

T = TypeVar("T")
_DIRECT_MAX: Final = 1 << 22
_DIRECT_FREE: Final = 1 << 14
_MIXER: Final = np.uint64(random.getrandbits(64) | 1)  # random, so that nobody can choose values that collide
_NO_ROWS: Final = np.empty(0, np.intp)
_HEAD_ROWS: Final = 512
_ASIDE_ROWS: Final = 50_000
_LOW_BITS: Final = LIMIT.bit_length() - 1
_SPLIT_MAX: Final = LIMIT**2 // 8


async def heavy(work: Work, rows: int, function: Callable[..., T], *arguments: Any) -> T:
    """Call a function that runs numpy on so many rows. If they are many, a thread does it, and other requests can run
    meanwhile. It must not change what statements share, such as dictionaries."""
    await work.turn()
    return await work.aside(function, *arguments) if rows > _ASIDE_ROWS else function(*arguments)


class Numbering:
    """Numbers rows of integers, the *tokens*, from 0 in the order in which they first come. A column of tokens is an
    array, or one integer for all rows.

    If the tokens are close together, they are the address of a row in a table. Otherwise this is a hash table with
    linear probing, in which all rows of a batch take each step together. ``probes`` is the expected number of rows that
    are only looked up; they make a larger table worth its time."""

    def __init__(self, width: int, probes: int = 0) -> None:
        self.count, self._seen = 0, probes // 8
        self._tokens = [Growing(np.int64) for _ in range(width)]
        self._lows, self._spans = [0] * width, [0] * width
        self._numbers: Array = _NO_ROWS
        self._keys: list[Array] | None = None
        """For a hash table: the tokens at each address."""
        self._is_taken: Array = _NO_ROWS
        self._is_packed = True
        """Whether the tokens of a row fit into one integer."""

    def number(self, columns: Sequence[Any], size: int, *, adds: bool = True) -> tuple[Array, Array]:
        """Return the number of each row, and the rows that got new numbers. Without ``adds``, these get -1."""
        if not size or not (adds or self.count):
            return np.full(size, -1), _NO_ROWS
        self._seen += size * adds
        is_outside = self._make_room(columns, size, adds=adds)
        addresses = self._addresses(columns, size, adds=adds)
        if is_outside is not None:
            return self._numbers.take(addresses * ~is_outside) | -is_outside.view(np.int8), _NO_ROWS
        firsts = _NO_ROWS
        if not self.count:  # the first rows often have all values of a small table
            head = addresses[: _HEAD_ROWS + 8 * len(self._numbers)]
            firsts = self._add(columns, addresses, np.arange(len(head)), head)
        numbers = self._numbers.take(addresses)
        if not adds or numbers.min() >= 0:
            return numbers, firsts
        own = addresses.take(new := np.flatnonzero(numbers < 0))
        firsts = np.concatenate((firsts, self._add(columns, addresses, new, own)))
        numbers[new] = self._numbers.take(own)
        return numbers, firsts

    def _add(self, columns: Sequence[Any], addresses: Array, new: Array, own: Array) -> Array:
        """Number the rows ``new``, which have the addresses ``own``. Return the first row with each."""
        self._numbers[own[::-1]] = new[::-1]  # of several values for one address, numpy keeps the last
        firsts: Array = new.take(np.flatnonzero(self._numbers.take(own) == new))
        self._numbers[addresses.take(firsts)] = np.arange(self.count, self.count + len(firsts))
        self.count += len(firsts)
        for kept, column in zip(self._tokens, columns, strict=True):
            kept.add(pick(column, firsts), len(firsts))
        return firsts

    @property
    def nbytes(self) -> int:
        arrays: list[Any] = [*self._tokens, *(self._keys or ()), self._numbers, self._is_taken]
        return sum([one.nbytes for one in arrays])

    def _make_room(self, columns: Sequence[Any], size: int, *, adds: bool) -> Mask:
        """Make the table large enough for new rows. Without ``adds``, return the rows that have no address."""
        is_full = self._keys is not None and adds and 2 * (self.count + size) > len(self._numbers)
        if not self._is_packed:
            if is_full:
                self._rebuild(size, is_hashed=True)
            return None
        is_outside, grows = None, False
        for at, column in enumerate(columns):
            low, high = (column, column) if type(column) is int else (int(column.min()), int(column.max()))
            start, span = self._lows[at], self._spans[at]
            if start <= low and high < start + span:
                continue
            if not adds:
                wide = np.broadcast_to(column, size).astype(np.int64, copy=False)
                is_outside = (wide < start) | (wide >= start + span) | (False if is_outside is None else is_outside)
            elif span:
                low, high = min(low, start), max(high + 1, start + span)
                more = 0 if span <= 4 else (high - low) // 2 if self._keys is None else 8 * (high - low)
                self._lows[at], self._spans[at] = low - more * (low < start), high - low + more
            else:
                self._lows[at], self._spans[at] = low, high + 1 - low
            grows = adds
        if grows or is_full:
            most, product = min(_DIRECT_MAX, max(_DIRECT_FREE, 32 * self._seen)), math.prod(self._spans)
            self._is_packed = product < LIMIT and min(self._lows) > -3 * LIMIT
            self._rebuild(size, is_hashed=self._keys is not None or product > most or not self._is_packed)
        return is_outside

    def _rebuild(self, more: int, *, is_hashed: bool) -> None:
        size = 1 << (3 * (self.count + more)).bit_length() if is_hashed else math.prod(self._spans)
        self._numbers = np.full(size, -1)
        if is_hashed:
            self._keys, self._is_taken = (
                [np.zeros(size, np.int64) for _ in self._tokens[: 1 if self._is_packed else None]],
                np.zeros(size, np.bool_),
            )
        if self.count:
            addresses = self._addresses([one.array for one in self._tokens], self.count, adds=True)
            self._numbers[addresses] = np.arange(self.count)

    def _addresses(self, columns: Sequence[Any], size: int, *, adds: bool) -> Array:
        if self._keys is not None and not self._is_packed:
            wide = [np.broadcast_to(column, size).astype(np.int64, copy=False) for column in columns]
            return self._probed(self._keys, wide, adds=adds)
        out: Any = None
        for column, low, span in zip(columns, self._lows, self._spans, strict=True):
            if span > 1:
                own = np.subtract(column, low, dtype=np.intp)
                if out is not None:
                    out *= span
                    own += out
                out = own
        packed = np.broadcast_to(np.intp(0) if out is None else out, size)
        return packed if self._keys is None else self._probed(self._keys, [packed], adds=adds)

    def _probed(self, keys: list[Array], columns: list[Array], *, adds: bool) -> Array:
        mixed = columns[0].view(np.uint64) * _MIXER
        for column in columns[1:]:
            mixed = (mixed ^ mixed >> np.uint64(29)) * _MIXER + column.view(np.uint64)
        mixed = (mixed ^ mixed >> np.uint64(32)) * _MIXER
        last = len(self._numbers) - 1
        addresses = at = (mixed >> np.uint64(64 - last.bit_length())).view(np.int64)
        waiting = None
        while len(at):
            moves = self._is_taken.take(at)
            if adds and len(free := np.flatnonzero(~moves)):
                self._is_taken[places := at.take(free)] = moves[free] = True
                for kept, column in zip(keys, columns, strict=True):
                    kept[places] = column.take(free)
            differs = keys[0].take(at) != columns[0]
            for kept, column in zip(keys[1:], columns[1:], strict=True):
                differs |= kept.take(at) != column
            rows = np.flatnonzero(moves & differs)
            waiting = rows if waiting is None else waiting.take(rows)
            columns, at = [column.take(rows) for column in columns], at.take(rows) + 1 & last
            addresses[waiting] = at
        return addresses


def exact_tokens(vector: Typed | Coded) -> tuple[Hashable, list[Any]] | None:
    """Return tokens that are the same only for values that a query cannot tell apart, and what they depend on. Return
    None for wide numbers."""
    if isinstance(vector, Coded):
        return vector.dictionary.serial, [vector.codes]
    if vector.is_wide:
        return None
    data, rest = vector.data.view(np.int64), vector.marks
    if vector.empty is not None:
        data = data * ~vector.empty
        rest = np.where(vector.empty, -1 if vector.odd is None else -2 - vector.odd.codes.astype(np.int64), rest)
    serial = None if vector.odd is None else vector.odd.dictionary.serial
    return (vector.domain, vector.scale, serial), [data, rest]


async def different(vector: Typed | Coded, work: Work) -> tuple[Array, Typed | Coded]:
    """Return the different values of a vector, and for each row the index of its value among them."""
    found = exact_tokens(vector)
    if found is None:
        return np.arange(len(vector)), vector
    numbers, firsts = await heavy(work, len(vector), Numbering(len(found[1])).number, found[1], len(vector))
    return numbers, vector.take(firsts)


def _high_token(high: Any) -> Any:
    """Return a number below -1 for the upper bits of a large integer."""
    return -2 - (2 * high ^ high >> 63)


def _wide_tokens(vector: Typed) -> tuple[Array, Array]:
    for kind in (np.int64, np.uint64):  # most ids have 64 bits, and Python then handles each only once
        if vector.top <= np.iinfo(kind).max and (kind is np.int64 or vector.data.min() >= 0):
            data = vector.data.astype(kind)
            break
    else:
        data = vector.data
    low, high = (data & LIMIT - 1).astype(np.int64), (data >> _LOW_BITS).astype(np.int64)
    is_small = (high == 0) | ((high == -1) & (low != 0))
    return np.where(is_small, low + high * LIMIT, low), _high_token(high) * ~is_small


class _Tokens:
    """Turns the values of one column into two tokens, which are the same for equal values, such as 1 and 1.0.

    The first vector decides the *home*: a dictionary, or a domain and a scale. A value that the home can hold has its
    code or its integer, and 0. A large integer is split between both. Each other value has a number of its own as the
    second token."""

    def __init__(self) -> None:
        self._home: Typed | Dictionary | None = None
        self._filler = 0
        self._had_nulls = False
        self._bytes: int | None = None
        self._others_bytes = 0
        self._others: dict[Hashable, int] = {None: 1}

    def grown(self) -> int:
        """Return the bytes of the values that were added since the last call. The home may exist before the first."""
        before, self._bytes = self._bytes, self._home.nbytes if isinstance(self._home, Dictionary) else None
        others, self._others_bytes = self._others_bytes, 0
        return others + (0 if before is None or self._bytes is None else max(0, self._bytes - before))

    async def of(self, given: Plain, work: Work, *, adds: bool) -> list[Any]:
        if self._home is None and (not adds or (isinstance(given, Constant) and given.value is None)):
            if not adds:
                return [0, 0 if (nulls := nulls_of(given)) is None else nulls.view(np.int8)]
            self._had_nulls = True
            return [0, 1]
        vector = spread(given) if isinstance(given, Constant) else given
        if self._home is None:
            self._settle(vector)
        home = self._home
        assert home is not None
        tokens: Any = self._filler
        aside: Mask = np.ones(len(vector), np.bool_)
        nulls = None
        second: Any = 0
        if isinstance(home, Dictionary) and isinstance(vector, Coded):
            tokens, aside = await _translated(vector, home, work, adds=adds)
            nulls = vector.codes == NULL if self._others[None] else None
        elif isinstance(home, Typed) and isinstance(vector, Typed) and home.domain == vector.domain:
            vector = rescaled(vector, home.scale)
            if not vector.is_wide:
                tokens = (vector.data + 0.0).view(np.int64) if vector.domain == FLOAT else vector.data
                nulls, aside = vector.empty, vector.odd_rows
            elif vector.top < _SPLIT_MAX:
                tokens, second = await heavy(work, 8 * len(vector), _wide_tokens, vector)
                nulls, aside = vector.empty, vector.odd_rows
        if nulls is not None and nulls.any():
            tokens, second = (
                tokens * ~nulls + nulls * self._filler,
                (nulls.view(np.int8) if type(second) is int else np.where(nulls, 1, second)),
            )
        if aside is None or not len(rows := np.flatnonzero(aside)):
            return [tokens, second]
        index, values = await different(vector.take(rows), work)
        found: list[tuple[int, int]] = []
        for start in range(0, len(values), STEP // 16):
            await work.turn()
            found += [self._of_value(home, one, adds=adds) for one in values.take(slice(start, start + STEP // 16))]
        out = [np.broadcast_to(one, len(vector)).astype(np.int64) for one in (tokens, second)]
        out[0][rows], out[1][rows] = np.array(found)[index].T
        return out

    def _settle(self, vector: Typed | Coded) -> None:
        """Choose the home. If NULL came before, it has the tokens 0 and 1 for ever."""
        if isinstance(vector, Coded):
            self._home = Dictionary() if vector.dictionary is TRUTH else vector.dictionary
        else:
            self._home = Typed(vector.domain, _NO_ROWS, vector.scale)
        if not self._had_nulls:
            self._others[None] = int(isinstance(vector, Typed))
            is_integer = isinstance(vector, Typed) and vector.domain != FLOAT and not vector.is_wide
            self._filler = NULL if isinstance(vector, Coded) else int(vector.data.max()) if is_integer else 0

    def _of_value(self, home: Typed | Dictionary, value: Any, *, adds: bool) -> tuple[int, int]:
        if isinstance(home, Dictionary):
            if type(value) is str or type(value) is bool:
                return int((home.encode if adds else home.find)([value])[0]), 0
        elif (found := home.floor_of(value)) is not None and found[1]:
            if home.domain == FLOAT:
                if math.isfinite(found[0]):
                    return int(np.float64(found[0]).view(np.int64)), 0
            elif abs(found[0]) < LIMIT:
                return found[0], 0
            elif abs(found[0]) < _SPLIT_MAX:
                return found[0] & LIMIT - 1, _high_token(found[0] >> _LOW_BITS)
        key = group_key(value)
        if adds and key not in self._others:
            self._others_bytes += 100 + weight(value)
        return self._filler, self._others.setdefault(key, len(self._others) + 1) if adds else self._others.get(key, -1)


async def translation(source: Dictionary, target: Dictionary, work: Work) -> Array:
    """Return for each code of a dictionary that of the same text in another one, or -1."""
    known = source.kept(("codes in", target.serial), Translation)
    for _ in known.update(source, target):
        await work.turn()
    return known.codes.array


async def codes_in(vector: Coded, target: Dictionary, work: Work) -> Array:
    """Return the code that each text, BOOLEAN or NULL has in another dictionary, or -1."""
    source = vector.dictionary
    if source is target or source is TRUTH:
        return vector.codes
    if len(source) <= 64 * len(vector) or source.has(("codes in", target.serial)):
        return (await translation(source, target, work)).take(vector.codes)
    return target.find([one if type(one) in (str, bool) or one is None else () for one in vector])


async def _translated(vector: Coded, home: Dictionary, work: Work, *, adds: bool) -> tuple[Array, Mask]:
    """Return the codes of texts in the home, and the rows with other values."""
    codes, others = await codes_in(vector, home, work), vector.dictionary.others
    aside = vector.dictionary.is_other.take(vector.codes) if others else None
    if adds and codes is not vector.codes and codes.min() < 0:
        rows = np.flatnonzero(codes < 0 if aside is None else (codes < 0) & ~aside)
        index, values = await different(vector.take(rows), work)
        found = [np.empty(0, np.int32)]
        for start in range(0, len(values), STEP):
            await work.turn()
            found.append(home.encode(values.take(slice(start, start + STEP)).tolist(), are_plain=True))
        codes[rows] = np.concatenate(found).take(index)
    return codes, aside


class Keys:
    """Numbers the different rows of some columns, from 0 in the order in which they first come. NULL equals NULL."""

    def __init__(self, width: int, work: Work, probes: int = 0) -> None:
        self._columns, self._work = [_Tokens() for _ in range(width)], work
        self._numbering = Numbering(2 * width or 1, probes)

    @property
    def count(self) -> int:
        return self._numbering.count

    def grown(self) -> int:
        """Return the bytes of the values that were added since the last call."""
        return sum([column.grown() for column in self._columns])

    async def number(self, columns: Sequence[Sequence[Any]], size: int, *, adds: bool = True) -> tuple[Array, Array]:
        """Return the number of each row, and the rows that got new numbers. Without ``adds``, these get -1."""
        work, numbering = self._work, self._numbering
        if not size or not (adds or numbering.count):
            return np.full(size, -1), _NO_ROWS
        tokens: list[Any] = []
        for own, column in zip(self._columns, columns, strict=True):
            tokens += await own.of(await plain(column, work), work, adds=adds)
        rows = size + numbering.count * adds  # the table may have to grow
        return await heavy(work, rows, lambda: numbering.number(tokens or [0], size, adds=adds))
