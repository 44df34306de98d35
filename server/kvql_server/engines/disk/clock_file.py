"""Keep the state of the store's clock in the file CLOCK, so that the next process can continue it.

A running store distrusts a jump of the system's clock for a minute (``system.clock``). Most commands are shorter than
that. So each process that can write records the store's time together with the machine's uptime, which nobody can set.
The next process computes from these what the time should be. An uptime means nothing after a reboot, so the file also
names the boot.

The file is only a precaution. It is never synced, and a missing or damaged file is ignored.
"""

from __future__ import annotations

import os
import struct
import time
from contextlib import closing, suppress
from typing import Final
from zlib import crc32

from kvql_server.engines.disk.os_files import OsFile, OsFiles, OsReader, open_lock_file
from kvql_server.system import uptime
from kvql_server.system.clock import JUMP_US, Clock, Reading, SavedClock, SystemClock

NAME: Final = "CLOCK"
_BODY: Final = struct.Struct("<64s4q")
"""The name of the boot, the store's time with its uptime, and the doubted time with its uptime (or two zeros)."""
_CHECKSUM_BYTES: Final = 4
_DOWNTIME: Final = b"\1"
"""Follows the checksum if the doubted jump spans a reboot. Files up to release 0.10 end with the checksum."""


def start(clock: Clock, files: object, folder: str, newest: int, *, may_write: bool) -> None:
    """Set the clock of a store that has just been read. ``newest`` is the latest trusted time in its files."""
    is_local = isinstance(files, OsFiles) or (isinstance(files, OsReader) and not may_write)
    if is_local and isinstance(clock, SystemClock) and clock.can_resume and (boot := uptime.boot()):
        clock.resume(_File(folder, boot, may_write=may_write), newest, may_write=may_write)
    else:
        clock.advance_to(newest)


def join(folder: str) -> SystemClock:
    """Return a store's clock for a process that erases data by time without opening the store, such as a backup."""
    clock = SystemClock()
    clock.follow_pauses()
    saved = _File(folder, uptime.boot(), may_write=False).read()
    # only the store's files could tell whether a saved time in the future is right
    if saved is None or saved.trusted.time < clock.now() + JUMP_US:
        start(clock, OsFiles(), folder, 0, may_write=True)
    return clock


def inherit(folder: str, trusted: int) -> None:
    """Let a store that has no saved time continue from ``trusted``, the time of another store, if the system's clock is
    far ahead of that. Call this before the store is opened or created. It then doubts the system's clock too."""
    boot = uptime.boot()
    file = _File(folder, boot, may_write=True)
    if boot and trusted + JUMP_US < time.time_ns() // 1000 and file.read() is None:
        with suppress(OSError):  # opening the store reports the error
            OsFiles().make_folder(folder)
        file.write(SavedClock(Reading(trusted, uptime.from_kernel() or SystemClock().steady())))


def _checksum(body: bytes) -> bytes:
    return crc32(body).to_bytes(_CHECKSUM_BYTES, "little")


class _File:
    """Implements ``system.clock.ClockFile``."""

    def __init__(self, folder: str, boot: str, *, may_write: bool) -> None:
        self._path = os.path.join(folder, NAME)
        self._boot = boot.encode()
        self._may_write = may_write

    def read(self) -> SavedClock | None:
        """Return the state that a process has saved during this boot, or None."""
        boot, state = self._read()
        return state if boot == self._boot else None

    def time_before_reboot(self) -> int:
        boot, state = self._read()
        if state is None or boot == self._boot:
            return 0
        # Accept a time that was still in doubt. Otherwise a store that is only used briefly after each boot would
        # never erase anything.
        return (state.doubted or state.trusted).time

    def _read(self) -> tuple[bytes, SavedClock | None]:
        """Return the name of a boot, and the state that was saved during it."""
        with suppress(OSError), closing(OsReader().open(self._path)) as file:
            for _ in range(2):  # another process may be writing it at this moment
                data = file.read_at(_BODY.size + _CHECKSUM_BYTES + len(_DOWNTIME), 0)
                body = data[: _BODY.size]
                if len(body) == _BODY.size and data.startswith(body + _checksum(body)):
                    boot, now, now_uptime, doubted, doubted_uptime = _BODY.unpack(body)
                    is_downtime = data[_BODY.size + _CHECKSUM_BYTES :] == _DOWNTIME
                    jump = Reading(doubted, doubted_uptime) if doubted else None
                    return boot.rstrip(b"\0"), SavedClock(Reading(now, now_uptime), jump, is_downtime)
        return b"", None

    def write(self, state: SavedClock) -> None:
        if not self._may_write:
            return
        # overwrite the file in place, because that also works on a full disk
        with suppress(OSError, struct.error):
            body = _BODY.pack(self._boot, *state.trusted, *(state.doubted or (0, 0)))
            with closing(OsFile(open_lock_file(self._path), self._path)) as file:
                file.write_at(body + _checksum(body) + (_DOWNTIME if state.is_downtime else b"\0"), 0)
