"""Serve a new index from its staged layers, from the end of its build until it is saved or rolled back."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvql_server.engines.hashtable.lsm import index_build
from kvql_server.engines.hashtable.lsm.stored_index import entries_for
from kvql_server.engines.hashtable.persistence import new_indexes
from kvql_server.engines.index_entries import Index, is_null, term_of

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.persistence.layers import LayerSaver


class PendingIndex:
    """Implements ``index_entries.Pending``.

    As with any stored index, the entries of the keys that have changed since its layers are kept in memory."""

    def __init__(self, saver: LayerSaver, index: Index, build: index_build.IndexBuild) -> None:
        self.index = index
        self.build = build
        self._saver = saver
        self._suspects = set(build.suspects)
        self._checked_revision = build.staged.revision
        index.pending = self
        saver.resident.staged[index] = build.staged
        saver.store.indexes.pairs.use_stored(index)

    @property
    def is_conclusive(self) -> bool:
        """Whether ``index.duplicates`` is reliable. It isn't if the build has seen more duplicates than it could
        remember, and all the remembered ones have been removed since."""
        return bool(self.index.duplicates) or len(self.build.suspects) < index_build.SUSPECTS_MAX

    def find_duplicate(self) -> None:
        index = self.index
        if not index.unique or index.enforced:
            return
        table = self._saver.store.table(index.namespace)
        changed = [key for key, revision in table.all_unsaved().items() if revision > self._checked_revision]
        self._suspects.update(map(term_of, entries_for(index, [(key, table.entries.get(key)) for key in changed])))
        if not table.unapplied:  # otherwise more keys of the newest commit will follow
            self._checked_revision = self._saver.store.revision
        for term in sorted(self._suspects):
            if not is_null(term) and self._is_shared(term):
                index.duplicates = max(1, index.duplicates)
                index.twice = term
                return
            self._suspects.remove(term)

    def _is_shared(self, term: str) -> bool:
        """Return whether at least two pairs have this term, and haven't expired."""
        keys = self.index.keys(term)
        if len(keys) < 2:
            return False
        now = self._saver.wal.clock.now()
        holders = 0
        for key in keys:
            state = self._saver.store.indexes.pairs.live(self.index.namespace, key)
            if state is not None and (state.expires_at is None or state.expires_at > now):
                holders += 1
            if holders == 2:
                return True
        return False

    def discard(self) -> None:
        self.finish()
        self.build.temporary.close()

    def finish(self) -> None:
        """Switch to the store's layers. If they lack the index, it is built again when it is next needed."""
        index = self.index
        saver = self._saver
        pairs = saver.store.indexes.pairs
        index.pending = None
        del saver.resident.staged[index]
        saver.resident.offer(saver.stack)
        if index.is_stored and not pairs.use_stored(index):
            pairs.add_bytes(index.namespace, index.forget())
        new_indexes.remove_copies(self.build)
        self.build.close()
