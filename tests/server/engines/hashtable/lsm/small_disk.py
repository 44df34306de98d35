"""Put a folder on a disk of a chosen size, without root. As a program, run a command of KVQL on such a disk:
``python -m tests.server.engines.hashtable.lsm.small_disk FOLDER BYTES COMMAND ARGUMENT…``."""

from __future__ import annotations

import errno
import os
import runpy
import sys
from contextlib import suppress
from types import SimpleNamespace

from kvql_server.engines.disk.os_files import OsFile


class SmallDisk:
    """Refuses each write of a store that would make the files of the folder larger than ``size``."""

    def __init__(self, folder, size, patch=setattr):
        self.folder = folder
        self.size = size
        self.is_quota = False
        """Whether the disk reports much more space than the folder may use."""
        self.peak = 0
        self.written = 0
        write_at, allocate = OsFile.write_at, OsFile.allocate

        def limited_write(file, data, offset):
            self._grow(file, offset + len(data))
            self.written += len(data)
            return write_at(file, data, offset)

        def limited_allocate(file, offset, length):
            self._grow(file, offset + length)
            allocate(file, offset, length)

        patch(OsFile, "write_at", limited_write)
        patch(OsFile, "allocate", limited_allocate)
        patch(os, "fstatvfs", self._report)

    @property
    def used(self):
        total = 0
        for entry in os.scandir(self.folder):
            with suppress(FileNotFoundError):
                total += entry.stat().st_size
        return total

    def _grow(self, file, end):
        if (growth := end - file.size()) > 0:
            used = self.used + growth
            if used > self.size:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            self.peak = max(self.peak, used)

    def _report(self, _fd):
        size = 1 << 40 if self.is_quota else self.size
        free = max(0, size - self.used)
        return SimpleNamespace(f_frsize=1, f_blocks=size, f_bavail=free, f_bfree=free)


if __name__ == "__main__":
    SmallDisk(sys.argv[1], int(sys.argv[2]))
    del sys.argv[:3]
    runpy.run_path(sys.argv[0], run_name="__main__")
