"""Validate a transaction at commit by checking its *guards*: the conditions that the pairs it read are unchanged."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, TypeAlias

from kvql_server.engines.base import (
    ANY_REVISION,
    Absent,
    Guard,
    IndexUnchanged,
    NoDuplicates,
    RangeUnchanged,
    Unchanged,
)
from kvql_server.engines.entries import Entry, Tombstone
from kvql_server.engines.hashtable.table import Table
from kvql_server.engines.journal import ChangedKeys, Journal

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store

_Changed: TypeAlias = dict[tuple[str, int], ChangedKeys | None]
"""A cache for the check of one transaction. It has the keys that changed in a namespace after a revision. They are
collected only when a second guard (condition) needs them, because a single search is faster without them."""


class Guards:
    """Checks the guards (conditions) of transactions against the newest state of the store."""

    __slots__ = ("_store",)

    def __init__(self, store: Store) -> None:
        self._store = store

    def broken(self, guards: Sequence[Guard]) -> int | None:
        """Return the index of the first guard (condition) that does not hold, or None if all hold."""
        tables = self._store.tables
        changed: _Changed = {}
        for index, guard in enumerate(guards):
            table = tables.get(guard.namespace)
            if table is not None and table.unapplied and isinstance(guard, Absent | Unchanged):
                self._store.settle(table, guard.key)
            if type(guard) is Absent:
                entry = table.get(guard.key) if table is not None else None
                if entry is not None and type(entry) is not Tombstone and not self._is_hidden(entry):
                    return index
                since = guard.since
                if since and (table is None or table.changed > since) and self._came_and_went(table, guard, changed):
                    return index
            elif type(guard) is Unchanged:
                entry = table.get(guard.key) if table is not None else None
                if entry is None or guard.revision not in (entry.revision, ANY_REVISION) or type(entry) is Tombstone:
                    return index
            elif type(guard) is RangeUnchanged:
                if not self._range_holds(table, guard, changed):
                    return index
            elif isinstance(guard, IndexUnchanged | NoDuplicates) and not self._index_holds(table, guard):
                return index
        return None

    def _is_hidden(self, entry: Entry) -> bool:
        """Return whether a pair has expired during a pause of the machine. See ``expired_overwrites``."""
        clock = self._store.clock
        return clock.pause_us > 0 and entry.expires_at is not None and entry.expires_at <= clock.statement_time()

    def _index_holds(self, table: Table | None, guard: IndexUnchanged | NoDuplicates) -> bool:
        if table is not None and table.unapplied:
            return False  # the indexes lack some changes of a large commit that is being applied, so assume the worst
        opened = self._store.opened
        if type(guard) is IndexUnchanged and guard.revision == opened and (table is None or table.changed <= opened):
            return True  # the transaction may have read the index before the store was reopened for writing
        return self._store.indexes.holds(guard)

    def _came_and_went(self, table: Table | None, guard: Absent, changed: _Changed) -> bool:
        """Return whether a key that does not exist now may have existed after the revision ``guard.since``.

        ``changed`` is a cache that all guards of the transaction share.
        """
        since = guard.since
        if table is None:
            return self._store.opened > since
        removed = table.removed.get(guard.key)
        if removed is not None:
            return removed > since
        if table.forgotten <= since:
            return False
        if not self._is_known(table.journal, since):
            return True
        keys = changed.get((guard.namespace, since))
        if keys is None:
            keys = changed[guard.namespace, since] = table.journal.changed_keys(since)
        return guard.key in keys

    def _is_known(self, journal: Journal, after: int) -> bool:
        """Return whether the journal has all changes of its namespace after the revision ``after``.

        It may lack changes from before the store was opened, and those that it has left to files.
        """
        return after >= journal.whole_after and after >= self._store.opened

    def _range_holds(self, table: Table | None, guard: RangeUnchanged, changed: _Changed) -> bool:
        since = guard.revision
        if table is None:
            return since >= self._store.opened
        if table.changed <= since:
            return True
        is_known = self._is_known(table.journal, since)
        if not is_known and (table.born > since or table.forgotten > since):
            return False
        question = guard.namespace, since
        keys = changed.get(question)
        if keys is None:
            # if only one guard needs the changes, search the journal, which is faster than collecting all changed keys
            if is_known and question not in changed:
                changed[question] = None
                return not table.journal.changed(since, guard.start, guard.end)
            keys = changed[question] = table.journal.changed_keys(since) if is_known else _changed_keys(table, since)
        return not keys.within(guard.start, guard.end)

    def touched(self, namespace: str, since: int, indexes: dict[str, int]) -> Iterable[int]:
        """Return the indexes of the guards (conditions) whose key may have changed after the revision ``since``.

        ``indexes`` maps each key to the index of its guard. ``since`` must not be before the opening of the store.
        """
        table = self._store.tables.get(namespace)
        if table is None or table.changed <= since:
            return ()
        if not self._is_known(table.journal, since):
            return indexes.values()
        return [indexes[key] for key in table.journal.changed_keys(since).among(indexes)]


def _changed_keys(table: Table, since: int) -> ChangedKeys:
    """Return the keys that changed after a revision, by a search through the whole table. This is slow, and needed only
    if the journal lacks some changes."""
    keys = {key for key, entry in table.entries.items() if entry.revision > since}
    keys.update(key for key, revision in table.removed.items() if revision > since)
    return ChangedKeys(keys)
