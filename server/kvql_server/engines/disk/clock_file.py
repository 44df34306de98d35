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
from contextlib import closing, suppress
from functools import partial
from typing import Final
from zlib import crc32

from kvql_server.engines.disk.os_files import OsFile, OsFiles, OsReader, open_lock_file
from kvql_server.system import uptime
from kvql_server.system.clock import Clock, MachinePause, Reading, SavedClock, SystemClock

NAME: Final = "CLOCK"
_BODY: Final = struct.Struct("<64s4q")
"""The name of the boot, the store's time with its uptime, and the doubted time with its uptime (or two zeros)."""
_PAUSE: Final = struct.Struct("<3q")
"""The latest pause, if any. It follows the body's checksum, where older releases ignore it. Its own checksum also
covers the body, so overwriting only the body invalidates it."""
_CHECKSUM_BYTES: Final = 4
_PAUSE_AT: Final = _BODY.size + _CHECKSUM_BYTES


def start(clock: Clock, files: object, folder: str, newest: int, *, may_write: bool) -> None:
    """Set the clock of a store that has just been read. ``newest`` is the latest time in its files.

    A process that only reads cannot do any damage, and could not record that a corrected clock has lasted. So it
    follows the system's clock."""
    is_local = isinstance(files, OsFiles)
    if is_local and isinstance(clock, SystemClock) and clock.can_resume and (boot := uptime.boot()):
        path = os.path.join(folder, NAME)
        saved = _read(path, boot)
        if may_write:
            clock.resume(saved, newest, partial(_write, path, boot))
            return
        clock.recall_pause(saved, newest)
    clock.advance_to(newest)


def _checksum(body: bytes) -> bytes:
    return crc32(body).to_bytes(_CHECKSUM_BYTES, "little")


def _read(path: str, boot: str) -> SavedClock | None:
    """Return the state that a process has saved during this boot, or None."""
    with suppress(OSError), closing(OsReader().open(path)) as file:
        for _ in range(2):  # another process may be writing it at this moment
            data = file.read_at(_PAUSE_AT + _PAUSE.size + _CHECKSUM_BYTES, 0)
            body = data[: _BODY.size]
            if len(body) == _BODY.size and data[:_PAUSE_AT] == body + _checksum(body):
                saved_boot, time, time_uptime, doubted, doubted_uptime = _BODY.unpack(body)
                if saved_boot.rstrip(b"\0") != boot.encode():
                    return None
                jump = Reading(doubted, doubted_uptime) if doubted else None
                return SavedClock(Reading(time, time_uptime), jump, _decode_pause(body, data[_PAUSE_AT:]))
    return None


def _decode_pause(body: bytes, data: bytes) -> MachinePause | None:
    fields = data[: _PAUSE.size]
    if data != fields + _checksum(body + fields):
        return None
    store_time, system_time, system_uptime = _PAUSE.unpack(fields)
    return MachinePause(store_time, Reading(system_time, system_uptime))


def _encode_pause(body: bytes, pause: MachinePause | None) -> bytes:
    if pause is None:
        return b""
    fields = _PAUSE.pack(pause.store_time, *pause.system)
    return fields + _checksum(body + fields)


def _write(path: str, boot: str, state: SavedClock) -> None:
    # overwrite the file in place, because that also works on a full disk
    with suppress(OSError, struct.error):
        body = _BODY.pack(boot.encode(), *state.trusted, *(state.doubted or (0, 0)))
        with closing(OsFile(open_lock_file(path), path)) as file:
            file.write_at(body + _checksum(body) + _encode_pause(body, state.pause), 0)
