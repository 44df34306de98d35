"""Discard history when the disk is full, starting with the namespace that has the most.

A file is given up by cutting it after its header. This needs neither free space nor a lock, so any writer can do it at
any time. Readers take such a file for history that has ended, and upkeep removes it from MANIFEST.

A small *floor* of each history stays. It would free little, and an undo is needed most after runaway writes.
"""

from __future__ import annotations

import os
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Final

from kvql_server.engines import base
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import MeasuredFiles, Reader
from kvql_server.engines.hashtable.history_archive import FLOOR_BYTES, MAGIC
from kvql_server.engines.hashtable.history_archive.reading import Archive
from kvql_server.system.logs import logger

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.history_archive.draft import Draft

_LOGGER_NAME: Final = "kvql_server.engines.hashtable.archive.space"
"""The module's former name, which logging configurations may refer to."""

_OPENING_BYTES: Final = 2 << 20
FLOORS_BYTES: Final = 8 << 20
"""The most that stays of all histories together."""


class Space:
    """The disk space of an archive, and of the volumes that are being written. Any thread may use it."""

    def __init__(self, archive: Archive, allowed: Callable[[], int]) -> None:
        """``allowed`` returns the number of bytes that a new file may have."""
        self.allowed = allowed
        self.allowed_for_floor = allowed
        """The same for a small file for which no other history gives way. It may borrow spare space."""
        self.drafts: list[Draft] = []
        self.lock = threading.RLock()
        """Hold it to change the volumes of a draft."""
        self._archive = archive
        self._reported: set[str] = set()

    def _volumes(self) -> dict[str, Sequence[manifest.Volume]]:
        volumes: dict[str, Sequence[manifest.Volume]] = {
            name: history.volumes for name, history in self._archive.histories.items()
        }
        for draft in self.drafts:
            volumes |= {name: [*volumes.get(name, ()), *new] for name, new in draft.volumes.items()}
        return volumes

    def attempt(self, write: Callable[[], None], size: int) -> None:
        """Call a function that needs ``size`` bytes, and give history up as long as it raises ``StoreFull``."""
        while True:
            try:
                return write()
            except base.StoreFull:
                if not self.give_way(size):
                    raise

    def give_way(self, size: int, *, keeps_floors: bool = True, keeps_commit: int = 0) -> bool:
        """Free about ``size`` bytes, and return whether any were freed. Give nothing up if a file of this size would
        not fit even without all history above the floors. The history of the revision ``keeps_commit`` stays too."""
        with self.lock:
            volumes = self._volumes()
            kept = _floors(volumes, self._spare_bytes() // 2) if keeps_floors else set()
            kept |= {one.file for some in volumes.values() for one in some if 0 < keeps_commit == one.last}
            above = sum(one.length for some in volumes.values() for one in some if one.file not in kept)
            if self.allowed() + above < size:
                return False
            freed = 0
            while freed < size and (chosen := _next_to_go(self._volumes(), kept)) is not None:
                namespace, file = chosen
                self.report(namespace)
                freed += self._give_up(file)
            return freed > 0

    def _spare_bytes(self) -> int:
        """Return the space that the disk keeps free. It grows with the size of the disk."""
        files = self._archive.files
        space = files.space(self._archive.folder) if isinstance(files, MeasuredFiles) else None
        return 0 if space is None else space.spare

    def report(self, namespace: str) -> None:
        if namespace not in self._reported:
            self._reported.add(namespace)
            message = (
                "the disk containing %s is full, so the oldest history of namespace %s is being removed early; "
                "free some disk space"
            )
            logger(_LOGGER_NAME).warning(message, self._archive.folder, namespace)

    def _files(self) -> set[str]:
        return {one.file for some in self._volumes().values() for one in some}

    def _give_up(self, file: str) -> int:
        """Empty a file, and those that are useless without it. Return the number of freed bytes."""
        before = self._files()
        self._archive.give_up(file)
        for draft in self.drafts:
            draft.give_up(file)
        return sum(map(self._empty, sorted(before - self._files())))

    def _empty(self, name: str) -> int:
        # another program may have removed the file
        with suppress(OSError), closing(self._archive.files.open(os.path.join(self._archive.folder, name))) as file:
            if (freed := file.size() - len(MAGIC)) > 0:
                file.truncate(len(MAGIC))
                return freed
        return 0


def give_way_to_opening(files: Reader, folder: str) -> bool:
    """Free some space in a store that cannot be opened without it. Return whether this was possible."""
    archive = Archive(files, folder)
    archive.follow(manifest.read(files, folder))
    space = Space(archive, lambda: _OPENING_BYTES)
    return space.give_way(_OPENING_BYTES) or space.give_way(_OPENING_BYTES, keeps_floors=False)


def _floors(volumes: dict[str, Sequence[manifest.Volume]], extra_bytes: int) -> set[str]:
    """Return the files with the newest volumes of each namespace. Small histories leave their share to the others.

    A volume cannot be cut without space. So those in which the shares end stay whole, up to ``extra_bytes`` in all."""
    files = set()
    left = FLOORS_BYTES
    too_large = []
    for done, some in enumerate(sorted(volumes.values(), key=lambda some: sum(one.length for one in some))):
        share = min(FLOOR_BYTES, left // (len(volumes) - done))
        for one in reversed(some):
            if one.length > share:
                too_large.append(one)
                break
            files.add(one.file)
            share -= one.length
            left -= one.length
    left = min(left, extra_bytes)
    for one in too_large:
        if one.length <= left:
            files.add(one.file)
            left -= one.length
    return files


def _next_to_go(volumes: dict[str, Sequence[manifest.Volume]], kept: set[str]) -> tuple[str, str] | None:
    """Return the namespace with most history and its oldest file. Files that namespaces share come later, and those
    with the newest commit last."""
    users = Counter(file for some in volumes.values() for file in {one.file for one in some})
    largest = sorted(volumes, key=lambda name: -sum(one.length for one in volumes[name]))
    files = [(name, one.file) for name in largest for one in volumes[name] if one.file not in kept]
    listed = [one for some in volumes.values() for one in some]
    newest = max([one.last for one in listed], default=0)
    # a bulk commit has no revision until its history is written
    protected = {one.file for one in listed if not one.last} or {one.file for one in listed if one.last == newest}
    return min(files, key=lambda chosen: (chosen[1] in protected, users[chosen[1]] > 1), default=None)
