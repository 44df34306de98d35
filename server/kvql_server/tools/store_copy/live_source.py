"""Read the files of a store that may be in use, for a backup.

The server may change the store during a backup. So this module first opens all files in MANIFEST, the list of the
store's files. From then on they are complete: files only grow, and an open file can still be read after the server has
removed it. If a file is removed before it could be opened, MANIFEST is read again.

The log files are copied from the newest to the oldest. When the server begins a log file, the one before it is complete
and on the disk. So no record between two copied log files can be missing.

Each log file is first written to the disk, and then copied up to its last valid record. So the copy never contains
commits that the store itself could still lose in a power failure.
"""

from __future__ import annotations

import errno
import os
import time
from collections.abc import Container
from typing import Any, Final, NamedTuple

from kvql_server.engines.definitions import DEFINITIONS
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.file_snapshot import View
from kvql_server.engines.disk.files import File, Reader
from kvql_server.engines.disk.manifest import Manifest, Segment
from kvql_server.engines.disk.record import SEGMENT_HEADER_BYTES
from kvql_server.engines.hashtable.history_archive import MAGIC
from kvql_server.engines.hashtable.history_archive.volume import Volume
from kvql_server.engines.hashtable.lsm.file import Damaged
from kvql_server.engines.hashtable.recovery import not_a_crash
from kvql_server.tools.status import read_manifest
from kvql_server.tools.store_copy.destinations import NoBackup, damaged_file
from kvql_server.tools.verify.log_continuity import Sequence

OPEN_AGAIN: Final = 100
OPEN_AGAIN_S: Final = 0.02
SETTLE_S: Final = 0.2
"""How long to wait if the last record of the log is incomplete, in seconds. The server may still be writing it. If the
record has not changed after this time, it is damaged."""
SETTLE_AGAIN: Final = 5


class Source(NamedTuple):
    """The open files of the store that is being copied, and the content of MANIFEST, which lists them."""

    folder: str
    manifest: Manifest
    opened: dict[str, File]
    """It lacks the files of history that are missing or cannot be opened."""

    @property
    def size(self) -> int:
        return sum(file.size() for file in self.opened.values())

    def path(self, name: str) -> str:
        return os.path.join(self.folder, name)

    def names(self, folder: str) -> list[str]:
        return sorted(self.opened)

    def open(self, path: str) -> Any:
        return View(self.opened[os.path.basename(path)], 1 << 62)

    def close(self) -> None:
        for file in self.opened.values():
            file.close()


def open_all(reader: Reader, folder: str, skipped: Container[str] = ()) -> Source:
    """Open the files that MANIFEST names. The log is opened even if it is among the ``skipped`` files."""
    for _ in range(OPEN_AGAIN):
        found = _manifest(reader, folder)
        names = [segment.file for segment in found.segments]
        names += [each.file for each in found.saved if each.file not in skipped]
        source = Source(folder, found, {})
        try:
            for name in names:
                source.opened[name] = reader.open(source.path(name))
            for name in sorted(found.history_files):
                if name not in skipped:
                    _open_history(reader, source, name)
            return source
        except FileNotFoundError as e:
            source.close()
            missing = e.filename
        except OSError as e:
            source.close()
            raise NoBackup(f"cannot read {e.filename}: {e.strerror}") from None
        time.sleep(OPEN_AGAIN_S)
    raise damaged_file(missing, "is listed in MANIFEST but is missing")


def _manifest(reader: Reader, folder: str) -> Manifest:
    try:
        return read_manifest(reader, folder)
    except OSError as e:
        raise NoBackup(f"cannot read {os.path.join(folder, manifest.NAME)}: {e.strerror}") from None


# ── history ───────────────────────────────────────────────────────────────────────────────────────────────────────


def _open_history(reader: Reader, source: Source, name: str) -> None:
    try:
        source.opened[name] = reader.open(source.path(name))
    except FileNotFoundError:
        if name not in _manifest(reader, source.folder).history_files:
            raise  # the server has replaced it
    except OSError as e:
        if e.errno != errno.EIO:
            raise


class LostHistory(Exception):
    """A file of the history is damaged. No pair needs it, so a backup goes on. The message says what it lacks."""


def read_history(source: Source, name: str) -> bytes | None:
    """Return a file of the history with its checksums checked, or None if the store has given it up for lack of space.
    Raises :class:`LostHistory`."""
    listed = [(one, volume) for one in source.manifest.history or () for volume in one.volumes if volume.file == name]
    try:
        return _checked_history(source, name, [volume for _, volume in listed])
    except Damaged as e:
        cause = f"is damaged at offset {e.offset} ({e.reason})"
    except OSError as e:
        cause = f"cannot be read ({e.strerror})"
    lasts = {one.namespace: volume.last for one, volume in listed}
    lost = [f"{'definitions' if one == DEFINITIONS else repr(one)} up to revision {lasts[one]}" for one in lasts]
    raise LostHistory(f"{name} {cause}, so the backup does not include the history of {', '.join(lost)}")


def _checked_history(source: Source, name: str, volumes: list[manifest.Volume]) -> bytes | None:
    file = source.opened.get(name)
    if file is None:
        raise OSError(errno.ENOENT, "the file is missing")
    data = file.read_at(file.size(), 0)
    if file.size() == len(MAGIC):  # only now, because a writer may give the file up at any time
        return None
    if not data.startswith(MAGIC):
        raise Damaged(name, 0, "the file is not a history file")
    for listed in volumes:
        Volume.in_memory(listed, name, data).check()
    return data


# ── the log ───────────────────────────────────────────────────────────────────────────────────────────────────────


def good_end(source: Source, listed: Segment, start: int = SEGMENT_HEADER_BYTES) -> tuple[int, int]:
    """Make sure that a log file of the store is safely on the disk. Return the offset at which its last valid record
    ends, and the number of damaged bytes after it. The records before the offset ``start`` are not read again."""
    path = source.path(listed.file)
    file, store = source.opened[listed.file], source.manifest.store
    header = record.decode_segment_header(file.read_at(SEGMENT_HEADER_BYTES, 0), path)
    if (header.store.hex(), header.number, header.epoch) != (store, listed.number, listed.epoch):
        raise damaged_file(path, "belongs to another store")
    end, left_out = _settled_end(source, listed, path, start)
    file.sync()
    return end, left_out


def _settled_end(source: Source, listed: Segment, path: str, start: int) -> tuple[int, int]:
    file = source.opened[listed.file]
    end, before = start, b""
    for look in range(SETTLE_AGAIN):
        began = end
        for offset, _ in record.read_records(file, end):
            end = offset
        rest = file.read_at(max(file.size() - end, 0), end)
        if not rest.strip(b"\0") or (look and end > began):
            # the log file is not damaged: it has no more records, or the server was still writing the next one
            return end, 0
        if look and not_a_crash(rest, end, listed.epoch, _known(source, listed)) is not None:
            raise damaged_file(path, f"is damaged at offset {end}, with valid records after it")
        if rest == before:
            break
        before = rest
        time.sleep(SETTLE_S)
    return end, len(rest.rstrip(b"\0"))


def _known(source: Source, listed: Segment) -> int:
    """Return the newest revision that can have been on the disk when the last valid record of a log file was written.

    If a record after the damaged part shows that a newer revision was on the disk, the damage has destroyed valid
    records.
    """
    sequence = Sequence(source.manifest.revision)
    for segment in source.manifest.segments:
        for _, read in record.read_records(source.opened[segment.file], SEGMENT_HEADER_BYTES):
            sequence.take(read)
        if segment == listed:
            break
    return sequence.known(listed.epoch)
