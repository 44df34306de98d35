"""Apply the marks of PURGE (``engines.erasures``) to the states and groups of a store in MongoDB.

A server learns the marks from the record of the PURGE, and from then on passes all that it reads through these
functions. ``erasing`` uses the same functions to rewrite the database, so readers see no difference when it does.

An erased state becomes a removal without a comment. It keeps its revision, so that a reader can still find its way to
the earlier rows of the same key.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from kvql_server.engines import erasures
from kvql_server.engines.base import READS, SYSTEM_NAMESPACE, Change, Removed, WholeEntry
from kvql_server.engines.entries import Meta
from kvql_server.engines.erasures import Erasure
from kvql_server.engines.journal_records import Erased, Step
from kvql_server.engines.mongodb.records import HIDDEN, Changed, Group, Record, State, body_of, decoded, storage_of
from kvql_server.model import read_digests

_DIGEST_KEY_LENGTH: Final = len(read_digests.KEY)


def kept(erasure: Erasure, state: State) -> State:
    """Return what remains of a state of the marked key."""
    if type(state) is Removed:
        return replace(state, comment="") if state.revision in erasure.removals else state
    if erasure.covers(state.revision):
        return Removed(state.revision, state.updated_at, state.updated_by, "", False)
    blanked: State = erasure.blanked(state)
    return blanked


def _has_rows(storage: str) -> bool:
    return storage != SYSTEM_NAMESPACE and HIDDEN not in storage and not storage.endswith(READS)


class Purge:
    """One commit by PURGE. A record has at most one, because all of them write the same system key."""

    def __init__(self, record: Record, group: Group, base: int) -> None:
        """``base`` is the revision before the first commit of the group."""
        assert group.purge is not None
        number, marks = group.purge
        self.revision = base + number
        self.slot = record.slot
        self.last = record.last
        self.seen_s = time.monotonic()
        self.by_storage = {one.storage: one for one in erasures.of_commit(marks, self.revision)}
        self.by_place = {
            f"{storage}\0{key}": erasure
            for storage, some in self.by_storage.items()
            for key, erasure in some.by_key.items()
        }
        self.told: dict[str, list[Change]] = {}
        """For each storage, the erased changes of this commit itself (``Commit.told``)."""
        _, meta, changed = decoded(group, base, record.time).commits[number - 1]
        for change in changed:
            for step in self._steps(change, meta) or ():
                if type(step) is Erased and step.told is not None:
                    self.told.setdefault(storage_of(change.place), []).append(step.told)

    def is_index_entry(self, change: Changed) -> bool:
        """Return whether a change writes or removes an index entry of a marked key. Its place contains the value."""
        storage, hidden, _ = storage_of(change.place).partition(HIDDEN)
        if not hidden:
            return False
        entries = [state for state in (change.state, change.previous) if type(state) is WholeEntry]
        return any(f"{storage}\0{entry.value!s}" in self.by_place for entry in entries)

    def is_visible_in(self, group: Group) -> bool:
        """Return whether a reader of the group may notice this purge. This doesn't decode the group."""
        storages = self.by_storage.keys() & group.sizes.keys()
        if storages and (group.purge or group.clears or any(storage.endswith(READS) for storage in storages)):
            return True
        return bool(storages) and not self.by_place.keys().isdisjoint(group.written)

    def cleaned(self, group: Group, base: int, now: int, horizon: int = 0) -> Group:
        """Return a group without the erased changes, or the same object if it has none. Apply this only once.

        Nobody reads the commits up to ``horizon``, but they can contain rows that are gone from ``history``, where
        PURGE has searched. So these commits lose all their changes to the purged storages.
        """
        commits = decoded(group, base, now).commits
        erased = {(number, storage): (count, rows) for number, storage, count, rows in group.erased}
        clean = []
        for number, (revision, meta, changed) in enumerate(commits, 1):
            remaining = []
            lost = list(self._unlisted(group, number, revision))
            for change in changed:
                storage = storage_of(change.place)
                is_ended = revision <= horizon and storage != SYSTEM_NAMESPACE
                if self.is_index_entry(change) or (is_ended and storage.partition(HIDDEN)[0] in self.by_storage):
                    continue
                steps = self._steps(change, meta)
                if steps is None:
                    remaining.append(change)
                    continue
                remaining += [_change_of(step, change) for step in steps if type(step) is not Erased]
                lost += [(storage, step.rows) for step in steps if type(step) is Erased and _has_rows(storage)]
            for storage, more in lost:
                count, rows = erased.get((number, storage), (0, 0))
                erased[number, storage] = count + 1, rows + more
            # A comment belongs to the rows that its commit has written, and goes with the last of them.
            has_rows = group.clears or any(_has_rows(storage_of(change.place)) for change in remaining)
            if (lost or revision <= horizon) and revision != self.revision and not has_rows:
                meta = replace(meta, comment="")
            clean.append((revision, meta, remaining))
        counts = [(*where, *figures) for where, figures in erased.items()]
        is_own = base < self.revision <= base + group.commits
        if clean == commits and counts == group.erased and not is_own:
            return group
        places = {change.place for _, _, changed in clean for change in changed}
        written = [name for name in group.written if name.startswith("\0") or name in places]
        return replace(
            group, written=written, body=body_of(clean), erased=counts, purge=None if is_own else group.purge
        )

    def _steps(self, change: Changed, meta: Meta) -> list[Step] | None:
        """Return the steps that take the place of a change, or None if its key isn't marked."""
        storage, _, key = change.place.partition("\0")
        if storage.endswith(READS):  # each server adds its own suffix to the key
            key = key[:_DIGEST_KEY_LENGTH]
        some = self.by_storage.get(storage)
        if some is None or key not in some.by_key:
            return None
        entry = change.state if type(change.state) is WholeEntry else None
        previous = change.previous if change.was_there else None
        return some.applied(Step(change.state.revision, meta, key, entry, previous, facts=change.facts))

    def _unlisted(self, group: Group, number: int, revision: int) -> Iterator[tuple[str, int]]:
        """Yield the storage and ``Erased.rows`` for each erased step for which a commit lists no change."""
        for storage, some in self.by_storage.items():
            if revision == self.revision and _has_rows(storage):
                told = {change.key for change in self.told.get(storage, ())}
                yield from [(storage, 0)] * some.removed_earlier(told)
            elif any(clear[:2] == (storage, number) for clear in group.clears):
                yield from [(storage, -1) for erasure in some.by_key.values() if revision in erasure.removals]


def _change_of(step: Step, original: Changed) -> Changed:
    state = step.entry
    if state is None:
        expired = type(original.state) is Removed and original.state.expired
        state = Removed(step.revision, step.meta.time, step.meta.user, step.meta.comment, expired)
    return Changed(original.place, state, step.previous, step.previous is not None, step.facts)


class Purges:
    """The purges whose states this server may still find: in the database, or in its own memory."""

    def __init__(self) -> None:
        self._purges: dict[int, Purge] = {}
        self.by_place: dict[str, list[Erasure]] = {}

    def add(self, purge: Purge) -> None:
        self._purges[purge.revision] = purge
        for place, erasure in purge.by_place.items():
            self.by_place.setdefault(place, []).append(erasure)

    def forget(self, revision: int) -> None:
        """Forget the purges in the records up to a revision."""
        later = self.after(revision)
        self._purges = {}
        self.by_place = {}
        for purge in later:
            self.add(purge)

    def after(self, revision: int) -> list[Purge]:
        """Return the purges in the records that end after a revision, oldest first."""
        return [purge for purge in self._purges.values() if purge.last > revision]

    def told(self, revision: int, storage: str) -> list[Change]:
        purge = self._purges.get(revision)
        return [] if purge is None else purge.told.get(storage, [])

    def kept(self, place: str, state: State) -> State:
        for erasure in self.by_place.get(place, ()):
            state = kept(erasure, state)
        return state

    def hide(self, states: dict[str, State | None]) -> dict[str, State | None]:
        """Replace the erased states in this dictionary, and return it."""
        for place in self.by_place.keys() & states.keys() if self.by_place else ():
            if (state := states[place]) is not None:
                states[place] = self.kept(place, state)
        return states

    def cleaned(self, group: Group, base: int, now: int, rewritten: int) -> Group:
        """Apply the purges that haven't rewritten the record of a group yet (see ``Record.rewritten``)."""
        for purge in self.after(max(base, rewritten)):
            if purge.is_visible_in(group):
                group = purge.cleaned(group, base, now)
        return group
