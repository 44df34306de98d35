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
from kvql_server.engines.base import Delete, Origin, Put
from kvql_server.engines.entries import plain_value, type_code, typed
from kvql_server.engines.sizes import json_run_bytes, run_bytes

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

    def absent_rows(self) -> list[int]:
        return [at for at, code in enumerate(self.types) if code == ABSENT] if ABSENT in self.types else []

    def present(self) -> Self:
        """Return the rows that have a value."""
        if ABSENT not in self.types:
            return self
        return self.take([at for at, code in enumerate(self.types) if code != ABSENT])

    @property
    def are_json(self) -> bool:
        """Whether all values are JSON texts."""
        return self.types.count(_JSON) == len(self.types)

    def typed_values(self) -> list[Any]:
        """Return the values as the query language has them, with None for absent ones."""
        return list(map(Json, self.values) if self.are_json else map(typed, self.types, self.values))

    def memory_bytes(self) -> int:
        """Return the result of ``sizes.run_bytes``. All rows must be present."""
        return json_run_bytes(self.keys, self.values) if self.are_json else run_bytes(self.keys, self.typed_values())


def stored_form(values: Sequence[Any]) -> tuple[list[int], list[Any]]:
    """Return the ``types`` and ``values`` for some values of the query language."""
    if set(map(type, values)) == {Json}:
        return [_JSON] * len(values), [value.text for value in values]
    return list(map(type_code, values)), list(map(plain_value, values))


class WriteColumns(Columns, gc=False):
    """Writes to one namespace."""

    ends: list[int | None]
    """The times of expiry."""
    facts: list[str]
    are_new: list[bool]
    """Whether each write makes a new pair, with version 1, even if its key exists."""
    origins: list[Origin]
    """These save work if the namespace hasn't changed by the time of the commit. Otherwise they are ignored."""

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
        return cls(keys, types, values, ends, [put.facts for put in puts], are_new, [None] * len(keys))

    @classmethod
    def putting(
        cls,
        keys: Sequence[str],
        values: Sequence[Any],
        ends: Sequence[int | None],
        facts: Sequence[str],
        origin: Origin,
    ) -> Self:
        """Return plain puts. ``facts`` may be empty."""
        count = len(keys)
        described = list(facts) or [""] * count
        return cls(list(keys), *stored_form(values), list(ends), described, [False] * count, [origin] * count)

    @classmethod
    def deleting(cls, keys: list[str]) -> Self:
        count = len(keys)
        nothing: list[Any] = [None] * count
        return cls(keys, [ABSENT] * count, nothing, nothing, [""] * count, [False] * count, nothing)

    @property
    def origin(self) -> Origin:
        """The origin that all these writes share, or None."""
        origins = self.origins
        return origins[0] if origins and origins.count(origins[0]) == len(origins) else None

    def writes(self, namespace: str, new_put: type[Put]) -> list[Put | Delete]:
        """Undo ``of``. ``new_put`` is the class for the writes that make a new pair."""
        rows = repeat(namespace), self.keys, self.typed_values(), self.ends, self.facts
        writes: list[Put | Delete] = list(map(Put, *rows))
        for at in compress(range(len(writes)), self.are_new):
            writes[at] = new_put(*astuple(writes[at]))
        for at in self.absent_rows():
            writes[at] = Delete(namespace, self.keys[at])
        return writes
