"""Number different values, so that a column is an array of these numbers: their *codes*."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Sequence
from datetime import datetime, timedelta
from decimal import Decimal
from itertools import count, repeat
from typing import Any, Final, TypeVar, cast

import numpy as np

from kvql.values import Json
from kvql_server.engines import python_gc_tuning
from kvql_server.engines.column_cache.growing import Array, Growing
from kvql_server.request.memory import weight

T = TypeVar("T")
FALSE, NULL, TRUE, FIRST = range(4)
"""The codes that all dictionaries share. In this order, AND is their minimum and OR their maximum."""
STEP: Final = 4096
"""The number of values that Python looks up or copies without a pause."""
WORDS_MAX: Final = 8
_KEPT_MAX: Final = 16
_THEIR_OWN_KEYS: Final = frozenset({str, bool, type(None)})
_serials: Final = count()


def exact(value: Any) -> Hashable:
    """Return a key that is the same only for values that a query cannot tell apart, unlike 1 and 1.0."""
    kind = type(value)
    if kind in _THEIR_OWN_KEYS:
        return cast("Hashable", value)
    if kind is int or kind is bytes or kind is datetime or kind is timedelta:
        return kind, value
    if kind is Json:
        return kind, value.text
    return kind, repr(value) if isinstance(value, Decimal | float | str | timedelta) else id(value)


class Dictionary:
    """Different values. It only grows, so it can keep what was computed from its values: see :meth:`kept`."""

    __slots__ = ("_codes", "_is_other", "_kept", "_weight", "is_passing", "others", "serial", "values")

    def __init__(self, *, is_passing: bool = False) -> None:
        self.is_passing = is_passing
        """Whether it belongs to a part of a file, and should be freed when this part is read."""
        self.values: list[Any] = [False, None, True]
        self._codes = defaultdict[Any, int](count(FIRST).__next__, {False: FALSE, None: NULL, True: TRUE})
        self.others: list[int] = []
        """The codes from ``FIRST`` on whose values are not texts."""
        self.serial = next(_serials)
        self._is_other = Growing(np.bool_)
        self._kept: dict[Hashable, Any] = {}
        self._weight = 0

    def __len__(self) -> int:
        return len(self.values)

    @property
    def kind(self) -> Any:
        """The smallest type of array for the codes."""
        return np.uint8 if len(self.values) <= 256 else np.int32

    def encode(self, values: Sequence[Any], *, are_plain: bool = False) -> Array:
        """Return the codes of values, and add the new ones. ``are_plain`` promises texts, BOOLEAN and NULL."""
        are_plain = are_plain or _THEIR_OWN_KEYS.issuperset(map(type, values))
        known = len(self.values)
        codes = np.fromiter(map(self._codes.__getitem__, values if are_plain else map(exact, values)), np.int32)
        grown = len(self._codes) - known
        if grown:
            if grown < len(values):
                highest = np.maximum.accumulate(np.maximum(codes, known - 1))
                values = [values[at] for at in highest.searchsorted(np.arange(known, known + grown)).tolist()]
            self.values += values
            if (
                len(self.values) >= python_gc_tuning.LARGE
            ):  # a collection would visit every value while all threads wait
                python_gc_tuning.hide(self.values)
                python_gc_tuning.hide(self._codes)
            if not are_plain:
                self.others += [code for code, value in enumerate(values, known) if type(value) is not str]
            self._weight += 50 * grown + (60 * grown + len("".join(values)) if are_plain else sum(map(weight, values)))
        return codes.astype(self.kind, copy=False)

    def find(self, values: Sequence[Any]) -> Array:
        """Return the codes of texts, and -1 for those that are missing."""
        return np.fromiter(map(self._codes.get, values, repeat(-1)), np.int32, len(values))

    def texts(self, start: int, end: int) -> list[str]:
        """Return some values, with an empty text for those of other types."""
        some = self.values[start:end]
        return [one if type(one) is str else "" for one in some] if self.others or start < FIRST else some

    @property
    def is_other(self) -> Array:
        """For each code: whether its value is neither a text nor NULL."""
        known = self._is_other.size
        if known < len(self.values):
            new = np.zeros(len(self.values) - known, np.bool_)
            for code in reversed(self.others):
                if code < known:
                    break
                new[code - known] = True
            if not known:
                new[[FALSE, TRUE]] = True
            self._is_other.add(new)
        return self._is_other.array

    def kept(self, key: Hashable, make: Callable[[], T]) -> T:
        """Return what is kept under a key, or make it. It must have ``nbytes``. Only the last few are kept."""
        found: T = self._kept.pop(key) if key in self._kept else make()
        self._kept[key] = found
        if len(self._kept) > _KEPT_MAX:
            del self._kept[next(iter(self._kept))]
        return found

    def has(self, key: Hashable) -> bool:
        return key in self._kept

    @property
    def nbytes(self) -> int:
        return self._weight + sum([int(one.nbytes) for one in self._kept.values()]) if self._kept else self._weight

    @property
    def average(self) -> int:
        """The estimated memory of one value."""
        return self._weight // len(self.values)

    def free(self) -> Iterator[None]:
        """Free the values of a dictionary that nobody uses any more. Other requests may run at each ``yield``."""
        while self._kept:
            self._kept.popitem()
            yield
        while len(self.values) > STEP:
            del self.values[-STEP:]
            for _ in range(STEP):
                self._codes.popitem()
            yield


TRUTH: Final = Dictionary()
"""The dictionary of conditions. Nobody may add to it."""


class Words:
    """The beginnings of the texts of a dictionary in UTF-8, as 64-bit numbers. These are sorted as the texts are."""

    __slots__ = ("columns", "is_cut", "size")

    def __init__(self) -> None:
        self.columns = [Growing(np.uint64)]
        self.is_cut = Growing(np.bool_)
        """Whether another text can have the same words: a text is long, or ends with the character 0."""
        self.size = 0

    def add(self, texts: Sequence[str]) -> None:
        encoded: Sequence[Any] = texts if "".join(texts).isascii() else [text.encode() for text in texts]
        lengths = np.fromiter(map(len, encoded), np.int64, len(texts))
        width = min(WORDS_MAX, max(len(self.columns), -(-int(lengths.max()) // 8)))
        heads = np.array(encoded, f"S{8 * width}")
        self.is_cut.add(np.strings.str_len(heads) != lengths)
        self.columns += [Growing(np.uint64) for _ in range(width - len(self.columns))]
        for column, words in zip(self.columns, heads.view(">u8").reshape(-1, width).T, strict=True):
            column.pad(self.size)
            column.add(words)
        self.size += len(texts)

    @property
    def nbytes(self) -> int:
        return self.size * (1 + 8 * len(self.columns))


class Translation:
    """For each code of a dictionary: the code of the same text, BOOLEAN or NULL in another one, or -1."""

    __slots__ = ("_searched", "codes")

    def __init__(self) -> None:
        self.codes = Growing(np.int32)
        self.codes.add(range(FIRST))
        self._searched = FIRST
        """The number of values in the other dictionary that were looked for."""

    def update(self, source: Dictionary, target: Dictionary) -> Iterator[None]:
        """Add the new values of both dictionaries. Other requests may run at each ``yield``, and may do the same."""
        if len(target) - self._searched > self.codes.size:
            self.codes.size, self._searched = FIRST, len(target)
        while self._searched < len(target) or self.codes.size < len(source):
            if self._searched < len(target):
                start, self._searched = self._searched, min(len(target), self._searched + STEP)
                found = _found(source, target, start, self._searched)
                at = np.flatnonzero((found >= 0) & (found < self.codes.size))
                self.codes.array[found[at]] = start + at
            else:
                self.codes.add(_found(target, source, self.codes.size, self.codes.size + STEP))
            yield

    @property
    def nbytes(self) -> int:
        return self.codes.nbytes


def _found(among: Dictionary, source: Dictionary, start: int, end: int) -> Array:
    codes = among.find(source.texts(start, end))
    if source.others:
        codes[source.is_other[start:end]] = -1
    return codes
