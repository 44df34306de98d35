"""Define the interface of aggregates, and compute those that count, choose or collect values."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable
from typing import Any, ClassVar, Final

from kvql.errors import Error
from kvql.values import Json
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.library.lengths import check_length, text_length, total_length
from kvql_server.sql.expressions.library.operators import NUMBERS
from kvql_server.sql.expressions.library.ordering import group_key, order_key
from kvql_server.sql.expressions.library.signatures import no_function
from kvql_server.sql.expressions.library.spelt_values import is_word

_NONE: Final = type(None)


class Accumulator(ABC):
    """Computes one aggregate, such as ``sum(value)``, for one group of rows. If the aggregate has two arguments, each
    value that is added is a tuple."""

    keeps_null: ClassVar = False
    """Whether NULL is a part of the result. Most aggregates ignore it."""

    __slots__ = ("_name",)

    def __init__(self, name: str) -> None:
        self._name = name

    @abstractmethod
    def add_many(self, values: list[Any]) -> None:
        """Add several values to the aggregate. The list itself is not changed."""

    @abstractmethod
    def result(self) -> Any:
        """Return the result of the aggregate. If no values were added, it is NULL, or 0 for ``count``. More
        values can be added afterwards."""

    @property
    def held_bytes(self) -> int:
        """The estimated memory, in bytes, of the values that the aggregate must keep until its result is computed."""
        return 0

    @property
    def shared_bytes(self) -> int:
        """The length of further values that it keeps as they were added. They cost nothing while their rows are
        kept."""
        return 0

    def prefers_word(self) -> bool:
        """Return whether the aggregate has chosen a string such as ``"n/a"`` over a number."""
        return False

    def _no_function(self, *arguments: Any) -> Error:
        if self._name == "string_agg":
            cast, test = "x::text", "= 'TEXT'"
        elif self._name in ("bool_and", "bool_or", "every", "count_if", "countif"):
            cast, test = "x::boolean", "= 'BOOLEAN'"
        else:  # a filter on the type would also drop the strings that spell numbers
            hint = "use TRY_CAST(x AS numeric), which converts numeric strings and skips the other values"
            return no_function(self._name, arguments, hint)
        # typeof works for fields and columns too, whereas key.type describes the whole value.
        hint = f"cast the argument, as in {cast}, or exclude other types with FILTER (WHERE typeof(x) {test})"
        return no_function(self._name, arguments, hint)


def not_null(values: list[Any], kinds: set[type]) -> list[Any]:
    """Return a list of values without NULLs. ``kinds`` is the set of their Python types, from which this function
    removes the type of NULL."""
    if _NONE not in kinds:
        return values
    kinds.remove(_NONE)
    return [v for v in values if v is not None]


class Count(Accumulator):
    __slots__ = ("_count",)

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._count = 0

    def add_many(self, values: list[Any]) -> None:
        self._count += len(not_null(values, set(map(type, values))))

    def add_total(self, kind: type, total: Any, count: int) -> None:
        """Count several values at once. The arguments are those of ``Sum.add_total``."""
        self._count += count

    def result(self) -> int:
        return self._count


class Extreme(Accumulator):
    """Finds the minimum or maximum of values, in the order in which ORDER BY sorts them. If several values are equal,
    the result is the first of them."""

    __slots__ = ("_best", "_has_number", "_pick")

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._pick: Callable[..., Any] = min if name == "min" else max
        self._best: Any = None
        self._has_number = False

    def add_many(self, values: list[Any]) -> None:
        kinds = set(map(type, values))
        values = not_null(values, kinds)
        if values:
            self._has_number = self._has_number or not kinds.isdisjoint(NUMBERS)
            best = self._pick(values) if _compare_alike(values, kinds) else self._pick(values, key=order_key)
            self._best = best if self._best is None else self._pick(self._best, best, key=order_key)

    @property
    def shared_bytes(self) -> int:
        return total_length([self._best])

    def prefers_word(self) -> bool:
        return type(self._best) is str and self._has_number and is_word(self._best)

    def result(self) -> Any:
        return self._best


class ArgExtreme(Accumulator):
    """Finds the value with the smallest or largest key among ``(value, key)`` pairs. The first of equal keys wins.
    As in DuckDB, a pair is ignored if either part is NULL."""

    __slots__ = ("_best", "_has_number", "_pick")

    def __init__(self, pick: Callable[..., Any], name: str) -> None:
        super().__init__(name)
        self._pick = pick
        self._best: tuple[Any, Any] = (None, None)
        self._has_number = False

    def add_many(self, values: list[Any]) -> None:
        pairs = [pair for pair in (self._best, *values) if pair[0] is not None and pair[1] is not None]
        keys = [key for _, key in pairs]
        kinds = set(map(type, keys))
        self._has_number = self._has_number or not kinds.isdisjoint(NUMBERS)
        if not _compare_alike(keys, kinds):
            keys = list(map(order_key, keys))
        if pairs:
            self._best = pairs[keys.index(self._pick(keys))]

    @property
    def shared_bytes(self) -> int:
        return total_length(self._best)

    def prefers_word(self) -> bool:
        return self._has_number and is_word(self._best[1])

    def result(self) -> Any:
        return self._best[0]


def _compare_alike(values: list[Any], kinds: set[type]) -> bool:
    """Return whether Python's own comparison sorts these values in the same order as ORDER BY."""
    if len(kinds) != 1 or Json in kinds:
        return False
    return float not in kinds or not any(map(math.isnan, values))


class First(Accumulator):
    """Keeps the first value, for ``any_value``."""

    __slots__ = ("_value",)

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._value: Any = None

    def add_many(self, values: list[Any]) -> None:
        if self._value is None:
            self._value = next((value for value in values if value is not None), None)

    @property
    def shared_bytes(self) -> int:
        return total_length([self._value])

    def result(self) -> Any:
        return self._value


class Truth(Extreme):
    """Computes ``bool_or`` as the maximum of BOOLEAN values, and ``bool_and`` as their minimum."""

    __slots__ = ()

    def __init__(self, name: str) -> None:
        super().__init__("max" if name == "bool_or" else "min")
        self._name = name

    def add_many(self, values: list[Any]) -> None:
        if not set(map(type, values)) <= {bool, _NONE}:
            raise self._no_function(next(v for v in values if type(v) not in (bool, _NONE)))
        super().add_many(values)


class CountIf(Accumulator):
    __slots__ = ("_count",)

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._count: int | None = None

    def add_many(self, values: list[Any]) -> None:
        kinds = set(map(type, values))
        values = not_null(values, kinds)
        if kinds - {bool}:
            raise self._no_function(next(value for value in values if type(value) is not bool))
        if values:
            self._count = (self._count or 0) + sum(values)

    def result(self) -> int | None:
        return self._count


class Bits(Accumulator):
    """Computes ``bit_and``, ``bit_or`` and ``bit_xor``."""

    __slots__ = ("_bits", "_combine")

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._bits: int | None = None
        self._combine = {"bit_and": int.__and__, "bit_or": int.__or__, "bit_xor": int.__xor__}[name]

    def add_many(self, values: list[Any]) -> None:
        for value in values:
            if type(value) is int:
                self._bits = value if self._bits is None else self._combine(self._bits, value)
            elif value is not None:
                raise self._no_function(value)

    def result(self) -> Any:
        return self._bits


class Joined(Accumulator):
    """Joins texts for ``string_agg``. Each text has a separator, which is written before it. The separator of the first
    text is not used, and neither is a NULL separator."""

    __slots__ = ("_empty", "_is_bytes", "_length", "_texts")

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._empty = True
        self._is_bytes = False
        self._length = 0
        self._texts: list[str] = []

    def add_many(self, values: list[Any]) -> None:
        pieces: list[str] = []
        for value, separator in values:
            if value is None:
                continue
            if self._empty:
                self._is_bytes = type(value) is bytes
            kind = bytes if self._is_bytes else str
            if type(value) is not kind or not (separator is None or type(separator) is kind):
                raise self._no_function(value, separator)
            if isinstance(value, bytes):  # one character for each byte
                value = str(value, "latin-1")
                separator = str(separator or b"", "latin-1")
            if self._empty:
                self._empty = False
            elif separator:
                pieces.append(separator)
            pieces.append(value)
        check_length(self._length + sum(map(len, pieces)))
        if text := "".join(pieces):
            self._length += text_length(text)
            check_length(self._length)
            self._texts.append(text)

    @property
    def held_bytes(self) -> int:
        return self._length

    def result(self) -> str | bytes | None:
        if self._empty:
            return None
        text = "".join(self._texts)
        return text.encode("latin-1") if self._is_bytes else text


class Items(Accumulator):
    """Collects values in a JSON array."""

    __slots__ = ("_length", "_texts")
    keeps_null = True

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._length = 0
        self._texts: list[str] = []

    def add_many(self, values: list[Any]) -> None:
        if values:
            text = arrays.array_of_values(values).text
            self._length += text_length(text)
            check_length(self._length)
            self._texts.append(text[1:-1])

    @property
    def held_bytes(self) -> int:
        return self._length + _TEXT_BYTES * len(self._texts)

    def result(self) -> Json | None:
        return Json(f"[{', '.join(self._texts)}]") if self._texts else None


class Members(Accumulator):
    """Collects names and values in a JSON object. If a name occurs twice, its last value counts."""

    __slots__ = ("_length", "_pieces")

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._length = 0
        self._pieces: dict[str, str] = {}

    def add_many(self, values: list[Any]) -> None:
        for key, value in values:
            name, piece = arrays.name_of(key), arrays.piece_of(value)
            old = self._pieces.get(name)
            self._length += len(piece) + (len(name) + len('"": , ') if old is None else -len(old))
            check_length(self._length)
            self._pieces[name] = piece

    @property
    def held_bytes(self) -> int:
        return self._length + 3 * _TEXT_BYTES * len(self._pieces)

    def result(self) -> Json | None:
        return arrays.object_of(self._pieces) if self._pieces else None


_TEXT_BYTES: Final = 60
"""The estimated memory, in bytes, that a text needs besides its characters."""


class Distinct(Accumulator):
    """Removes duplicate values, and gives the others to another object that computes the aggregate, as for
    ``count(DISTINCT value)``."""

    __slots__ = ("_inner", "_key", "_length", "_seen")

    def __init__(
        self, name: str, inner: Accumulator, takes_pairs: bool, equal_form: Callable[[Any], Any] | None = None
    ) -> None:
        super().__init__(name)
        self._inner = inner
        self._key: Callable[[Any], Hashable] = _pair_key if takes_pairs else group_key
        if equal_form is not None:
            self._key = lambda value: None if value is None else group_key(equal_form(value))
        self._seen: set[Hashable] = set()
        self._length = 0

    def add_many(self, values: list[Any]) -> None:
        kinds = set(map(type, values))
        if kinds <= _THEIR_OWN_KEYS and self._key is group_key:
            fresh = [value for value in dict.fromkeys(values) if value not in self._seen]
            self._seen.update(fresh)
            if str in kinds:
                self._length += total_length(fresh)
        else:
            fresh = self._fresh(values)
            self._length += total_length(fresh)
        self._inner.add_many(fresh)

    @property
    def shared_bytes(self) -> int:
        return self._length

    def prefers_word(self) -> bool:
        return self._inner.prefers_word()

    def _fresh(self, values: list[Any]) -> list[Any]:
        fresh = []
        for value in values:
            if (value is not None or self._inner.keeps_null) and (key := self._key(value)) not in self._seen:
                self._seen.add(key)
                fresh.append(value)
        return fresh

    @property
    def held_bytes(self) -> int:
        return _DISTINCT_BYTES * len(self._seen) + self._inner.held_bytes

    def result(self) -> Any:
        return self._inner.result()


_DISTINCT_BYTES: Final = 120
"""The estimated memory, in bytes, that each different value needs in the set with which DISTINCT finds duplicates."""


_THEIR_OWN_KEYS: Final = frozenset((int, str))
"""The Python types whose values DISTINCT can compare directly. Values of other types must be converted first."""


def _pair_key(pair: tuple[Any, Any]) -> Hashable:
    return group_key(pair[0]), group_key(pair[1])
