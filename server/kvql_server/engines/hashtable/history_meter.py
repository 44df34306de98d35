"""Measure the history after a revision, in memory and in the archive, against the limits on its size."""

from __future__ import annotations

from typing import Final

from kvql.support.recent import Recent
from kvql_server.engines.base import BY_DISK
from kvql_server.engines.definitions import table_name
from kvql_server.engines.disk.files import Space
from kvql_server.engines.hashtable.history_archive.keeper import shared_budget
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.history_limits import HistoryLimit
from kvql_server.engines.journal import Journal
from kvql_server.engines.journal_records import bytes_of

_SUMS_MAX: Final = 10_000


class HistoryMeter:
    """Keeps running sums, so that asking about the same revision again only reads the changes made since."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._sums: Recent[tuple[str, int], tuple[int, int]] = Recent(_SUMS_MAX)
        """For a journal and a starting revision: the last revision that was counted, and the bytes up to there."""

    def limits(self, after: int, disk: Space | None) -> list[HistoryLimit]:
        """See ``admin_interface.History.history_limits``."""
        store = self._store
        histories = {} if store.archive is None else dict(store.archive.histories)
        limits = []
        sizes: dict[str, int] = {}
        recent: dict[str, int] = {}
        shared: dict[str, int] = {}
        for name, journal in store.journals.items():
            if not journal.keep_us:
                continue
            storage = table_name(name)
            sizes[storage] = journal.bytes
            recent[storage] = self._in_memory(journal, after)
            if (history := histories.get(name)) is not None:
                # a volume counts in full even if only its end is recent, because it is also discarded in full
                sizes[storage] += sum(one.length for one in history.between(0, journal.archived))
                recent[storage] += sum(one.length for one in history.between(after, journal.archived))
            if journal.limit == BY_DISK:
                shared[storage] = sizes[storage]
            else:
                limits.append(HistoryLimit("history_bytes", journal.limit, {storage: sizes[storage]}, recent))
        if shared:
            limits.append(HistoryLimit("the history budget", shared_budget(store, histories), shared, recent))
        if disk is not None:
            # the engine regards the disk as full a little before only the spare space is left
            capacity = disk.free - disk.spare * 3 // 2 + sum(history.bytes for history in histories.values())
            limits.append(HistoryLimit("the disk", capacity, sizes, recent, is_shared_with_data=True))
        return limits

    def _in_memory(self, journal: Journal, after: int) -> int:
        if journal.newest <= after:
            return 0
        if after <= max(journal.floor, journal.archived):
            return journal.bytes
        counted, size = self._sums.get((journal.namespace, after), (after, 0))
        # a large commit is counted once all its changes are in the journal
        until = journal.newest if journal.pending is None else journal.pending.revision - 1
        if until > counted:
            size += sum(map(bytes_of, journal.between(counted, until)))
            self._sums[journal.namespace, after] = until, size
        return min(size, journal.bytes)  # PURGE may have erased changes that were counted
