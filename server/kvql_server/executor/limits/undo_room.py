"""Keep a commit from silently giving up its own undo.

Older history gives way to a new commit. If the commit's own history would still not fit, there are two cases:

- The disk or ``max_bytes`` is full. The commit is refused, unless it frees space or is the bookkeeping of a queue.
- The commit is larger than ``history_bytes``, which the user has chosen. It runs.

A commit that runs without room for its history gets a notice. All sizes are estimates. Most commits are cleared by an
upper bound, and only the others are measured by reading the values that they replace.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

from kvql import errors
from kvql.errors import Error, Reason
from kvql.language.full_names import is_temporary
from kvql.result import Notice
from kvql_server.catalog.records import Namespace
from kvql_server.engines.admin_interface import archiving
from kvql_server.engines.base import BY_DISK, MEMBERS, SYSTEM_NAMESPACE
from kvql_server.engines.journal_records import STATE_BYTES, STEP_BYTES, VALUE_BYTES
from kvql_server.engines.sizes import PAIR_BYTES
from kvql_server.executor.limits.growth import Growth
from kvql_server.executor.limits.space import Space
from kvql_server.request.context import Call
from kvql_server.sql.history import retention
from kvql_server.transaction.write_set import WriteSet

_RECORD_BYTES: Final = 30
"""The size of a pair or a change in a file, without its key and value."""
_FLOOR_BYTES: Final = 256 << 10
"""A full disk always keeps a history of this size, if necessary in its spare space."""


class _Size(NamedTuple):
    """The writes of a commit to one storage. The bytes are those of keys and values alone."""

    changes: int
    old_pairs: int
    old_bytes: int
    new_bytes: int

    @property
    def history_in_memory(self) -> int:
        return self.changes * STEP_BYTES + self.old_pairs * (STATE_BYTES + VALUE_BYTES) + self.old_bytes

    @property
    def history_on_disk(self) -> int:
        return (self.changes + self.old_pairs) * _RECORD_BYTES + self.old_bytes


class UndoRoom:
    """The check of one commit."""

    def __init__(self, call: Call, space: Space, writes: WriteSet) -> None:
        self._call = call
        self._engine = call.engine
        self._disk = archiving(call.engine)
        self._space = space
        self._writes = writes
        self._storages = {*writes.writes, *writes.cleared} - {SYSTEM_NAMESPACE}
        self._limits = {storage: limit for storage in self._storages if (limit := self._limit_of(storage))}
        """The ``history_bytes`` of each written storage that keeps a history."""
        self._sizes = {storage: self._upper_bound(storage) for storage in self._storages}

    def _limit_of(self, storage: str) -> int:
        record = self._call.access.catalog.records.get(storage.removesuffix(MEMBERS)) or Namespace("")
        keep_us, bytes_max = retention.of(record, self._engine.history_defaults)
        return bytes_max if keep_us and not is_temporary(storage) else 0

    def _upper_bound(self, storage: str) -> _Size:
        pairs, size = self._engine.size(storage)
        count = len(self._writes.of(storage)) + (pairs if storage in self._writes.cleared else 0)
        return _Size(count, min(count, pairs), max(0, size - pairs * PAIR_BYTES), self._writes.bytes)

    async def check(self) -> list[Notice]:
        """Return a notice if the commit can't be undone. Raise 53100 or 53400 if it must not run for that reason."""
        if not self._limits:
            return []
        if not (self._too_large() or self._lacks_memory(self._limits, self._writes.bytes) or self._missing_on_disk()):
            self._note_admitted()
            return []
        growth = await self._measure()
        too_large = self._too_large()
        kept = self._limits.keys() - too_large
        if self._missing_on_disk() and self._disk is not None and not growth.makes_room:
            await self._disk.free_space(self._needed_on_disk(), self._call.work.turn)
        refusal = None
        if self._missing_on_disk():
            refusal = _refusal(errors.DISK_FULL, "the disk is full", "free some disk space")
        elif self._lacks_memory(kept, growth.user_bytes):
            refusal = _refusal(errors.LIMIT, "the store has reached max_bytes", "raise max_bytes")
        if growth.updates_jobs and growth.makes_room:
            return []
        if refusal is not None and not self._frees_space(growth):
            raise refusal
        if refusal is not None:
            return [_notice("there is no room for its history", "to keep the undo, free some space beforehand")]
        self._note_admitted()
        if too_large:
            limit = min([self._limits[storage] for storage in too_large])
            hint = "to keep the undo of such changes, raise the history_bytes option of the namespace"
            return [_notice(f"its history is larger than history_bytes ({limit:,} bytes), and won't be kept", hint)]
        return []

    async def _measure(self) -> Growth:
        """Replace the upper bounds with the real sizes."""
        growth = Growth(self._call.access.catalog.records)
        for page in self._writes.pages():
            await growth.add(self._engine, page)
            await self._call.work.pause()
        for storage, bound in self._sizes.items():
            old_pairs = growth.old_pairs[storage]
            old_bytes = max(0, growth.old_bytes[storage] - old_pairs * PAIR_BYTES)
            self._sizes[storage] = _Size(bound.changes, old_pairs, old_bytes, growth.new_bytes[storage])
        return growth

    def _too_large(self) -> set[str]:
        """Return the storages in which the commit alone exceeds ``history_bytes``."""
        found = set()
        for storage, limit in self._limits.items():
            size = self._sizes[storage]
            if limit != BY_DISK and (size.history_in_memory if self._disk is None else size.history_on_disk) > limit:
                found.add(storage)
        return found

    def _lacks_memory(self, storages: Collection[str], added_bytes: int) -> bool:
        if not storages or (self._disk is not None and self._writes.is_spilled):
            return False  # a bulk commit writes its history straight to the disk
        room = self._space.history_room(storages, added_bytes)
        return room is not None and sum([self._sizes[storage].history_in_memory for storage in storages]) > room

    def _needed_on_disk(self) -> int:
        history = sum([self._sizes[storage].history_on_disk for storage in self._limits])
        if history <= _FLOOR_BYTES:
            return 0
        data = sum([size.changes * _RECORD_BYTES + size.new_bytes for size in self._sizes.values()])
        # the log keeps its copy of the data until the layer and the history are written
        return history + (data if self._writes.is_spilled else 2 * data)

    def _missing_on_disk(self) -> bool:
        if self._disk is None or not (needed := self._needed_on_disk()):
            return False
        room = self._disk.disk_room()
        return room is not None and needed > room

    def _frees_space(self, growth: Growth) -> bool:
        """An UPDATE counts only if it halves the values, because a mistake such as ``SET n = 0`` frees a little too."""
        sizes = self._sizes.values()
        return growth.makes_room or 2 * sum([one.new_bytes for one in sizes]) < sum([one.old_bytes for one in sizes])

    def _note_admitted(self) -> None:
        self._space.newest_history = {storage: self._sizes[storage].history_in_memory for storage in self._limits}


def _refusal(sqlstate: str, cause: str, remedy: str) -> Error:
    message = f"{cause}: even without older history, there is no room to keep the undo of this write"
    hint = f"nothing was written; {remedy}, make the change in smaller parts, or turn off the namespace's history"
    return errors.error(sqlstate, message, hint=hint).about(reason=Reason.NO_ROOM_FOR_UNDO)


def _notice(cause: str, hint: str) -> Notice:
    return Notice(f"this commit can't be undone, because {cause}", hint).about(reason=Reason.NO_ROOM_FOR_UNDO)
