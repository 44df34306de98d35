"""Update the history files (*volumes*) of an archive: add the changes of a save or a bulk commit, and remove expired
history.

A save also merges the last volumes of a namespace into its new one, if they are small and of similar size. When the
first steps of a volume have ended, its rest is split into several. So a step is written only a few times.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, suppress
from itertools import chain, repeat
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from kvql_server.engines import definitions
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.definitions import DEFINITIONS, Purge
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.manifest import History
from kvql_server.engines.entries import Meta
from kvql_server.engines.hashtable.history_archive.draft import (
    SHARED_BYTES,
    SMALL_BYTES,
    VOLUME_BYTES,
    Binder,
    BulkBinder,
    Draft,
)
from kvql_server.engines.hashtable.history_archive.volume import GivenUp, read_bytes
from kvql_server.engines.hashtable.lsm.file import Damaged
from kvql_server.engines.journal_records import Record, Step, steps_in
from kvql_server.engines.row_layouts import Scrub
from kvql_server.system.logs import logger

if TYPE_CHECKING:
    from kvql_server.engines.erasures import Erasures
    from kvql_server.engines.hashtable.bulk_history_blocks import StepBlock
    from kvql_server.engines.hashtable.history_archive.keeper import Keeper, Unsaved
    from kvql_server.engines.pair_columns import PairColumns

_LOGGER_NAME: Final = "kvql_server.engines.hashtable.archive.editing"
"""The module's former name, which logging configurations may refer to."""

MERGE_BYTES = 2 << 20
"""The most that one save writes again in order to merge volumes. Its layers use up to three quarters of this."""
FAN: Final = 4
_TINY_BYTES: Final = 2 << 10
_PARTS: Final = 8
"""The number of volumes into which one is split, and the least number that fit into a limit of size."""
_UNREADABLE: Final = (Damaged, GivenUp, FileNotFoundError)


class Edit:
    """One change of the archive. Close it after use."""

    def __init__(self, keeper: Keeper, now: int) -> None:
        self._keeper = keeper
        self._archive = keeper.archive
        self._now = now
        for name in list(keeper.archive.histories):
            keeper.archive.probe(name)
        self._histories = dict(keeper.archive.follow(keeper.folder.manifest))
        """The volumes that stay as they are. The draft has the new ones."""
        self._draft = Draft(keeper.folder.files, keeper.folder.path, keeper.space, may_lose=keeper.archive.old is None)
        self._merged = 0
        self._opened: set[str] = set()
        """The shared files whose other volumes must be copied, because a merge takes one."""
        self._damaged: set[tuple[str, int]] = set()
        """The namespaces and floors that were reported as the result of damage."""

    def close(self) -> None:
        self._draft.close()

    def _of(self, name: str) -> History:
        return self._histories.get(name) or History(name)

    def raise_floor(self, name: str, revision: int, time: int | None) -> None:
        self._histories[name] = self._of(name).after(revision, time)

    def _remove(self, name: str, volumes: Sequence[manifest.Volume]) -> None:
        history = self._of(name)
        self._histories[name] = replace(history, volumes=tuple(one for one in history.volumes if one not in volumes))

    def _read(self, name: str, listed: manifest.Volume) -> list[Step]:
        return self._archive.volume(self._of(name), listed).between()

    def _lose(self, name: str, revision: int, time: int, error: Exception) -> None:
        """Let a history begin after damaged steps. After an error of the disk, fail instead: it may not last."""
        if isinstance(error.__cause__, OSError):
            raise error
        if not isinstance(error, GivenUp):
            logger(_LOGGER_NAME).error(
                "the history of namespace %s up to revision %d has been lost (check the store with kvql-server "
                "verify): %s",
                name,
                revision,
                error,
            )
            self._damaged.add((name, revision))
        self.raise_floor(name, revision, time)

    def _write(self, name: str, steps: Iterable[Step], pair_bytes: int, size: int = VOLUME_BYTES) -> None:
        """Add those of the steps to the draft that have not ended."""
        keep_us, limit = self._keeper.limits(name)
        left, floor, last = iter(steps), self._of(name).floor, None
        kept: Iterable[Step] = ()
        scrubbed = self._keeper.scrubbed(name, self._now)
        for step in left:
            if step.revision > floor and step.meta.time > self._now - keep_us:
                kept = _scrubbed(chain([step], left), self._keeper.scrubs(name, self._now))
                break
            last = step
        if last is not None:
            self.raise_floor(name, last.revision, last.meta.time)
        volumes = Binder(self._now, min(size, limit // _PARTS), scrubbed).all(kept)
        self._draft.add(name, ((replace(listed, pair_bytes=pair_bytes), data) for listed, data in volumes))

    # ── saving ────────────────────────────────────────────────────────────────────────────────────────────────

    def save(self, unsaved: Unsaved, layer_bytes: int) -> None:
        self._merged = min(layer_bytes, MERGE_BYTES * 3 // 4)
        for name, floor in unsaved.floors.items():
            self.raise_floor(name, *floor)
        pair_bytes = unsaved.pair_bytes
        if (old := self._archive.old) is not None:
            for name in old.floors():
                if keep_us := self._keeper.limits(name)[0]:
                    converted = old.steps(self._of(name), self._now - keep_us)
                    self._write(name, _cleaned(converted, name, unsaved.erasures), pair_bytes)
                else:
                    self.raise_floor(name, old.stack.revision, self._now)
        if unsaved.purges:
            self._purge(unsaved.purges)
        for name in sorted({one.storage for one in unsaved.erasures}):
            self._erase_rows(name, [one for one in unsaved.erasures if one.storage == name])
        if unsaved.purges or unsaved.erasures:
            self._merged = MERGE_BYTES  # the draft has volumes that lie between the others
        changed = [name for name, records in unsaved.records.items() if records]
        for name in sorted(changed, key=lambda name: -len(self._of(name).volumes)):
            merged = self._to_merge(name)
            try:
                steps = [step for listed in merged for step in self._read(name, listed)]
            except _UNREADABLE:
                merged, steps = (), []
            self._remove(name, merged)
            most = max([pair_bytes, *(listed.pair_bytes for listed in merged)])
            self._write(name, chain(steps, self._steps_of(name, unsaved.records[name])), most)

    def _steps_of(self, name: str, records: list[Record]) -> Iterator[Step]:
        for record in records:
            if type(record) is Step:
                yield record
                continue
            try:
                yield from steps_in(record)
            except Damaged as e:  # a TRUNCATE has removed damaged pairs
                self._lose(name, record.revision, record.meta.time, e)

    def _to_merge(self, name: str) -> Sequence[manifest.Volume]:
        """Return the last volumes of a namespace if they are of similar size, and do not end soon."""
        keep_us, limit = self._keeper.limits(name)
        left, largest = min(MERGE_BYTES - self._merged, limit // _PARTS), 0
        chosen: list[manifest.Volume] = []
        for listed in reversed(self._of(name).volumes):
            left -= listed.length
            if left < 0 or listed.first_time <= self._now - keep_us // 2 or 0 < 2 * largest < listed.length:
                break
            largest = max(largest, listed.length, _TINY_BYTES)
            chosen.insert(0, listed)
        if len(chosen) < FAN:
            chosen = [listed for listed in chosen[-1:] if listed.length <= _TINY_BYTES]
        shared = {listed.file for listed in chosen if listed.length <= SMALL_BYTES} - self._opened
        self._opened |= shared
        self._merged += sum(listed.length for listed in chosen) + SHARED_BYTES // 2 * len(shared)
        return chosen

    def _purge(self, purges: list[Purge]) -> None:
        """Remove the definitions of namespaces that were removed permanently."""
        storages = {name for purge in purges for name in purge.names}
        states = {state for purge in purges for state in purge.states}
        for listed in reversed(self._of(DEFINITIONS).volumes):  # a later step shows what an earlier one has written
            try:
                steps = self._read(DEFINITIONS, listed)
            except _UNREADABLE as e:
                self._lose(DEFINITIONS, listed.last, listed.last_time, e)
                return
            states |= definitions.states_of(steps, storages)
            if (kept := definitions.without(steps, states)) != steps:
                self._remove(DEFINITIONS, [listed])
                self._write(DEFINITIONS, kept, listed.pair_bytes)

    def _erase_rows(self, name: str, erasures: list[Erasures]) -> None:
        """Rewrite the volumes that contain states which PURGE has erased."""
        from kvql_server.engines.hashtable.history_archive.hiding import has_erased

        for listed in self._of(name).volumes:
            if listed.last <= self._of(name).floor:  # an earlier volume of its commit was damaged
                continue
            with suppress(*_UNREADABLE):  # the rewrite handles these
                if not has_erased(self._archive.volume(self._of(name), listed), erasures):
                    continue
            self._rewrite(name, listed, erasures)

    def add_system(self, steps: list[Step]) -> None:
        """Add the definitions among the changes that a bulk commit has made in the system namespace."""
        kept = [step for step in steps if definitions.is_kept(step.key, step.entry)]
        storages = filter(None, map(definitions.purged_by, steps))
        if purges := [definitions.purge_of(kept, storage, steps[0].revision) for storage in storages]:
            self._purge(purges)
            kept = definitions.without(kept, {state for purge in purges for state in purge.states})
        self._write(DEFINITIONS, kept, 0)

    def add_bulk(self, name: str, volumes: Iterable[manifest.Volume], revision: int, meta: Meta) -> None:
        if not self._keeper.limits(name)[0]:  # only watches need the changes, and not for long
            self.raise_floor(name, revision - 1, meta.time)
        history = self._of(name)
        self._histories[name] = replace(history, stamps=history.stamps | {revision: meta}).plus(volumes)

    # ── ending ────────────────────────────────────────────────────────────────────────────────────────────────

    def erase(self, written_by: int, size: int) -> None:
        """Remove the values that ``Keeper.ended`` finds, until ``size`` bytes are written."""
        keeper = self._keeper
        for name, history in list(self._histories.items()):
            ended = keeper.ended(history, self._now, written_by)
            if ended:
                floor, floor_time = keeper.floor(name)
                self.raise_floor(name, min(floor, history.volumes[-1].last), floor_time)
            for listed in ended:
                if listed.last_time <= self._now - keeper.limits(name)[0]:
                    self.raise_floor(name, listed.last, listed.last_time)
                elif listed.last > self._of(name).floor and self._draft.bytes < size:
                    self._rewrite(name, listed)

    def _rewrite(self, name: str, listed: manifest.Volume, erasures: Sequence[Erasures] = ()) -> None:
        try:
            steps = self._read(name, listed)
        except _UNREADABLE as e:
            self._lose(name, listed.last, listed.last_time, e)
            return
        self._remove(name, [listed])
        is_ending = listed.first_time <= self._now - self._keeper.limits(name)[0]
        size = max(listed.length // _PARTS, 2 * SMALL_BYTES) if is_ending else VOLUME_BYTES
        self._write(name, _cleaned(steps, name, erasures), listed.pair_bytes, size)

    # ── the result ────────────────────────────────────────────────────────────────────────────────────────────

    def finish(self) -> tuple[History, ...]:
        """Make the new files durable, and return the histories for MANIFEST."""
        keeper, store = self._keeper, self._keeper.store
        before = {history.namespace: history for history in keeper.folder.manifest.history or ()}
        known = {listed for history in before.values() for listed in history.volumes} | self._take_draft()
        self._histories = keeper.within_budget(self._histories)
        for name in list(self._histories):
            if name not in store.journals or (name in store.abandoned and not store.size(name)[0]):
                del self._histories[name]
        while self._move_out(known):
            known |= self._take_draft()
        self._draft.finish()
        for name, history in self._histories.items():
            has_risen = history.floor > before.get(name, History(name)).floor
            if has_risen and self._archive.old is None and (name, history.floor) not in self._damaged:
                keeper.warn_if_short(history, self._now)
        return tuple(one.tidied() for _, one in sorted(self._histories.items()) if one.volumes or one.floor)

    def _take_draft(self) -> set[manifest.Volume]:
        """Move the new volumes into their histories, and return them."""
        draft = self._draft
        draft.flush()
        with self._keeper.space.lock:
            volumes, draft.volumes = draft.volumes, {}
        for name, new in volumes.items():
            self._histories[name] = self._of(name).plus(new)
        for name, floor in draft.lost.items():
            self.raise_floor(name, *floor)
        for name in self._histories:  # files may have been given up meanwhile
            self.raise_floor(name, self._archive.of(name).floor, self._archive.of(name).floor_time)
        return {listed for new in volumes.values() for listed in new}

    def _move_out(self, known: set[manifest.Volume]) -> bool:
        """Copy the volumes that share a file with a removed one, so that it can go. Return whether there were any."""
        kept = [(name, listed) for name, history in self._histories.items() for listed in history.volumes]
        files = {listed.file for listed in known.difference(listed for _, listed in kept)}
        moving = [(name, listed) for name, listed in kept if listed.file in files]
        for name, listed in moving:
            self._remove(name, [listed])
            try:
                data = read_bytes(self._archive.files, self._archive.folder, listed, 0, listed.length)
            except _UNREADABLE as e:
                self._lose(name, listed.last, listed.last_time, e)
            else:
                self._draft.add(name, [(listed, data)])
        return bool(moving)


def _cleaned(steps: Iterable[Step], name: str, erasures: Sequence[Erasures]) -> Iterable[Step]:
    if not erasures:
        return steps
    from kvql_server.engines.erasures import cleaned

    return cleaned(steps, [one for one in erasures if one.storage == name])


def _scrubbed(steps: Iterable[Step], scrubs: list[Scrub]) -> Iterable[Step]:
    """Remove the values of dropped columns from the old states."""
    return (replace(step, previous=_stripped(step.previous, scrubs)) for step in steps) if scrubs else steps


def _stripped(old: Any, scrubs: list[Scrub]) -> Any:
    for scrub in scrubs:
        if old is not None and old.revision < scrub.revision:
            old = replace(old, value=scrub.strip(old.value, old.revision))
    return old


class BulkHistory:
    """The history of one bulk commit. It is written before the revision and time are known. Close it after use."""

    _UNKNOWN: Final = Meta(0, "", "")

    def __init__(self, keeper: Keeper, now: int) -> None:
        self.draft = Draft(keeper.folder.files, keeper.folder.path, keeper.space)
        self._keeper = keeper
        self._now = now
        self._binders: dict[str, BulkBinder] = {}
        self._system: list[Step] = []

    def has_scrubs(self, namespace: str) -> bool:
        """Return whether the values of dropped columns must be left out of the old states."""
        return bool(self._keeper.scrubs(namespace, self._now))

    def scrubbed(self, namespace: str, olds: PairColumns) -> PairColumns:
        scrubs = self._keeper.scrubs(namespace, self._now)
        return olds.of(olds.keys, [_stripped(old, scrubs) for old in olds.entries()])

    def add_system(self, olds: PairColumns, news: PairColumns) -> None:
        self._system += map(Step, repeat(0), repeat(self._UNKNOWN), news.keys, news.entries(), olds.entries())

    def add(self, namespace: str, blocks: Iterable[StepBlock]) -> None:
        """Add changes, whose keys must ascend over all calls for a namespace."""
        if namespace in self.draft.lost or namespace == SYSTEM_NAMESPACE:
            return
        if namespace not in self._binders:
            self._binders[namespace] = BulkBinder(self._now, self._keeper.scrubbed(namespace, self._now))
        self.draft.add(namespace, self._binders[namespace].add(blocks))

    def flush(self) -> None:
        """Write all changes that were added."""
        for name, binder in self._binders.items():
            self.draft.add(name, binder.end())
        self.draft.flush()

    def finish(self, revision: int, meta: Meta) -> tuple[History, ...]:
        """Return the histories for MANIFEST. All earlier commits of these namespaces must be saved."""
        self.flush()
        self.draft.finish()
        self.draft.close()
        stamp = {"first": revision, "last": revision, "first_time": meta.time, "last_time": meta.time}
        pair_bytes = self._keeper.store.pair_bytes
        with closing(self._keeper.edit(self._now)) as edit:
            for name, volumes in self.draft.volumes.items():
                self._keeper.store.journal(name)
                stamped = [replace(one, pair_bytes=pair_bytes, is_stamped=True, **stamp) for one in volumes]
                edit.add_bulk(name, stamped, revision, meta)
            self._keeper.store.journal(SYSTEM_NAMESPACE)
            edit.add_system([replace(step, revision=revision, meta=meta) for step in self._system])
            for name in self.draft.lost:
                edit.raise_floor(name, revision, meta.time)
            return edit.finish()

    def close(self) -> None:
        self.draft.close()
