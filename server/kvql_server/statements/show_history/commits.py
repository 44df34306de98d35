"""Describe one commit, as far as the user may see it.

In ``changes``, a schema change adds a field such as ``"definition": "altered"``, and a table whose history no longer
covers the commit has ``"history": "ended"``. In ``statements``, IMPORT and COPY appear as PUT, UPSERT or INSERT.
``session`` is a random ID for the connection, and ``system_user`` is the operating system user of an embedded process.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from kvql.language.full_names import is_temporary, schema_of
from kvql.language.names import exact
from kvql_server.catalog import schemas
from kvql_server.catalog.auth import is_of_catalog
from kvql_server.catalog.records import (
    DROPPED,
    NAMESPACE,
    NEVER_RESTORED,
    SCHEMA,
    SEQUENCES,
    TYPE,
    Dropped,
    Namespace,
    Sequence,
    decode,
    first_name,
)
from kvql_server.engines.base import SYSTEM_NAMESPACE, Change, Summary
from kvql_server.engines.definitions import ERASED_KEY
from kvql_server.engines.entries import Meta
from kvql_server.model import commit_statement_format
from kvql_server.statements.show_history.history_visibility import Sight, Table

ERASED_TABLE: Final = "(table)"
"""Stands in ``Commit.changes`` for a table that was erased, because its name was erased with it."""
_NAME: Final = r'"(?:[^"]|"")*"|\w+'
_SCHEMA_NAME: Final = re.compile(rf"SET SCHEMA (?P<target>{_NAME})|(?P<qualifier>{_NAME})\.|{_NAME}")


class Commit(NamedTuple):
    """``changes`` has, for each table, its counts that are not 0, and what happened to its ``definition``."""

    revision: int
    meta: Meta
    changes: dict[str, dict[str, Any]]
    statements: str
    sight: Sight
    tables: list[Table]
    """The tables whose pairs it has changed."""


def fullest(parts: Mapping[str, Summary]) -> Summary:
    """Return the part that says most about its commit. An erased change lacks the comment, and the definitions lack the
    statements if a table of the commit was purged."""
    if len(parts) == 1:
        return next(iter(parts.values()))
    return max(parts.values(), key=lambda part: (bool(part.meta.comment), len(part.meta.statements)))


async def described(sight: Sight, parts: Mapping[str, Summary], of: str) -> Commit | None:
    """Return the commit that has these parts in its storages. Return None if the user sees nothing of it, or nothing
    in the namespace ``of``."""
    first = fullest(parts)
    changes: dict[str, dict[str, Any]] = {}
    for storage, summary in parts.items():
        if storage != SYSTEM_NAMESPACE:
            table = sight.tables[storage]
            for kind, count in (await _counts(sight, table, summary)).items():
                if count:
                    own = changes.setdefault(table.name, {})
                    own[kind] = own.get(kind, 0) + count
    definitions = _Definitions(sight, first.revision)
    if SYSTEM_NAMESPACE in parts:
        await definitions.read()
    for name, event in definitions.events.items():
        changes.setdefault(name, {})["definition"] = event
    if not changes or (of and of not in changes):
        return None
    for name in await _ended(sight, parts, definitions):
        changes.setdefault(name, {})["history"] = "ended"
    tables = [sight.tables[storage] for storage in parts if storage != SYSTEM_NAMESPACE]
    return Commit(first.revision, first.meta, changes, await _statements(sight, first, definitions), sight, tables)


async def _counts(sight: Sight, table: Table, summary: Summary) -> Mapping[str, int]:
    removed = "expired" if summary.expired else "deleted"
    if table.shows_all_of(summary.revision):
        erased = {"erased": summary.erased}
        return {"inserted": summary.inserted, "updated": summary.updated, removed: summary.deleted} | erased
    counts = Counter[str]()
    async for page in sight.snapshot.changes(table.storage, summary.revision - 1, summary.revision):
        await sight.call.work.turn()
        for change in page:
            if not table.hides(change.key, summary.revision):
                counts[removed if change.entry is None else "inserted" if change.previous is None else "updated"] += 1
    return counts


async def _ended(sight: Sight, parts: Mapping[str, Summary], definitions: _Definitions) -> list[str]:
    """Return the tables that a commit has changed, but whose history no longer has it."""
    commit = next(iter(parts.values()))
    names = [table.name for table in definitions.tables if not sight.is_kept(table, commit.meta.time)]
    for storage in commit_statement_format.storages_in(commit.meta.statements):
        table = sight.tables.get(storage)
        if storage not in parts and table is not None and table.reach is None and table.since < commit.revision:
            oldest, _ = await sight.call.engine.find_oldest(storage)
            if oldest >= commit.revision:  # otherwise its writes changed nothing
                names.append(table.name)
    return names


async def _statements(sight: Sight, summary: Summary, definitions: _Definitions) -> str:
    """Return the statements of which the user may read all names."""

    async def may_read(name: str) -> bool:
        if name == commit_statement_format.UNNAMED:
            return bool(definitions.events) and not definitions.has_hidden
        tables = await sight.named(name, summary.revision)
        if not tables and is_of_catalog(name):
            return True
        return all(
            sight.shows_text(one, summary.revision, summary.meta.time)
            for one in tables or [definitions.created.get(name)]
        )

    lines = commit_statement_format.parsed(summary.meta.statements)
    hidden = {name for line in lines for name in line.names if not await may_read(name)}
    if hidden:  # an index of a hidden table leaves no other trace if the commit also drops it
        hidden.add(commit_statement_format.UNNAMED)
    texts = [
        line.text
        for line in lines
        if hidden.isdisjoint(line.names) and not await _names_hidden_schema(sight, line, summary.meta)
    ]
    if len(texts) < len(lines) and commit_statement_format.CUT in texts:  # it would show how long the hidden ones are
        texts.remove(commit_statement_format.CUT)
    return "; ".join(texts)


async def _names_hidden_schema(sight: Sight, line: commit_statement_format.Line, meta: Meta) -> bool:
    """Return whether a text names a schema that does not exist for the user, for example in the type of a cast.

    A line lists only its tables, so this reads the text. The author has written these names, and may see them.
    """
    if sight.subject.is_admin or meta.user == sight.subject.name:
        return False
    of_tables = set(map(schema_of, line.names))
    for found in _SCHEMA_NAME.finditer(line.text):
        name = exact(found["target"] or found["qualifier"] or "")
        if name and await sight.hides_schema(name, has_own_table=name in of_tables):
            return True
    return False


class _Named(NamedTuple):
    name: str
    record: Namespace


class _Definitions:
    """The changes of one commit in the catalog."""

    def __init__(self, sight: Sight, revision: int) -> None:
        self._sight = sight
        self._revision = revision
        self.events: dict[str, str] = {}
        """A word such as ``created`` for each table, view or sequence."""
        self.created: dict[str, Table] = {}
        """The new tables by their first names. The commit may have renamed or dropped them."""
        self.tables: list[Table] = []
        self.has_hidden = False

    async def read(self) -> None:
        before: dict[str, _Named] = {}
        after: dict[str, _Named] = {}
        restored: set[str] = set()
        dropped: list[Namespace] = []
        sequences: list[Change] = []
        async for page in self._sight.snapshot.changes(SYSTEM_NAMESPACE, self._revision - 1, self._revision):
            for change in page:
                await self._sight.call.work.turn()
                if is_temporary(change.key.partition("/")[2]):
                    continue
                if change.key == ERASED_KEY:
                    if self._sight.subject.is_admin:
                        self.events[ERASED_TABLE] = "erased"
                elif change.key.startswith((SCHEMA, TYPE)):
                    self._add_owned(change)
                elif change.key.startswith(NAMESPACE):
                    before |= _by_storage(change.key, change.previous)
                    after |= _by_storage(change.key, change.entry)
                elif change.key.startswith(DROPPED) and change.previous is not None:
                    restored.add(decode(change.previous.value, Dropped).namespace.storage)
                elif change.key.startswith(DROPPED):
                    dropped.append(decode(change.entry.value, Dropped).namespace)
                elif change.key.startswith(SEQUENCES):
                    sequences.append(change)
        for storage, last in (before | after).items():
            event = "restored" if storage in restored else _event(before.get(storage), after.get(storage))
            if event:
                self._add_table(self._sight.table_of(*last, self._revision), event)
        for record in dropped:
            if record.storage not in before and (table := self._sight.table_of("", record, self._revision)):
                self.created.setdefault(first_name(table.storage), table)
        for change in sequences:
            await self._add_sequence(change)

    def _add_table(self, table: Table | None, event: str) -> None:
        if table is None:
            self.has_hidden = True
            return
        self.tables.append(table)
        self.events[table.name] = "replaced" if table.name in self.events else event
        if event == "created":
            self.created[first_name(table.storage)] = table

    def _add_owned(self, change: Change) -> None:
        """Add a schema or an enum. Only its owner and administrators see its changes."""
        record = schemas.decode((change.entry or change.previous).value, schemas.SchemaRecord)
        if record.machine or change.key == f"{SCHEMA}public":
            return
        if self._sight.subject.is_admin or record.belongs_to(self._sight.subject):
            event = "dropped" if change.entry is None else "created" if change.previous is None else "altered"
            self.events[change.key.replace("/", " ", 1)] = event
        else:
            self.has_hidden = True

    async def _add_sequence(self, change: Change) -> None:
        sequence = decode((change.entry or change.previous).value, Sequence)
        subject = self._sight.subject
        if sequence.table:
            for table in await self._sight.named(sequence.table, self._revision) or [None]:
                if table is None or table.name not in self.events:
                    self._add_table(table, "altered")
        elif subject.is_admin or (sequence.owner, sequence.owner_id) in subject.names:
            event = "dropped" if change.entry is None else "created" if change.previous is None else "altered"
            self.events[change.key.removeprefix(SEQUENCES)] = event
        else:
            self.has_hidden = True


def _by_storage(key: str, entry: Any) -> dict[str, _Named]:
    if entry is None:
        return {}
    name = key.removeprefix(NAMESPACE)
    record = decode(entry.value, Namespace)
    return {record.storage_of(name): _Named(name, record)}


def _event(old: _Named | None, new: _Named | None) -> str:
    if old is None:
        return "created"
    if new is None:
        return "dropped"
    if old.name != new.name:
        return "renamed"
    return "" if _own_parts(old.record) == _own_parts(new.record) else "altered"


def _own_parts(record: Namespace) -> tuple[object, ...]:
    """Return the definition in a record: no rights, and no references from other namespaces, which may be hidden."""
    options = {name: value for name, value in record.options.items() if name not in NEVER_RESTORED}
    query = record.query and record.query.query
    storage = record.unlogged, record.tuning
    return record.fields, record.constraints, record.indexes, query, record.comment, options, storage
