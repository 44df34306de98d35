"""Commit many short commands on the pairs of one namespace at once, each as a commit of its own.

The commands read one snapshot and the writes of the commands before them. Then the engine gets all commits in one call,
under the guard that nothing that was read has changed. So history, watches and versions are the same as if the commands
had been sent one by one. If a write breaks a rule or a guard fails, nothing is committed, and they must be carried out
alone. A quota is checked for the whole chain: if its result fits, the states in between need not.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kvql.errors import Error
from kvql_server.catalog.auth import WRITE
from kvql_server.catalog.records import Namespace
from kvql_server.engines import base
from kvql_server.engines.base import Absent, Delete, Entry, Put, Unchanged
from kvql_server.model.key_ranges import denied
from kvql_server.request.context import Call
from kvql_server.request.errors import NotAdmitted
from kvql_server.sql.history import texts
from kvql_server.statements.write import committing, runs
from kvql_server.statements.write.runs import DEFAULT_TTL
from kvql_server.transaction import Transaction


class NotCommitted(Exception):
    """Raised if no command of a chain was committed, because of a conflict, a rule or a limit."""


async def begin(transaction: Transaction, call: Call) -> Chain | None:
    """Begin a chain in the namespace of the request, or return None if its commands must be carried out alone. The
    transaction is only read."""
    try:
        record = await call.access.find(transaction, call.principal, call.request.namespace, WRITE)
    except Error:
        return None
    if record is None or record.fields or not call.engine.abilities.commits_many:
        return None
    if any(index.unique for index in record.indexes):  # it could refuse a write that later commands have seen
        return None
    return Chain(transaction, call, record)


class Chain:
    """The pairs that the commands of a chain see. Call ``end_command`` after each, and ``commit`` after the last."""

    def __init__(self, transaction: Transaction, call: Call, record: Namespace) -> None:
        self._transaction = transaction
        self._call = call
        self._record = record
        self._name = call.request.namespace
        self._storage = record.storage_of(self._name)
        self._reach = transaction.reach(self._name)
        self.default_end = call.expires_at(record.options.get(DEFAULT_TTL, 0))
        """The time at which a new pair expires by the namespace's default, or None."""
        self._entries: dict[str, Any] = {}
        """The pairs that earlier commands have read or written. A ``Put`` stands for the entry that it will make:
        commands read only the value and the time of expiry."""
        self._guards = committing.relied(call, transaction.revision)
        self._writes: list[Put | Delete] = []
        """The writes of the running command."""
        self._commits: list[base.Transaction] = []

    @property
    def record(self) -> Namespace:
        return self._record

    async def get(self, key: str) -> Entry | None:
        entry: Entry | None = self._entries.get(key)
        if key in self._entries or (self._reach is not None and self._reach.hides(key)):
            return entry
        entry = self._entries[key] = await self._transaction.get(self._name, key)
        storage = self._storage
        self._guards.append(Absent(storage, key) if entry is None else Unchanged(storage, key, entry.revision))
        return entry

    def put(self, key: str, value: Any, expires_at: int | None, facts: str = "") -> None:
        self._writes.append(Put(self._storage, key, value, expires_at, facts))

    async def delete(self, keys: Sequence[str]) -> int:
        """Delete those of the pairs that exist, and return their number."""
        found = [key for key in dict.fromkeys(keys) if await self.get(key) is not None]
        if self._reach is not None and not all(map(self._reach.may_write, found)):
            raise denied(self._name)
        self._writes += [Delete(self._storage, key) for key in found]
        return len(found)

    def end_command(self, name: str) -> None:
        """Make the writes of the running command one commit, and show them to the following commands."""
        if writes := self._writes:
            self._writes = []
            line = texts.plain(self._name, name)
            origin = self._call.lane.origin
            commit = base.Transaction(
                (), writes, self._transaction.user, origin.comment, statements=line, origin=origin.text
            )
            self._commits.append(commit)
            for write in writes:
                self._entries[write.key] = write if type(write) is Put else None

    def undo_command(self) -> None:
        """Forget the writes of the running command."""
        self._writes.clear()

    async def commit(self) -> None:
        """Commit the writes of all commands that have ended, or raise ``NotCommitted``."""
        if not self._commits:
            return
        call = self._call
        puts = [write for commit in self._commits for write in commit.writes if type(write) is Put]
        run = runs.Run(runs.UPSERT, [put.key for put in puts], [put.value for put in puts], None, 0, stop=True)
        if puts and runs.check(self._transaction, call, run, self._name, self._record):
            raise NotCommitted
        writes = [write for commit in self._commits for write in commit.writes]
        if self._record.has_collections:
            await self._refuse_heads(list({write.key for write in writes if not isinstance(write, base.Clear)}))
        self._transaction.close()  # while its snapshot is open, the engine must keep all replaced values
        try:
            async with call.admitted(writes, has_locks=False):
                call.work.check()
                last = (await call.engine.commit_many(self._commits, self._guards))[-1]
        except (NotAdmitted, base.Outdated, base.StoreFull, Error):
            raise NotCommitted from None
        assert isinstance(last, int)  # these commits have no guards of their own
        call.work.saw(last)
        call.work.is_done = True  # after an error for CANCEL, the client could repeat the commands

    async def _refuse_heads(self, keys: Sequence[str]) -> None:
        guards = await committing.without_heads(self._transaction, self._storage, keys)
        if guards is None:
            raise NotCommitted
        self._guards += guards
