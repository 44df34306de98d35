"""Decide whether a row is still the one that a foreign key originally referenced. ``constraint_conflicts`` asks
this."""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import NamedTuple

from kvql_server.engines.base import Entry
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.side_effects.constraint_candidates import Written
from kvql_server.statements.undoing.values.pairs import PairMerge
from kvql_server.statements.undoing.values.trails import Episode
from kvql_server.statements.undoing.values.value_merge import Documents
from kvql_server.transaction import Transaction, scratch


class Moment(NamedTuple):
    """The ``revision`` before a change that is undone, and the ``time`` of that change."""

    revision: int
    time: int


class _Change(NamedTuple):
    """An episode without its values. ``columns`` is None if it has deleted or inserted the row. ``born`` is the time at
    which the row before it was created."""

    moment: Moment
    columns: Sequence[str] | None
    born: int | None


def unguarded(transaction: Transaction) -> AbstractContextManager[None]:
    """At READ COMMITTED, let others change the rows that are read in this block. They are not locked, so a guard would
    fail the commit."""
    return transaction.looking() if transaction.reads_committed else nullcontext()


class Identities:
    """Knows for the written rows of one table from which moment their values come."""

    def __init__(self, commits: Commits, table: Relation, values: Documents, merge: PairMerge) -> None:
        self._commits = commits
        self._transaction = commits.transaction
        self._table = table
        self._values = values
        self._merge = merge
        self._changes: MutableMapping[str, list[_Change]] = {}
        """Only rows that are merged by their trails need these, because all other rows go back to the same moment."""

    def note(self, key: str, episodes: Sequence[Episode]) -> None:
        changes = []
        for one in episodes:
            columns = None
            if len(episodes) > 1 and one.before and one.after and one.is_update:
                columns = self._values.changed(one.before, one.after)
            born = None if one.before is None or one.is_update else one.before.created_at
            changes.append(_Change(Moment(one.since, one.time), columns, born))
        self._changes[key] = changes
        self._changes = scratch.lightened(self._transaction.writes, self._changes)

    def moment(self, key: str, columns: Sequence[str]) -> Moment:
        """Return the moment at which a written row had the values that it gets in some columns."""
        for change in self._changes.get(key, ()):
            if change.columns is None or not {*columns}.isdisjoint(change.columns):
                return change.moment
        return Moment(self._commits.before, self._commits.began_at)

    async def _earlier(self, key: str, revision: int) -> Entry | None:
        with self._commits.snapshot(revision) as earlier:
            return await earlier.get(self._table.storage, key)

    async def is_as_then(
        self, key: str, entry: Entry, columns: Sequence[str], moment: Moment, writes: Mapping[str, Written]
    ) -> bool:
        """Return whether the same row had its values in these unique columns at a moment."""
        commits = self._commits
        record = self._table.record
        primary = record.primary_key if record.keyed else None
        is_key = primary is not None and {*columns} == {*primary.columns}
        if 0 < entry.revision <= moment.revision or (is_key and entry.created_at < moment.time):
            return True
        if key in writes:
            old, _, replaces = writes[key]
            if (old is None or replaces) and self._was_alive(key, moment):
                return True
        if self._table.id not in commits.catalogs.before.live:  # a later table has taken the place of the earlier one
            return True
        before = await self._earlier(key, moment.revision)
        if before is None or not self._values.agree(before, entry, columns):
            return False
        if await self._merge.is_same_row(key, before, moment.revision, entry):
            return True
        return await self._merge.is_reloaded(key, before, entry)

    def _was_alive(self, key: str, moment: Moment) -> bool:
        """Return whether a row that the undo has brought back existed at a moment."""
        for change in self._changes.get(key, ()):
            if change.born is not None:
                return change.born < moment.time and moment.revision <= change.moment.revision
        return not self._commits.is_mixed

    async def had(self, key: str, columns: Sequence[str], moment: Moment) -> bool:
        """Return whether a row had its values in these columns at a moment, too."""
        with unguarded(self._transaction):
            entry = await self._transaction.get(self._table.name, key)
        if entry is None or 0 < entry.revision <= moment.revision:
            return True
        before = await self._earlier(key, moment.revision)
        return before is not None and self._values.agree(before, entry, columns)
