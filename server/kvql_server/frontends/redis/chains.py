"""Carry out many short commands of a pipeline at once, each as a commit of its own.

The commands read one snapshot and the writes of the commands before them. Then the engine gets all commits in one call,
under the guard that nothing that was read has changed. So history, watches and versions are the same as if the commands
had been sent one by one. If a write breaks a rule or a guard fails, nothing is committed, and they are carried out
alone. A quota is checked for the whole chain: if its result fits, the states in between need not.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from kvql.errors import Error
from kvql_server.catalog.auth import WRITE
from kvql_server.catalog.records import Namespace
from kvql_server.engines import base
from kvql_server.engines.base import Absent, Delete, Entry, Put, Unchanged
from kvql_server.frontends.redis.pairs import DEFAULT, Pairs
from kvql_server.frontends.redis.replies import Refusal
from kvql_server.model import rules
from kvql_server.model.key_ranges import denied
from kvql_server.request.scheduler import TURN_S
from kvql_server.statements.write import committing, runs
from kvql_server.statements.write.runs import DEFAULT_TTL

if TYPE_CHECKING:
    from kvql_server.frontends.redis.session import Step

CHAIN_S: Final = 4 * TURN_S
"""The time, in seconds, after which no further command joins a chain. A run of SETs computes about as long."""
_REPLY_BYTES: Final = 1024 * 1024


class NotCommitted(Exception):
    """Raised if no command of a chain was committed, because of a conflict, a rule or a limit."""


async def carry_out(pairs: Pairs, steps: Iterable[Step], replies: list[Any]) -> None:
    """Carry out and commit as many of the commands as possible, perhaps none, and append their replies. The transaction
    of ``pairs`` is only read."""
    call, transaction = pairs.call, pairs.transaction
    try:
        record = await call.access.find(transaction, call.principal, pairs.namespace, WRITE)
    except Error:
        return
    if record is None or record.fields or not call.engine.abilities.commits_many:
        return
    if not any(index.unique for index in record.indexes):  # it could refuse a write that later commands have seen
        await _Chain(pairs, record).carry_out(steps, replies)


class _Chain(Pairs):
    """The pairs that the commands of a chain see."""

    def __init__(self, pairs: Pairs, record: Namespace) -> None:
        super().__init__(pairs.transaction, pairs.call, pairs.session)
        self._name, self._rules = pairs.namespace, record
        self._storage = record.storage_of(pairs.namespace)
        self._reach = pairs.transaction.reach(pairs.namespace)
        self._default_end = pairs.call.expires_at(record.options.get(DEFAULT_TTL, 0))
        self._entries: dict[str, Any] = {}
        """The pairs that earlier commands have read or written. A ``Put`` stands for the entry that it will make:
        commands read only the value and the time of expiry."""
        self._guards = committing.relied(pairs.call, pairs.transaction.revision)
        self._writes: list[Put | Delete] = []
        """The writes of the running command."""

    async def carry_out(self, steps: Iterable[Step], replies: list[Any]) -> None:
        commits, size = list[base.Transaction](), 0
        user, entries, held = self.call.principal.name, self._entries, self.call.work.held
        ends_s = time.monotonic() + CHAIN_S
        for command, arguments in steps:
            writes = self._writes = []
            try:
                reply = await command.function(self, *arguments)
            except Refusal as e:
                reply, writes = e, []
            except Error:  # the command is then carried out alone, which also logs a denied write
                break
            replies.append(reply)
            if writes:
                commits.append(base.Transaction((), writes, user))
            for write in writes:
                entries[write.key] = write if type(write) is Put else None
            if type(reply) is bytes:
                size += len(reply)
            if time.monotonic() > ends_s or size + (0 if held is None else held.bytes) > _REPLY_BYTES:
                break
        if commits:
            await self._commit(commits)

    async def _commit(self, commits: list[base.Transaction]) -> None:
        puts = [write for commit in commits for write in commit.writes if type(write) is Put]
        run = runs.Run(runs.UPSERT, [put.key for put in puts], [put.value for put in puts], None, 0, stop=True)
        if puts and runs.check(self.transaction, self.call, run, self._name, self._rules):
            raise NotCommitted
        self.transaction.close()  # while its snapshot is open, the engine must keep all replaced values
        try:
            last = (await committing.commit(self.call, commits, self._guards))[-1]
        except (base.Outdated, base.StoreFull, Error):
            raise NotCommitted from None
        assert isinstance(last, int)  # these commits have no guards of their own
        self.call.work.saw(last)
        self.call.work.is_done = True  # after an error for CANCEL, the client could repeat the commands

    async def get(self, key: str) -> Entry | None:
        entry: Entry | None = self._entries.get(key)
        if key in self._entries or (self._reach is not None and self._reach.hides(key)):
            return entry
        entry = self._entries[key] = await self.transaction.get(self._name, key)
        storage = self._storage
        self._guards.append(Absent(storage, key) if entry is None else Unchanged(storage, key, entry.revision))
        return entry

    async def get_many(self, keys: Sequence[str]) -> list[Entry | None]:
        return [await self.get(key) for key in keys]

    async def put(
        self, pairs: Mapping[str, Any], expires_at: int | None = DEFAULT, nulls: frozenset[str] = frozenset()
    ) -> None:
        if expires_at == DEFAULT:
            expires_at = self._default_end
        elif expires_at is not None:
            rules.check_ttl((expires_at - self.now) // 1000)
        for key, value in pairs.items():
            self._writes.append(Put(self._storage, key, value, expires_at))

    async def replace(self, key: str, old: Entry | None, value: Any, nulls: frozenset[str] = frozenset()) -> None:
        self._writes.append(Put(self._storage, key, value, self._default_end if old is None else old.expires_at))

    async def delete(self, keys: Sequence[str]) -> int:
        found = [key for key in dict.fromkeys(keys) if await self.get(key) is not None]
        if self._reach is not None and not all(map(self._reach.may_write, found)):
            raise denied(self._name)
        self._writes += [Delete(self._storage, key) for key in found]
        return len(found)
