"""Keep upkeep out of the disk space that writes need.

A merge begins only if its estimated size fits. The estimate errs on the low side, because too high a one would delay
erasure for no reason; so each layer also has a limit while it is written. An unfinished merge gives way to writes.
"""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from typing import Final, NamedTuple

from kvql_server.engines import base
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import Files, MeasuredFiles, SparingFiles
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.log import FULL
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.layers.file import NO_PAIRS, Totals
from kvql_server.engines.hashtable.layers.saving import totals_of
from kvql_server.engines.hashtable.layers.stack import Stack
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.sizes import PAIR_BYTES
from kvql_server.system.clock import Clock
from kvql_server.system.logs import logger

ERASURE_WAITS: Final = "erasure-waits"
"""The name of a file that exists while erasure waits for room. It is empty, so that it fits on a full disk."""
UNLIMITED: Final = 2**62
_STORED_PAIR_BYTES: Final = 12
"""The bytes that a block needs for a pair, beside its key and value."""
_IMPROVED: Final = 1.125
"""A failed merge is repeated early if the room has grown, or the merge has shrunk, by this factor."""


class NoRoom(OSError):
    """A merge may not go on, although none of its writes has failed."""

    def __init__(self, reason: str) -> None:
        super().__init__(errno.ENOSPC, reason)


def is_full(error: BaseException) -> bool:
    return isinstance(error, base.StoreFull) or (isinstance(error, OSError) and error.errno in FULL)


def merged_bytes(stack: Stack, store: Store, now: int) -> int:
    """Estimate the size of the layer that a merge of ``stack`` writes."""
    return sum(_pair_bytes(stack, store, name) + _history_bytes(stack, store, name, now) for name in stack.namespaces)


def unsaved_bytes(stack: Stack, store: Store) -> int:
    """Estimate by how much the pairs have grown since the newest layer."""
    tables = list(store.tables.values())
    return sum(max(0, _block_bytes(totals_of(one)) - _block_bytes(stack.totals(one.name))) for one in tables)


def _block_bytes(totals: Totals) -> int:
    return totals.bytes - totals.pairs * (PAIR_BYTES - _STORED_PAIR_BYTES)


def _pair_bytes(stack: Stack, store: Store, namespace: str) -> int:
    """Estimate the bytes of the pairs that are still in use, with their columns and indexes."""
    table = store.tables.get(namespace)
    totals = NO_PAIRS if table is None else totals_of(table)
    size = 0.0
    for name in (namespace, *stack.indexes.get(namespace, ())):
        parts = [(layer, part) for layer, some in stack.parts(name) for part in some]
        if not parts:
            continue
        share = min(1.0, totals.pairs / sum(part.keys for _, part in parts))
        if name == namespace:
            share = min(share, _block_bytes(totals) / sum(part.buckets_at - part.offset for _, part in parts))
        size += share * sum(layer.lengths[part.offset] for layer, part in parts)
    return round(size)


def _history_bytes(stack: Stack, store: Store, namespace: str, now: int) -> int:
    journal = store.journals.get(namespace)
    if journal is None or not journal.keep_us:
        return 0
    floor = max(journal.floor, stack.floor(namespace, journal.limit)[0])
    return sum(
        layer.lengths[block.offset]
        for layer, block in stack.blocks(namespace)
        if block.first[0] > floor and block.first[1] > now - journal.keep_us
    )


def remove_merges(files: Files, folder: str) -> bool:
    """Remove the files of unfinished merges, and return whether there were any. No step may run meanwhile.

    This needs no space, because MANIFEST may go on naming them.
    """
    names = files.names(folder)
    unfinished = [merge.file for merge in manifest.read(files, folder).merges if merge.file in names]
    recovery.remove_leftovers(files, [os.path.join(folder, name) for name in unfinished])
    return bool(unfinished)


def remove_unneeded(files: Files, folder: str) -> bool:
    """Do the same, and also remove the store's files that MANIFEST does not name. Nobody may be writing one."""
    files.sync_folder(folder)  # otherwise a power loss can bring back an older MANIFEST
    unlisted = recovery.unlisted(files, folder, manifest.read(files, folder))
    recovery.remove_leftovers(files, [os.path.join(folder, name) for name in unlisted])
    return remove_merges(files, folder) or bool(unlisted)


class _Failure(NamedTuple):
    needed: int
    allowed: int
    until: int


class Room:
    """The space that the upkeep of one folder may take, and whether erasure waits for more."""

    def __init__(self, folder: Folder, clock: Clock, interval_us: int) -> None:
        self._folder = folder
        self._clock = clock
        self._interval_us = interval_us
        self._failure: _Failure | None = None
        self._marker = os.path.join(folder.path, ERASURE_WAITS)
        self._has_reported = False
        self._lacks_marker = False

    def allowed(self, written: int = 0) -> int:
        """Return the size that a layer may reach, if so many of its bytes are on the disk already."""
        files = self._folder.files
        if not isinstance(files, MeasuredFiles) or (space := files.space(self._folder.path)) is None:
            return UNLIMITED
        free = space.free + written
        if isinstance(files, SparingFiles):
            return free if files.uses_spare else max(0, free - space.spare)
        # the writes of a server may fill its disk, and it must then still be able to free space
        return free - min(space.spare, free // 2)

    def lack(self, needed: int, written: int = 0) -> NoRoom | None:
        """Return an error if there is no room for a merge of this size, or if a similar one has just failed."""
        allowed = self.allowed(written)
        if needed > allowed:
            missing = -(-(needed - allowed) // 2**20)
            return NoRoom(f"merging the layers needs at least {missing:,} MiB more disk space")
        failure = self._failure
        if failure is None or self._clock.steady() >= failure.until:
            return None
        if needed * _IMPROVED < failure.needed or allowed > failure.allowed * _IMPROVED:
            return None
        return NoRoom("the last merge of the layers ran out of disk space")

    def note_failure(self, needed: int) -> None:
        """Let similar merges wait for an interval: the estimate was too low, or a quota hides the real limit."""
        self._failure = _Failure(needed, self.allowed(), self._clock.steady() + self._interval_us)

    def forget_failure(self) -> None:
        self._failure = None

    @property
    def erasure_waits(self) -> bool:
        with suppress(OSError):
            return self._lacks_marker or ERASURE_WAITS in self._folder.files.names(self._folder.path)
        return False

    def delay_erasure(self, why: OSError) -> None:
        """Report in the log and in the folder that values stay in the files for lack of room."""
        if self._has_reported and self.erasure_waits:
            return
        self._has_reported = True
        message = "erasure waits for room in %s, so removed values are still in the files: %s"
        logger(__name__).warning(message, self._folder.path, why.strerror)
        try:
            self._folder.files.create(self._marker).close()
        except OSError:
            self._lacks_marker = True

    def end_delay(self) -> None:
        if self.erasure_waits:
            self._has_reported = self._lacks_marker = False
            logger(__name__).info("erasure in %s no longer waits", self._folder.path)
            with suppress(OSError):
                self._folder.files.remove(self._marker)
