"""Read the definitions of one revision, by identities that a change of name does not affect."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import Generic, NamedTuple, TypeAlias, TypeVar

from kvql.language.full_names import PUBLIC, is_temporary
from kvql_server.catalog import schemas
from kvql_server.catalog.records import (
    DROPPED,
    NAMESPACE,
    SCHEMA,
    SEQUENCES,
    TYPE,
    Dropped,
    Namespace,
    Sequence,
    decode_entry,
)
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Page
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request.running_request import Work
from kvql_server.transaction import Transaction

T = TypeVar("T")
Id: TypeAlias = tuple[str, int]
"""The storage of a table, view or namespace, and the revision before its creation."""
Scan: TypeAlias = Callable[[str, str, str | None], AsyncIterator[Page]]


class Sides(NamedTuple, Generic[T]):
    """The three inputs of a merge."""

    before: T
    after: T
    now: T


class Relation(NamedTuple):
    """A table, view or namespace. ``key`` is that of its record, if it was dropped."""

    name: str
    record: Namespace
    key: str = ""

    @property
    def storage(self) -> str:
        return self.record.storage_of(self.name)

    @property
    def id(self) -> Id:
        return self.record.identity(self.name)

    @property
    def title(self) -> str:
        return f"{self.record.noun} {self.name}"


class Definitions:
    """The definitions at one revision. Sequences are listed by name."""

    def __init__(self) -> None:
        self.live: dict[Id, Relation] = {}
        self.named: dict[str, Relation] = {}
        self.dropped: dict[Id, Relation] = {}
        """The namespaces that can still be restored."""
        self.sequences: dict[str, Sequence] = {}
        self.schemas: dict[str, schemas.SchemaRecord] = {}
        self.enums: dict[str, schemas.EnumRecord] = {}

    def stored(self, id: Id) -> Relation | None:
        return self.live.get(id) or self.dropped.get(id)


async def read(scan: Scan, now: int, work: Work) -> Definitions:
    """Read the definitions with the ``scan`` of a snapshot or a transaction."""

    async def records(prefix: str) -> AsyncIterator[tuple[str, Entry]]:
        async for key, entry in work.each(scan(SYSTEM_NAMESPACE, prefix, prefix_end(prefix))):
            if not is_temporary(key.removeprefix(prefix)):
                yield key.removeprefix(prefix), entry

    found = Definitions()
    async for name, entry in records(NAMESPACE):
        relation = Relation(name, decode_entry(entry, Namespace))
        found.live[relation.id] = found.named[name] = relation
    async for key, entry in records(DROPPED):
        dropped = decode_entry(entry, Dropped)
        if dropped.until > now:
            relation = Relation(key.rpartition("/")[0], dropped.namespace, DROPPED + key)
            found.dropped[relation.id] = relation
    async for name, entry in records(SEQUENCES):
        found.sequences[name] = decode_entry(entry, Sequence)
    async for name, entry in records(SCHEMA):
        if not (record := schemas.decode(entry.value, schemas.SchemaRecord)).machine and name != PUBLIC:
            found.schemas[name] = record
    async for name, entry in records(TYPE):
        found.enums[name] = schemas.decode(entry.value, schemas.EnumRecord)
    return found


async def may_have_changed(scan: Scan, before: int, last: int, work: Work) -> bool:
    """Return whether a definition that may have existed at the revision ``last`` was written after ``before``."""
    for prefix in (NAMESPACE, DROPPED, SEQUENCES):
        async for _, entry in work.each(scan(SYSTEM_NAMESPACE, prefix, prefix_end(prefix))):
            if entry.revision > before and not _is_newer(prefix, entry, last):
                return True
    return False


def _is_newer(prefix: str, entry: Entry, revision: int) -> bool:
    """Return whether a record describes something that was created after a revision."""
    if prefix == SEQUENCES:
        return entry.version == 1 and entry.revision > revision
    record = decode_entry(entry, Dropped).namespace if prefix == DROPPED else decode_entry(entry, Namespace)
    return record.since >= revision


def open_table(transaction: Transaction, name: str, record: Namespace) -> None:
    """Let the transaction read and write all rows of a table, with the columns of this record."""
    transaction.open(name, record.storage_of(name), None, record.conversion)
    if record.is_secret:
        transaction.names.secrets.setdefault(name, {})
    if record.has_collections:
        transaction.writing.watch_heads(record.storage_of(name))
