"""Decide which parts of the history a user may see. Today's rights count, also for old commits.

A statement's text is shown only if the user can read all the keys of its tables, and only while those tables have the
commit in their history. OF also accepts a dropped table, as long as the user could restore it.
"""

from __future__ import annotations

from bisect import bisect_right
from itertools import pairwise
from typing import Final, NamedTuple, Self

from kvql.errors import Error
from kvql.language.full_names import is_temporary
from kvql_server.catalog import schemas
from kvql_server.catalog.auth import Subject, rights_on
from kvql_server.catalog.records import NAMESPACE, SCHEMA, Namespace, decode
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Removed
from kvql_server.model.history_horizon import NEVER, Horizon, before_access
from kvql_server.model.permitted_key_ranges import Reach, prefix_end
from kvql_server.request.context import Call
from kvql_server.sql.history import retention
from kvql_server.sql.history.hidden_changes import first_hidden
from kvql_server.transaction import Transaction

_SINGLE_MAX: Final = 32
"""A search for the states of one key passes over the whole recent history. After so many, all keys are read at once."""


class Table(NamedTuple):
    """A namespace that the user may read, under its last name. ``reach`` is None if no key is hidden, and the user sees
    the commits after the revision ``since``."""

    name: str
    record: Namespace
    since: int
    reach: Reach | None = None
    horizon: Horizon | None = None
    """If access to some keys began later than to others, ``since`` is that of the earliest."""

    def hides(self, key: str, revision: int) -> bool:
        """Return whether the user may not see that a commit has changed a key."""
        if self.reach is not None and self.reach.hides(key):
            return True
        return self.horizon is not None and revision <= self.horizon.of(key)

    def shows_all_of(self, revision: int) -> bool:
        """Return whether the user may see all the changes that a commit has made here."""
        return self.reach is None and (self.horizon is None or revision > self.horizon.latest)

    @property
    def storage(self) -> str:
        return self.record.storage_of(self.name)


class Sight:
    """The existing and dropped namespaces that a user may read."""

    def __init__(self, transaction: Transaction, call: Call, subject: Subject) -> None:
        self.snapshot = transaction.snapshot
        self.subject = subject
        self.call = call
        self.tables: dict[str, Table] = {}
        """The namespaces by their storages."""
        self.existing: list[tuple[str, Namespace]] = []
        self._records: dict[str, list[Entry]] = {}
        """The states of the catalog's record for a key, oldest first."""
        self._whole: set[str] = set()
        """The prefixes all of whose keys were read into ``_records``."""
        self._transaction = transaction
        self._usable: dict[str, bool] = {}
        """Whether the user may use a schema."""

    @classmethod
    async def read(cls, transaction: Transaction, call: Call, subject: Subject | None = None) -> Self:
        """By default, the ``subject`` is the user of the call. CHECK ACCESS can name another."""
        sight = cls(transaction, call, subject or await call.access.subject(transaction, call.principal))
        async for key, dropped in call.access.dropped(transaction, call.principal):
            await call.work.turn()
            if not (sight.subject.is_admin or sight.subject.owns(dropped.namespace)):
                continue
            table = Table(key.partition("/")[2].rpartition("/")[0], dropped.namespace, dropped.namespace.since)
            sight.tables[table.storage] = table
        for name, record in await call.access.catalog.namespaces(transaction):
            await call.work.turn()
            rights = rights_on(sight.subject, record)
            if rights.right and not is_temporary(name):
                hides_keys = rights.reach is not None and rights.reach.reads is not None
                since = max(record.since, rights.published, 0 if rights.horizon is None else rights.horizon.earliest)
                table = Table(name, record, since, rights.reach if hides_keys else None, rights.horizon)
                sight.tables[table.storage] = table
                sight.existing.append((name, record))
                transaction.open(name, table.storage, rights.reach, record.conversion)
        return sight

    async def hidden_change(self, revisions: range, times: range = range(-NEVER, NEVER)) -> Error | None:
        """Return the error 72000 if some of these commits changed keys before the user's access to them began."""
        for storage, table in self.tables.items():
            if table.horizon is not None:
                pause = self.call.work.turn
                late = await first_hidden(self.snapshot, storage, table.record, table.horizon, revisions, pause, times)
                if late is not None:
                    return before_access(table.name, late.revision)
        return None

    def table_of(self, name: str, record: Namespace, revision: int) -> Table | None:
        """Return the namespace that had this record at a revision, if the user may see that commit."""
        table = self.tables.get(record.storage_of(name))
        if table is not None and table.record.since == record.since:
            return table if revision > table.since else None
        if record.view is not None and not is_temporary(name) and (self.subject.is_admin or self.subject.owns(record)):
            return Table(name, record, record.since)  # a dropped view leaves no record
        return None

    async def named(self, name: str, revision: int) -> list[Table | None]:
        """Return the namespaces that had a name before and after a commit. None stands for a hidden one."""
        states = await self._states(name)
        ends = {bisect_right(states, at, key=lambda entry: entry.revision) for at in (revision - 1, revision)}
        found = [states[end - 1] for end in sorted(ends) if end and not isinstance(states[end - 1], Removed)]
        return [self.table_of(name, decode(entry.value, Namespace), revision) for entry in found]

    async def last_name(self, name: str) -> str:
        """Return the name under which the commits of a namespace are listed, also if it was renamed or is a dropped
        view. Return "" if the user knows of none."""
        if any(table.name == name for table in self.tables.values()):
            return name
        for entry, later in reversed(list(pairwise(await self._states(name)))):
            if isinstance(entry, Removed):
                continue
            if table := self.table_of(name, decode(entry.value, Namespace), later.revision):
                return table.name
        return ""

    async def hides_schema(self, name: str, *, has_own_table: bool) -> bool:
        """Return whether a name is, or was, that of a schema which the user may not use. ``has_own_table`` says that a
        table which the user may read was in it."""
        if name not in self._usable:
            self._usable[name] = await schemas.may_use(self._transaction, self.subject, name)
        if self._usable[name]:
            return False
        if await schemas.schema(self._transaction, name) is not None:
            return not is_temporary(f"{name}.")
        states = [entry for entry in await self._states(name, SCHEMA) if not isinstance(entry, Removed)]
        if not states or has_own_table:
            return False
        return not schemas.decode(states[-1].value, schemas.SchemaRecord).gives(self.subject, schemas.USAGE)

    async def _states(self, name: str, prefix: str = NAMESPACE) -> list[Entry]:
        key = prefix + name
        if key not in self._records and prefix not in self._whole:
            if len(self._records) < _SINGLE_MAX:
                self._records[key] = []
                await self._read_states(key, key + "\0")
            else:
                await self._read_states(prefix, prefix_end(prefix))
                self._whole.add(prefix)
        return self._records.get(key, [])

    async def _read_states(self, start: str, end: str | None) -> None:
        found: dict[str, list[Entry]] = {}
        async for page in self.snapshot.history(SYSTEM_NAMESPACE, start, end):
            await self.call.work.turn()
            for key, entry in page:
                found.setdefault(key, []).append(entry)
        self._records |= found

    def shows_text(self, table: Table | None, revision: int, time: int) -> bool:
        """Return whether the user may read a text from this commit that names the namespace."""
        return table is not None and table.shows_all_of(revision) and self.is_kept(table, time)

    def is_kept(self, table: Table, time: int) -> bool:
        """Return whether the period of a namespace's history includes this time."""
        keep_us, bytes_max = retention.of(table.record, self.call.engine.history_defaults)
        return bytes_max > 0 and time > self.snapshot.time - self.snapshot.pause_us - keep_us
