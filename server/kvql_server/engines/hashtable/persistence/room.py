"""Keep maintenance from using the disk space that writes need.

Programs and servers have one rule: only work that makes room may use the spare space of the disk. This is erasure, a
commit that helps to empty the store (``executor.limits.growth``), and the save of such commits. Other saves and merges
may borrow a part, because they free about as much as they write.
"""

from __future__ import annotations

import errno
import os
from contextlib import closing, suppress
from typing import Final

from kvql_server.engines import base
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import Files, MeasuredFiles, Space, SparingFiles
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.log import FULL
from kvql_server.engines.hashtable import recovery
from kvql_server.system.clock import Clock
from kvql_server.system.logs import logger

_LOGGER_NAME: Final = "kvql_server.engines.hashtable.saving.room"
"""The module's former name, which logging configurations may refer to."""

ERASURE_WAITS: Final = "erasure-waits"
"""The name of a file that exists while erasure waits for room. It is empty, so that it fits on a full disk."""
UNLIMITED: Final = 2**62
WORTH_BYTES: Final = 256 << 10
"""The size of deleted or dropped pairs from which their early removal helps on a full disk."""


class NoRoom(OSError):
    """Layers cannot be written, because so many bytes are ``missing`` on the disk."""

    def __init__(self, missing: int) -> None:
        super().__init__(errno.ENOSPC, f"writing the layers requires at least {mebibytes(missing)} more disk space")


def mebibytes(size: int) -> str:
    return f"{-(-size // 2**20):,} MiB"


def is_full(error: BaseException) -> bool:
    return isinstance(error, base.StoreFull) or (isinstance(error, OSError) and error.errno in FULL)


def remove_unneeded(files: Files, folder: str) -> bool:
    """Remove the files that MANIFEST does not name, and return whether there were any. Nobody may be writing one."""
    files.sync_folder(folder)  # otherwise a power loss can bring back an older MANIFEST
    unlisted = recovery.unlisted(files, folder, manifest.read(files, folder))
    recovery.remove_leftovers(files, [os.path.join(folder, name) for name in unlisted])
    return bool(unlisted)


class Room:
    """The space that the upkeep of one folder may take, and whether erasure waits for more."""

    def __init__(self, folder: Folder, clock: Clock, interval_us: int) -> None:
        self._clock = clock
        self._interval_us = interval_us
        self._proven = 0
        self._quota = UNLIMITED, 0
        """The space that is assumed after a failed proof, and until when."""
        self._folder = folder
        self._has_reported_conversion = False
        self._marker = os.path.join(folder.path, ERASURE_WAITS)
        self._has_reported = False
        self._lacks_marker = False

    def allowed(self, written: int = 0) -> int:
        """Return the size that a new file may reach, if so many of its bytes are on the disk already."""
        if (space := self._space()) is None:
            return UNLIMITED
        return max(0, space.free + written - self._reserved(space))

    def for_saves(self, written: int) -> int:
        """Return the same for a save. It may borrow half of the spare space, because it frees the log."""
        if (space := self._space()) is None:
            return UNLIMITED
        return max(0, space.free + written - self._reserved(space) // 2)

    def is_tight(self) -> bool:
        """Return whether little more than the spare space is free, so that writes fail or soon will."""
        space = self._space()
        return space is not None and space.free < 2 * space.spare

    def missing_spare(self) -> int:
        """Return the number of bytes of the spare space that are in use."""
        space = self._space()
        return 0 if space is None else max(0, space.spare - space.free)

    def has_less_than(self, size: int) -> bool:
        """Return whether fewer bytes are free, including the spare space."""
        space = self._space()
        return space is not None and space.free < size

    def figures(self) -> dict[str, int]:
        return {} if (space := self._space()) is None else space.figures()

    def _reserved(self, space: Space) -> int:
        """Return the number of bytes that the caller must leave free."""
        files = self._folder.files
        return 0 if isinstance(files, SparingFiles) and files.uses_spare else space.spare

    def _space(self) -> Space | None:
        files = self._folder.files
        return files.space(self._folder.path) if isinstance(files, MeasuredFiles) else None

    def for_steps(self, step_bytes: int) -> int:
        """Return the space that merges may take. They borrow the spare space only for a few steps of this size."""
        if (space := self._space()) is None:
            return UNLIMITED
        unspared = max(0, space.free - space.spare)
        size = max(unspared, min(unspared + 3 * step_bytes, space.free * 3 // 4))
        return min(size, self._quota[0]) if self._clock.steady() < self._quota[1] else size

    def prove(self, size: int) -> None:
        """Raise OSError unless a file of this size can be made. The disk does not report a quota."""
        files, path = self._folder.files, os.path.join(self._folder.path, "layer.tmp")
        if size <= self._proven:
            return
        try:
            with closing(files.create(path)) as file:
                file.allocate(0, size)
            self._proven = size
        except OSError as e:
            self._quota = size // 2, self._clock.steady() + self._interval_us
            raise OSError(
                e.errno, f"converting the layers requires {mebibytes(size)} of disk space: {e.strerror}"
            ) from e
        finally:
            recovery.remove_leftovers(files, [path])

    def forget_failure(self) -> None:
        self._quota = UNLIMITED, 0

    def report_conversion(self, missing: int) -> None:
        """Report once that the conversion lacks so many bytes, if it lacks any."""
        if missing > 0 and not self._has_reported_conversion:
            self._has_reported_conversion = True
            message = "the store in %s still has files in an older format: converting them requires %s more disk space"
            logger(_LOGGER_NAME).warning(message, self._folder.path, mebibytes(missing))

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
        message = "erasure is waiting for disk space in %s, so removed values are still in the files: %s"
        logger(_LOGGER_NAME).warning(message, self._folder.path, why.strerror)
        try:
            self._folder.files.create(self._marker).close()
        except OSError:
            self._lacks_marker = True

    def end_delay(self) -> None:
        if self.erasure_waits:
            self._has_reported = self._lacks_marker = False
            logger(_LOGGER_NAME).info("erasure in %s is no longer waiting for disk space", self._folder.path)
            with suppress(OSError):
                self._folder.files.remove(self._marker)
