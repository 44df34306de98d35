"""Give a replica the keys and values that ``SELECT key, value`` returns (``WatchCommand.replica``).

They differ from those of the pairs only in a table whose columns have these names.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final
from zlib import crc32

from kvql import errors
from kvql.language.names import RESERVED
from kvql_server.catalog.records import Field, Namespace
from kvql_server.engines.base import Change, Commit, Page
from kvql_server.sql.expressions import Builder, batch_function_builder
from kvql_server.sql.history.commits import PURGED

Row = tuple[Any, ...]
More = Callable[[Any], Row]
"""Returns the further columns of an event for an entry."""
_KEY_TYPES: Final = ("text", "varchar")
"""The types that compare a text as Python does."""


def shape_of(namespace: str, record: Namespace) -> int:
    """Return a number that changes whenever the pairs of a replica may change without events."""
    named = _named_fields(record)
    if not named:
        return crc32(record.storage_of(namespace).encode())
    last_change = max([change.revision for change in record.changes], default=0)
    facts = record.storage_of(namespace), named, last_change, _has_unique_keys(record)
    return crc32(repr(facts).encode())


def check_shape(namespace: str, record: Namespace, before: int) -> None:
    if shape_of(namespace, record) != before:
        raise errors.error(errors.COMPACTED, f"table {namespace} has changed", hint="reload the replica")


def _named_fields(record: Namespace) -> list[Field]:
    return [field for field in record.fields if field.name.lower() in RESERVED]


def _has_unique_keys(record: Namespace) -> bool:
    """Return whether the name ``key`` gives each row a text of its own."""
    unique = [index.paths for index in record.indexes if index.unique and not index.condition]
    return all(
        field.type in _KEY_TYPES and field.not_null and ((field.name,),) in unique
        for field in record.fields
        if field.name.lower() == "key"
    )


class NamedColumns:
    """Makes the events of a table that has a column ``key`` or ``value``, for the keys that start with ``prefix``."""

    def __init__(self, builder: Builder, more: More, prefix: str) -> None:
        self._prefix = prefix
        self._more = more
        scope = builder.scope
        items = [builder.column(scope.find((name,)), scope.columns, is_bare=True) for name in ("key", "value")]
        self._read = batch_function_builder.page_function(builder, batch_function_builder.cells(builder, items))

    def initial(self, page: Page, revision: int) -> list[Row]:
        pairs = zip(self._read(page), page.entries, strict=True)
        return self._chosen(
            [("INITIAL", revision, key, None, value, None, *self._more(entry)) for (key, value), entry in pairs]
        )

    def changed(self, changes: Sequence[tuple[Commit, Change]]) -> list[Row]:
        """Return the events for changes of rows. A row that gets another key is removed under its old one."""
        out: list[Row] = []
        for commit, change in changes:
            if change.previous is PURGED:  # its columns are erased
                raise errors.error(errors.COMPACTED, "a row was purged", hint="reload the replica")
            old_key, _ = self._of(change.key, change.previous)
            key, value = self._of(change.key, change.entry)
            if old_key not in (None, key):
                event = "EXPIRE" if change.expired else "DELETE"
                out.append((event, commit.revision, old_key, None, None, None, *self._more(change.previous)))
            if key is not None:
                event = "UPDATE" if key == old_key else "PUT"
                out.append((event, commit.revision, key, None, value, None, *self._more(change.entry)))
        return self._chosen(out)

    def _chosen(self, events: list[Row]) -> list[Row]:
        return [event for event in events if event[2].startswith(self._prefix)] if self._prefix else events

    def _of(self, key: str, entry: Any) -> Row:
        return (None, None) if entry is None else self._read(Page([key], [entry]))[0]


def named_columns(namespace: str, record: Namespace, builder: Builder, more: More, prefix: str) -> NamedColumns | None:
    """Return None if no column hides a part of the pair. Raise 0A000 if the rows cannot be found by ``key``."""
    if not _has_unique_keys(record):
        raise errors.error(
            errors.NOT_SUPPORTED,
            f'table {namespace} cannot be replicated, because its column "key" is not a unique text column',
            hint="declare the column as text PRIMARY KEY, or as text NOT NULL UNIQUE",
        )
    return NamedColumns(builder, more, prefix) if _named_fields(record) else None
