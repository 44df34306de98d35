"""Decide when the archive of a folder changes. ``editing`` makes the changes.

The methods that return histories write files. Call them while nobody else changes MANIFEST, and publish the result.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Final

from kvql.support.records import NamedTuple
from kvql.values import from_micros, timestamp_text
from kvql_server.engines import base
from kvql_server.engines.definitions import DEFINITIONS, Purge, SystemJournal
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.manifest import History
from kvql_server.engines.hashtable.history_archive.space import Space
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.engines.journal import Journal
from kvql_server.engines.journal_records import Record
from kvql_server.system.logs import logger

if TYPE_CHECKING:
    from kvql_server.engines.erasures import Erasures
    from kvql_server.engines.hashtable.history_archive.editing import BulkHistory, Edit
    from kvql_server.engines.hashtable.store import Store
    from kvql_server.engines.row_layouts import Scrub

_LOGGER_NAME: Final = "kvql_server.engines.hashtable.archive.keeper"
"""The module's former name, which logging configurations may refer to."""

BUDGET_BYTES = 1 << 30
BUDGET_FACTOR: Final = 4
"""Namespaces without a limit of their own share the first number of bytes, or the second times those of the pairs."""
_SWEPT_BYTES: Final = 4 << 20
_WARN_US: Final = 3_600_000_000


class Unsaved(NamedTuple):
    """The history that only the journals have, at the revision of a save."""

    revision: int
    now: int
    pair_bytes: int
    """The size of all pairs before these changes or after them, whichever is larger."""
    records: dict[str, list[Record]]
    floors: dict[str, tuple[int, int | None]]
    purges: list[Purge]
    erasures: Sequence[Erasures]


class Keeper:
    """The upkeep of the archive in a folder."""

    def __init__(self, folder: Folder, store: Store, allowed: Callable[[], int], interval_us: int) -> None:
        """``allowed`` returns the size that a new file may have. Ended values may stay for ``interval_us``."""
        assert store.archive is not None
        self.folder = folder
        self.store = store
        self.archive = store.archive
        self.archive.files = folder.files
        self.space = Space(self.archive, allowed)
        self._interval_us = interval_us
        self._warn_at: dict[str, int] = {}

    def edit(self, now: int) -> Edit:
        from kvql_server.engines.hashtable.history_archive.editing import Edit

        return Edit(self, now)

    # ── saving ────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def has_large_sweep(self) -> bool:
        """Whether the next save must copy the pairs of a large TRUNCATE. A later program should not wait for this."""
        saved = self.folder.manifest.revision
        journals = list(self.store.journals.values())  # the worker asks, too, while requests create namespaces
        sweeps = (sweep for journal in journals for sweep in journal.sweeps)
        return any(sweep.revision > saved and sweep.bytes >= _SWEPT_BYTES for sweep in sweeps)

    def unsaved(self, after: int, now: int) -> Unsaved:
        """Take the changes after the revision of the layers. Call this in the engine's thread, and keep the replaced
        tables until the save has ended."""
        store = self.store
        stack = store.resident.stack if store.resident else Stack()
        before = sum(stack.totals(name).bytes for name in stack.namespaces)
        swept = sum(sweep.bytes for journal in store.journals.values() for sweep in journal.sweeps)
        found = Unsaved(store.revision, now, max(before, store.pair_bytes + swept), {}, {}, [], self.archive.erasures)
        for name, journal in store.journals.items():
            if type(journal) is SystemJournal:
                found.purges.extend(purge for purge in journal.purges if purge.revision > after)
            elif journal.keep_us:
                journal.recall(after)
                journal.trim(now)
                found.floors[name] = journal.floor, journal.floor_time
                found.records[name] = journal.records(max(after, journal.floor), found.revision)
            elif (changed := max(journal.newest, journal.implied_until)) > after:
                found.floors[name] = changed, max(now, store.commit_time)
        return found

    def save(self, unsaved: Unsaved, *, erases: bool = False, layer_bytes: int = 0) -> tuple[History, ...]:
        """Add changes to the archive, and convert an older store. If it ``erases``, also remove all that has ended.
        The more ``layer_bytes`` the save has written, the less history is merged."""
        with closing(self.edit(unsaved.now)) as edit:
            edit.save(unsaved, layer_bytes)
            if erases:
                edit.erase(written_by=unsaved.now, size=2**62)
            return edit.finish()

    def bulk(self, now: int) -> BulkHistory:
        """Begin the history of a bulk commit. The store must be converted."""
        from kvql_server.engines.hashtable.history_archive.editing import BulkHistory

        return BulkHistory(self, now)

    # ── ending ────────────────────────────────────────────────────────────────────────────────────────────────

    def is_due(self, now: int) -> bool:
        """Return whether :meth:`tend` has work to do."""
        listed, histories = self.folder.manifest.history, self.archive.histories
        if not listed:
            return False
        if any(len(one.volumes) > len(self.archive.of(one.namespace).volumes) for one in listed):
            return True  # files were given up
        if any(self.ended(history, now, now - self._interval_us) for history in histories.values()):
            return True
        return self.within_budget(histories) != histories

    def tend(self, now: int, size: int) -> tuple[History, ...]:
        """Remove history that has ended or exceeds the budget. Begin no further volume after ``size`` bytes."""
        with closing(self.edit(now)) as edit:
            edit.erase(written_by=now - self._interval_us, size=size)
            return edit.finish()

    def limits(self, namespace: str) -> tuple[int, int]:
        journal = self.store.journals.get(namespace)
        return (0, 0) if journal is None else (journal.keep_us, journal.limit)

    def floor(self, namespace: str) -> tuple[int, int | None]:
        """Return the revision up to which a history has ended, and its time. Read digests also end when the history of
        their namespace is cut short."""
        journal = self.store.journal_of(namespace)
        floors = [(journal.floor, journal.floor_time)]
        if namespace.endswith(base.READS):
            name = namespace.removesuffix(base.READS)
            floors += [(one.floor, one.floor_time) for one in (self.store.journal_of(name), self.archive.of(name))]
        return max(floors, key=lambda floor: floor[0])

    def scrubs(self, namespace: str, now: int) -> list[Scrub]:
        return [scrub for scrub in self.store.scrubs.get(namespace, ()) if scrub.due_us <= now]

    def scrubbed(self, namespace: str, now: int) -> int:
        """Return the last revision whose dropped columns a new volume must not have."""
        return max([scrub.revision for scrub in self.scrubs(namespace, now)], default=0)

    def ended(self, history: History, now: int, written_by: int) -> list[manifest.Volume]:
        """Return the volumes with values that must leave the disk. To spare a volume many rewrites, leave out those
        that were written after the time ``written_by``."""
        name = history.namespace
        floor, ended = max(history.floor, self.floor(name)[0]), now - self.limits(name)[0]
        scrubbed = self.scrubbed(name, now)
        return [
            one
            for one in history.volumes
            if one.scrubbed < scrubbed
            or ((one.first <= floor or one.first_time <= ended) and one.written <= written_by)
        ]

    def within_budget(self, histories: dict[str, History]) -> dict[str, History]:
        """Return the histories without the volumes that exceed their own limit or the shared budget."""
        kept, shared = dict(histories), {}
        for name, history in histories.items():
            keep_us, limit = self.limits(name)
            if limit == base.BY_DISK:
                shared[name] = history.bytes
            while keep_us and kept[name].bytes > limit and kept[name].volumes[0].last < history.volumes[-1].last:
                kept[name] = kept[name].without_oldest()
        if sum(shared.values()) > BUDGET_BYTES:
            budget = shared_budget(self.store, histories)
            while sum(shared.values()) > budget:
                name = max(shared, key=shared.__getitem__)
                kept[name] = kept[name].without_oldest()
                shared[name] = kept[name].bytes
        return kept

    def warn_if_short(self, history: History, now: int) -> None:
        """Log that a history, whose floor has just risen, no longer reaches as far as it should."""
        name, began = history.namespace, history.floor_time
        keep_us = self.limits(name)[0]
        # without history, the floor is the last commit, whose time can be ahead of ``now``
        if began is None or not keep_us or began <= now - keep_us or now < self._warn_at.get(name, 0):
            return
        if name != DEFINITIONS and not name.endswith(base.READS) and not self.store.unsettled:
            self._warn_at[name] = now + _WARN_US
            message = (
                "the history of namespace %s in %s was shortened for lack of space and now begins at %s; "
                "increase its history_bytes or shorten its retention period"
            )
            logger(_LOGGER_NAME).warning(message, name, self.folder.path, timestamp_text(from_micros(began)))


def shared_budget(store: Store, histories: dict[str, History]) -> int:
    """Return how many bytes the histories without a limit of their own may have together."""
    earlier = [one.pair_bytes for history in histories.values() for one in history.volumes]
    return max(BUDGET_BYTES, BUDGET_FACTOR * max([store.pair_bytes, *earlier]))


def room_on_disk(store: Store, histories: dict[str, History], journal: Journal) -> int:
    """Return how many bytes a namespace can add to its history before ``Keeper.within_budget`` shortens it."""
    sizes = {name: history.bytes for name, history in histories.items()}
    used = sizes.pop(journal.namespace, 0) + journal.bytes
    if journal.limit != base.BY_DISK:
        return journal.limit - used
    others = [size for name, size in sizes.items() if store.journal_of(name).limit == base.BY_DISK]
    # when the shared budget is used up, only the largest history loses changes
    return max([shared_budget(store, histories) - sum(others), *others]) - used
