"""Hold many writes as parallel lists, with the values in the form that layers and the history store.

A bulk commit passes these from stage to stage, so it creates no object for a single pair. For example, a PUT of a
document and a DELETE have the ``types`` ``[Type.JSON, ABSENT]`` and the ``values`` ``['{"n": 1}', None]``.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, compress, islice, repeat
from operator import itemgetter, lt
from typing import Any, Final, Self

import msgspec
from msgspec.structs import astuple

from kvql.values import Json, Type
from kvql.values.json_text import length_of
from kvql_server.engines.base import Delete, Put
from kvql_server.engines.entries import plain_value, type_code, typed

ABSENT: Final = 255
"""The type of a write that deletes its key, and of a pair that doesn't exist."""
_JSON: Final = int(Type.JSON)


class Columns(msgspec.Struct, gc=False):
    """Lists with one item for each key. They may be shared, so never change them."""

    keys: list[str]
    types: list[int]
    """The codes of ``entries.type_code``, or ``ABSENT``."""
    values: list[Any]

    def __len__(self) -> int:
        return len(self.keys)

    def part(self, start: int, end: int | None = None) -> Self:
        if not start and (end is None or end >= len(self.keys)):
            return self
        return type(self)(*[column[start:end] for column in astuple(self)])

    def take(self, rows: Sequence[int]) -> Self:
        if len(rows) < 2:  # ``itemgetter`` wouldn't return a tuple
            return type(self)(*[[column[at] for at in rows] for column in astuple(self)])
        pick = itemgetter(*rows)
        return type(self)(*[list(pick(column)) for column in astuple(self)])

    @classmethod
    def joined(cls, parts: Sequence[Self]) -> Self:
        if len(parts) == 1:
            return parts[0]
        return cls(*[list(chain.from_iterable(column)) for column in zip(*map(astuple, parts), strict=True)])

    @property
    def ascends(self) -> bool:
        return all(map(lt, self.keys, islice(self.keys, 1, None)))

    def in_order(self) -> Self:
        """Return the rows sorted by their keys."""
        return self if self.ascends else self.take(sorted(range(len(self)), key=self.keys.__getitem__))

    def count_absent(self) -> int:
        # a list counts the items that are there five times as fast as those that aren't
        return 0 if self.are_json else self.types.count(ABSENT)

    def absent_rows(self) -> list[int]:
        return [at for at, code in enumerate(self.types) if code == ABSENT] if self.count_absent() else []

    def present(self) -> Self:
        """Return the rows that have a value."""
        absent = self.count_absent()
        if absent in (0, len(self)):
            return self.part(absent)
        return self.take([at for at, code in enumerate(self.types) if code != ABSENT])

    @property
    def are_json(self) -> bool:
        """Whether all values are JSON texts."""
        return self.types[:1] in ([], [_JSON]) and self.types.count(_JSON) == len(self.types)

    def typed_values(self) -> list[Any]:
        """Return the values as the query language has them, with None for absent ones."""
        if self.count_absent() == len(self):
            return self.values
        return list(map(Json, self.values) if self.are_json else map(typed, self.types, self.values))

    def lengths(self) -> list[int]:
        """Return the length of each value that is a text, bytes or JSON, and 0 for the others."""
        if self.are_json:
            return list(map(len, self.values))
        return [0] * len(self) if self.values.count(None) == len(self) else list(map(length_of, self.values))


def stored_form(values: Sequence[Any]) -> tuple[list[int], list[Any]]:
    """Return the ``types`` and ``values`` for some values of the query language."""
    if set(map(type, values)) == {Json}:
        return json_form([value.text for value in values])
    return list(map(type_code, values)), list(map(plain_value, values))


def json_form(texts: Sequence[str]) -> tuple[list[int], list[Any]]:
    """Return the ``types`` and ``values`` for some JSON texts."""
    return [_JSON] * len(texts), list(texts)


class WriteColumns(Columns, gc=False):
    """Writes to one namespace."""

    ends: list[int | None]
    """The times of expiry."""
    facts: list[str]
    are_new: list[bool]
    """Whether each write makes a new pair, with version 1, even if its key exists."""
    were_absent: list[bool]
    """Whether the snapshot is known to lack each key. This saves a search, unless the namespace changes."""

    @classmethod
    def of(cls, keys: list[str], writes: Sequence[Any]) -> Self:
        """Convert the writes to some keys. A subclass of ``Put`` makes a new pair."""
        kinds = list(map(type, writes))
        if kinds.count(Delete) == len(keys):
            return cls.deleting(keys)
        are_plain = kinds.count(Put) == len(keys)
        puts = writes if are_plain else [Put("", "", None) if type(one) is Delete else one for one in writes]
        types, values = stored_form([put.value for put in puts])
        are_new = [False] * len(keys)
        if not are_plain:
            types = [ABSENT if kind is Delete else code for kind, code in zip(kinds, types, strict=True)]
            are_new = [kind not in (Put, Delete) for kind in kinds]
        ends = [put.expires_at for put in puts]
        return cls(keys, types, values, ends, [put.facts for put in puts], are_new, [False] * len(keys))

    @classmethod
    def putting(
        cls,
        keys: Sequence[str],
        stored: tuple[list[int], list[Any]],
        ends: Sequence[int | None] = (),
        facts: Sequence[str] = (),
        *,
        were_absent: bool = False,
    ) -> Self:
        """Return plain puts of values in their ``stored_form``. ``ends`` and ``facts`` may be empty."""
        count = len(keys)
        times = list(ends) or [None] * count
        return cls(list(keys), *stored, times, list(facts) or [""] * count, [False] * count, [were_absent] * count)

    @classmethod
    def deleting(cls, keys: Sequence[str]) -> Self:
        return cls.putting(keys, ([ABSENT] * len(keys), [None] * len(keys)))

    def writes(self, namespace: str, new_put: type[Put]) -> list[Put | Delete]:
        """Undo ``of``. ``new_put`` is the class for the writes that make a new pair."""
        rows = repeat(namespace), self.keys, self.typed_values(), self.ends, self.facts
        writes: list[Put | Delete] = list(map(Put, *rows))
        for at in compress(range(len(writes)), self.are_new):
            writes[at] = new_put(*astuple(writes[at]))
        for at in self.absent_rows():
            writes[at] = Delete(namespace, self.keys[at])
        return writes
