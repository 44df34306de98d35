"""Open the states before and after some commits, in each namespace that the user may read."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from typing import NamedTuple, Self

from kvql import errors
from kvql.language.names import listed
from kvql.result import Notice, WarningNotice
from kvql_server.catalog.records import DROPPED, NAMESPACE, Dropped, Namespace, decode
from kvql_server.engines.base import SYSTEM_NAMESPACE, Change
from kvql_server.model.commit_statement_format import storages_in
from kvql_server.sql.history import as_of, erased
from kvql_server.sql.operators.tables import Table
from kvql_server.statements.diff import definitions
from kvql_server.statements.diff.definitions import Named, Redefinition
from kvql_server.statements.diff.pairs import Span, States
from kvql_server.statements.show_history import history_visibility
from kvql_server.transaction import Transaction
from kvql_server.transaction.schema_converting_snapshot import as_it_was


def has_same_columns(record: Namespace, after: int, until: int) -> bool:
    """Return whether no change of columns lies between two revisions. It alters rows without writing them."""
    return not any(after < change.revision <= until for change in record.changes)


class Run(NamedTuple):
    """The commits after the revision ``before`` and up to ``last``, and whether a table existed at these revisions."""

    before: int
    last: int
    existed: bool = True
    exists: bool = True


def states_of(
    transaction: Transaction,
    visible: history_visibility.Sight,
    table: history_visibility.Table,
    run: Run,
    closing: ExitStack,
) -> States:
    """Open a table before and after some commits. ``closing`` closes both states."""
    call = visible.call

    def state(revision: int) -> Table:
        snapshot = call.engine.snapshot(revision, as_of.AS_COMMITTED, call.work.turn)
        snapshot = as_it_was(snapshot, table.storage, table.record.conversion)
        reader = as_of.AsOf(call, snapshot, table.storage, table.record.since, table.record, table.reach)
        closing.callback(reader.close)
        return Table(transaction, table.name, table.record, reader, 0)

    # a dropped namespace can have the name of another one
    transaction.open(table.name, table.storage, table.reach, table.record.conversion)
    old = state(run.before) if run.existed else None
    new = state(run.last) if run.exists else None
    span = None
    if old and new and has_same_columns(table.record, run.before, run.last):
        span = Span(visible.snapshot, table.storage, (run.before, run.last))
    return States(transaction, table.name, old, new, span)


class CatalogChanges:
    """The changes of the catalog between two revisions."""

    def __init__(self, visible: history_visibility.Sight, before: int, last: int) -> None:
        self._sight = visible
        self._before = before
        self._last = last
        self._changes: list[Change] = []
        self.existence: dict[str, set[int]] = {}
        """For each storage whose definition has changed: those of the two revisions at which it existed. The pairs of a
        dropped namespace stay in the storage, so the history of the storage does not show this."""

    @classmethod
    async def read(cls, visible: history_visibility.Sight, before: int, last: int) -> Self:
        made = cls(visible, before, last)
        oldest, _ = await visible.call.engine.find_oldest(SYSTEM_NAMESPACE)
        if oldest < last:
            async for page in visible.snapshot.changes(SYSTEM_NAMESPACE, max(oldest, before), last):
                for change in page:
                    await visible.call.work.turn()
                    made._add(change)
        return made

    def _add(self, change: Change) -> None:
        if change.key.startswith(definitions.PREFIXES):
            self._changes.append(change)
        for revision, entry in ((self._before, change.previous), (self._last, change.entry)):
            if entry is not None and change.key.startswith(NAMESPACE):
                storage = decode(entry.value, Namespace).storage_of(change.key.removeprefix(NAMESPACE))
                self.existence.setdefault(storage, set()).add(revision)
            elif entry is not None and change.key.startswith(DROPPED):
                self.existence.setdefault(decode(entry.value, Dropped).namespace.storage, set())

    def exists(self, storage: str, revision: int) -> bool:
        """Return whether a table existed at one of the two revisions. One without a change counts as existing."""
        return storage not in self.existence or revision in self.existence[storage]

    async def redefinitions(self) -> list[Redefinition]:
        return await definitions.redefinitions(self._sight.call, self._sight.subject, self._changes, self._shown_name)

    async def _shown_name(self, named: Named) -> str | None:
        table = self._sight.table_of(*named, self._last)
        # nobody may see a definition from before their access began
        if table is None or table.since > max(self._before, table.record.since):
            return None
        return table.name


class Commits:
    """The commits from ``first`` to ``last``. Call ``prepare`` first."""

    def __init__(self, transaction: Transaction, visible: history_visibility.Sight, first: int, last: int) -> None:
        check_numbers(first, last, transaction.revision)
        self._transaction = transaction
        self._sight = visible
        self._call = visible.call
        self._before = first - 1
        self._last = last
        self._tables: list[history_visibility.Table] = []
        self._storages: list[str] | None = None
        """For a single commit that has recorded them: its storages, if they are several."""
        self._catalog = CatalogChanges(visible, self._before, last)
        self.redefinitions: list[Redefinition] = []

    async def prepare(self) -> list[Notice]:
        """Find the changed namespaces, and name those whose history has ended. Raise 72000 if there are no others."""
        if (error := await self._sight.hidden_change(range(self._before + 1, self._last + 1))) is not None:
            raise error
        self._catalog = await CatalogChanges.read(self._sight, self._before, self._last)
        self.redefinitions = await self._catalog.redefinitions()
        ended: list[tuple[history_visibility.Table, int]] = []
        erased_changes = 0
        for table in sorted(self._sight.tables.values(), key=lambda one: (one.name, one.since)):
            await self._call.work.turn()
            if table.since >= self._last or table.record.view is not None:
                continue
            oldest, _ = await self._call.engine.find_oldest(table.storage)
            if oldest > self._start(table):
                ended.append((table, oldest))
            elif await self._is_written(table) or table.storage in self._catalog.existence:
                self._tables.append(table)
                erased_changes += await self._count_erased(table)
        notices = [erased.skipped(erased_changes)] if erased_changes else []
        if ended and not (self._tables or self.redefinitions):
            table, oldest = ended[0]
            raise as_of.compacted(self._call, table.name, table.record, f"revision {self._before}", oldest)
        if self._storages is not None:  # for a user with hidden keys, the notice must not depend on them
            ended = [(table, oldest) for table, oldest in ended if table.storage in self._storages or table.reach]
        if ended:
            names = listed([table.name for table, _ in ended])
            notices.append(
                WarningNotice(
                    f"some namespaces were not compared, because their history does not go back that far: {names}"
                )
            )
        return notices

    def states(self, closing: ExitStack) -> Iterator[States]:
        """Yield the states of each namespace. They stay open until the next ones, or until ``closing`` ends."""
        opened = closing.enter_context(ExitStack())
        for table in self._tables:
            existed = self._catalog.exists(table.storage, self._before)
            exists = self._catalog.exists(table.storage, self._last)
            run = Run(self._start(table), self._last, existed, exists)
            yield states_of(self._transaction, self._sight, table, run, opened)
            opened.close()

    def _start(self, table: history_visibility.Table) -> int:
        return max(self._before, table.since)

    async def _is_written(self, table: history_visibility.Table) -> bool:
        async for page in self._sight.snapshot.commits(table.storage, self._start(table), self._last):
            await self._call.work.turn()
            if page:
                if self._last == self._before + 1 and (statements := page[0].meta.statements):
                    self._storages = storages_in(statements)
                return True
        return False

    async def _count_erased(self, table: history_visibility.Table) -> int:
        count = 0
        if table.reach is None and await erased.last(self._transaction) > self._before:
            async for page in self._sight.snapshot.commits(table.storage, self._start(table), self._last):
                await self._call.work.turn()
                count += sum([commit.erased for commit in page])
        return count


def check_numbers(first: int, last: int, newest: int) -> None:
    if not first:
        raise errors.error(errors.INVALID, "revision 0 is not a commit", hint="SHOW HISTORY lists the commits")
    if last < first:
        hint = f"use SHOW DIFF REVISION {last} TO {first}"
        raise errors.error(errors.INVALID, "the older revision must come first", hint=hint)
    if last > newest:
        hint = f"the latest is revision {newest}"
        raise errors.error(errors.INVALID, f"revision {last} is in the future", hint=hint)
