"""Open the states for SHOW DIFF TRANSACTION: each namespace as the transaction found it, and with its writes.

In a serializable transaction, the old values count as read.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Hashable
from functools import cache

from kvql.language.full_names import is_temporary
from kvql_server.catalog.auth import Rights
from kvql_server.catalog.records import Namespace
from kvql_server.collections.rows import key_in
from kvql_server.engines.base import SYSTEM_NAMESPACE, Change, members_storage
from kvql_server.request.context import Call
from kvql_server.request.running_request import Work
from kvql_server.sql.history import as_of
from kvql_server.sql.operators.tables import GUARDED_MAX, Table
from kvql_server.statements.diff import definitions
from kvql_server.statements.diff.definitions import Named, Redefinition
from kvql_server.statements.diff.pairs import States
from kvql_server.transaction import Transaction
from kvql_server.transaction.interfaces import Decided
from kvql_server.transaction.opened_namespaces import Names
from kvql_server.transaction.schema_converting_snapshot import as_stored, converted
from kvql_server.transaction.write_set import Own, in_memory


class Uncommitted:
    """The changes that a transaction has made so far. Call ``prepare`` first; later writes don't change the states.

    The caller must hold a share of the transaction's snapshot while it reads them.
    """

    def __init__(self, transaction: Transaction, call: Call) -> None:
        self._transaction = transaction
        # Reading the whole catalog must neither cause conflicts, nor change which tables the transaction has open.
        self.reader = transaction.pinned(Names())
        self._call = call
        self.states: list[States] = []
        self.redefinitions: list[Redefinition] = []
        self.used: list[tuple[str, Namespace]] = []
        """The existing tables whose changes are shown."""

    async def prepare(self) -> None:
        call = self._call
        writes = self._transaction.writes
        changes = await self._catalog_changes()
        redefined = definitions.tables_in(changes)
        written: dict[Hashable, tuple[Named | None, Named | None]] = {
            record.identity(name): (Named(name, record), Named(name, record))
            for name, record in await call.access.catalog.namespaces(self.reader)
            if writes.of(record.storage_of(name)) or record.storage_of(name) in writes.cleared
        }
        tables = [(new or old, old, new) for old, new in {**written, **redefined}.values()]
        for last, old, new in sorted(tables, key=lambda table: _order(table[0])):
            await call.work.turn()
            assert last is not None
            rights = await self._rights(last)
            if rights.right and last.record.view is None and not is_temporary(last.name):
                await self._add(last, old, new, rights)
        subject = await call.access.subject(self.reader, call.principal)
        self.redefinitions = await definitions.redefinitions(call, subject, changes, self._shown_name)

    async def _catalog_changes(self) -> list[Change]:
        twin = self.reader
        keys = sorted(
            [key for key in in_memory(twin.writes.of(SYSTEM_NAMESPACE)) if key.startswith(definitions.PREFIXES)]
        )
        before = await twin.snapshot.get_many(SYSTEM_NAMESPACE, keys)
        after = await twin.get_many(SYSTEM_NAMESPACE, keys)
        return [Change(key, new, old) for key, old, new in zip(keys, before, after, strict=True) if old or new]

    async def _rights(self, table: Named) -> Rights:
        access = self._call.access
        subject = await access.subject(self.reader, self._call.principal)
        return await access.rights(self.reader, self._call.principal, subject, *table)

    async def _shown_name(self, table: Named) -> str | None:
        return table.name if (await self._rights(table)).right else None

    async def _add(self, last: Named, old: Named | None, new: Named | None, rights: Rights) -> None:
        twin = self.reader
        name = last.name
        storage = last.record.storage_of(name)
        before = None
        if old is not None:
            # This is the transaction's own snapshot, which works even without a history. Its owner closes it.
            snapshot = converted(as_stored(twin.snapshot), storage, old.record.conversion)
            reader = as_of.AsOf(self._call, snapshot, storage, old.record.since, old.record, rights.reach)
            before = Table(twin, name, old.record, reader, 0)
        if new is None:
            self.states.append(States(twin, name, before, None))
            await self._guard(name, storage, None, rights)
            return
        twin.open(name, storage, rights.reach, new.record.conversion)
        self._transaction.names.opened[name] = rights.reach  # a cursor checks these rights before each fetch
        self.used.append(new)
        after = Table(twin, name, new.record, twin, 0)
        own = after.freeze()
        # A change of columns alters rows without writing them. It has no revision until it is committed.
        has_same_columns = all(change.revision for change in new.record.changes)
        written = own.writes if old is not None and has_same_columns and not own.cleared else None
        keys = None if written is None else WrittenKeys(written)
        members = _by_collection(twin.reading.decided(members_storage(storage)))
        self.states.append(States(twin, name, before, after, keys, members))
        if old is not None:
            await self._guard(name, storage, written, rights)

    async def _guard(self, name: str, storage: str, written: Own | None, rights: Rights) -> None:
        """Make the commit depend on the old values that the result shows, as it does on those that SELECT returns.

        Most writes have read their old values already, but UPSERT and TRUNCATE haven't.
        """
        transaction = self._transaction
        if not transaction.guards.is_tracked or transaction.reads_committed:
            return
        if isinstance(written, dict) and len(written) <= GUARDED_MAX:
            visible = [key for key in written if rights.reach is None or not rights.reach.hides(key)]
            async for keys in self._call.work.pieces(visible):
                await transaction.reading.earlier_values(storage, keys, dict.fromkeys(keys))
        elif transaction.storage(name) == storage:
            transaction.guard(name)


def _order(table: Named | None) -> tuple[str, int]:
    """Sort as SHOW DIFF REVISION does: by name, and a dropped table before its successor."""
    assert table is not None
    return table.name, table.record.since


class WrittenKeys:
    """The keys that a transaction has written to one namespace."""

    def __init__(self, writes: Own) -> None:
        self._writes = writes

    async def keys(self, work: Work) -> AsyncIterator[list[str]]:
        if isinstance(self._writes, dict):
            async for some in work.pieces(sorted(self._writes)):
                yield list(some)
            return
        for spilled, _ in self._writes.pages():
            await work.turn()
            yield list(spilled)


def _by_collection(members: Decided) -> Callable[[str], Decided]:
    """Return a function that gives the writes to one collection, because a scan passes over all writes in memory."""

    @cache
    def grouped() -> dict[str, Own]:
        found: dict[str, Own] = {}
        for key, write in in_memory(members.writes).items():
            found.setdefault(key_in(key), {})[key] = write
        return found

    def of_key(key: str) -> Decided:
        return members._replace(writes=grouped().get(key, {})) if isinstance(members.writes, dict) else members

    return of_key
