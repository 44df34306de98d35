"""Store the defaults that a dataclass instance only inherits from its class, so that SQL can see them.

If a field is missing from a document, or has ``init=False``, its default stays on the class, and msgspec doesn't write
it. Not every default can be stored, though: with ``count: int = None``, the document would become unreadable.
"""

from __future__ import annotations

import dataclasses
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import chain
from typing import Any, NamedTuple

from kvql.mapping.coding import TableColumn
from kvql.mapping.comparison import field_differences, objects_in
from kvql.mapping.libraries import MISFITS


class _Default(NamedTuple):
    owner: Any
    name: str


def dump_with_defaults(
    value: Any, dump: Callable[[Any], Any], load: Callable[[Any], Any], columns: Mapping[str, TableColumn] | None = None
) -> Any:
    """Return the document for an object, including each inherited default that can be read back unchanged.

    Pass ``columns`` if the document is going to be a row of a table."""

    def checked_dump(defaults: Sequence[_Default]) -> Any:
        with _assigned(defaults):
            document = dump(value)
        differences = set(field_differences(value, load(document)))
        # a field such as a timestamp from ``__post_init__`` differs in every copy, whichever defaults are stored
        if differences and not differences.issubset(field_differences(value, load(dump(value)))):
            raise ValueError("a default would be read back with a different value")
        return document

    groups = _inherited_defaults(value, columns)
    if groups:
        with suppress(*MISFITS):
            return checked_dump(list(chain.from_iterable(groups)))
    # add the fields one at a time, so that one unsuitable default doesn't keep the others out
    stored = dump(value)
    accepted: list[_Default] = []
    for group in groups:
        with suppress(*MISFITS):
            stored = checked_dump(accepted + group)
            accepted += group
    return stored


def _inherited_defaults(value: Any, columns: Mapping[str, TableColumn] | None) -> list[list[_Default]]:
    """Find the inherited defaults at every level of an object, and group them by field."""
    groups = defaultdict(list)
    for part in objects_in(value):
        if not dataclasses.is_dataclass(part) or isinstance(part, type) or not hasattr(part, "__dict__"):
            continue
        for field in dataclasses.fields(part):
            if field.name in vars(part) or not hasattr(part, field.name):
                continue
            if columns and part is value and not _belongs_in_row(field, columns.get(field.name)):
                continue
            groups[field].append(_Default(part, field.name))
    return list(groups.values())


def _belongs_in_row(field: dataclasses.Field[Any], column: TableColumn | None) -> bool:
    """Return False if the table has no such column, or if the class leaves the value to it with ``init=False``."""
    return column is not None and (field.init or not (column.has_default or column.is_generated))


@contextmanager
def _assigned(defaults: Sequence[_Default]) -> Iterator[None]:
    """Copy defaults into their objects temporarily. If they stayed, the next write would have to store them."""
    try:
        for owner, name in defaults:
            vars(owner)[name] = getattr(owner, name)
        yield
    finally:
        for owner, name in defaults:
            vars(owner).pop(name, None)
