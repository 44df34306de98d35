"""Copy a store that may be in use. The copy contains all commits up to some revision, and is a store with its own id.

The server may change the store during the copy. So this module first opens all files in MANIFEST, the list of the
store's files. From then on they are complete: files only grow, and an open file can still be read after the server has
removed it. If a file is removed before it could be opened, MANIFEST is read again.

The log files are copied from the newest to the oldest. When the server begins a log file, the one before it is complete
and on the disk. So no record between two copied log files can be missing.

Each log file is first written to the disk, and then copied up to its last valid record. So the copy never contains
commits that the store itself could still lose in a power failure.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import msgspec

from kvql_server.engines.base import HISTORY_BYTES
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.files import File, Files, Reader
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.manifest import Manifest, Segment
from kvql_server.engines.disk.published import View
from kvql_server.engines.disk.record import SEGMENT_HEADER_BYTES
from kvql_server.engines.hashtable import checkpoint_file
from kvql_server.engines.hashtable.archive.reading import Archive
from kvql_server.engines.hashtable.layers.file import Layer
from kvql_server.engines.hashtable.layers.stack import Stack
from kvql_server.engines.hashtable.recovery import not_a_crash
from kvql_server.engines.hashtable.resident import Resident
from kvql_server.engines.hashtable.saving.checkpoint_job import Job
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.store_lock import Lock
from kvql_server.tools.copying import copy_file
from kvql_server.tools.examine import examine
from kvql_server.tools.sequence import Sequence
from kvql_server.tools.status import read_manifest
from kvql_server.tools.stored_pairs import broken_rows
from kvql_server.tools.targets import NoBackup, Target

OPEN_AGAIN: Final = 100
OPEN_AGAIN_S: Final = 0.02
SETTLE_S: Final = 0.2
"""How long to wait if the last record of the log is incomplete, in seconds. The server may still be writing it. If the
record has not changed after this time, it is damaged."""
SETTLE_AGAIN: Final = 5


@dataclass(frozen=True, slots=True)
class Backup:
    """Describes a backup that is complete and was checked."""

    folder: str
    store: str
    revision: int
    size: int
    left_out: int
    """The number of damaged bytes at the end of the log that were not copied. A crash of the server leaves such
    bytes."""
    violations: int = 0
    """How often the copied rows break a CHECK or a unique index with an expression."""


class _Source(NamedTuple):
    """The open files of the store that is being copied, and the content of MANIFEST, which lists them."""

    manifest: Manifest
    opened: dict[str, File]

    @property
    def size(self) -> int:
        return sum(file.size() for file in self.opened.values())

    def names(self, folder: str) -> list[str]:
        return sorted(self.opened)

    def open(self, path: str) -> Any:
        return View(self.opened[os.path.basename(path)], 1 << 62)

    def close(self) -> None:
        for file in self.opened.values():
            file.close()


def copy_store(
    reader: Reader, folder: str, target: Target, show: Callable[[str], None] = lambda progress: None
) -> Backup:
    """Copy the store in ``folder`` to an empty place, and check the copy. Raise :class:`NoBackup` if this fails; then
    nothing is left of the copy. ``show`` is called with a few words about the progress."""
    target.check()
    source = _open_all(reader, folder)
    try:
        progress = _Progress(source.size, show)
        target.begin()
        left_out = _write(target.files, folder, source, target.folder, progress)
        show("checking the copy")
        done = examine(target.reader, target.folder)
        if done.effect is not None:
            raise NoBackup(f"the copy is damaged ({done.findings[0]}); run kvql-server verify", damaged=True)
        assert done.manifest is not None
        violations = sum(1 for _ in broken_rows(target.reader, target.folder, done.manifest, only_expressions=True))
        target.finish()
    except OSError as e:
        raise NoBackup(f"the backup to {target.name} failed and was removed: {e.strerror or e}") from None
    finally:
        target.close()
        source.close()
    size = sum(line.size for line in done.lines())
    if manifest.SPARE in done.names:
        size += done.manifest_size
    return Backup(target.name, done.manifest.store, done.revision, size, left_out, violations)


class _Progress:
    """Reports how much of a store is copied."""

    def __init__(self, size: int, show: Callable[[str], None]) -> None:
        self._size = size
        self._show = show
        self._copied = 0

    def add(self, size: int) -> None:
        self._copied += size
        self._show(f"copied {self._copied:,} of {self._size:,} bytes")


def _open_all(reader: Reader, folder: str) -> _Source:
    for _ in range(OPEN_AGAIN):
        found = _manifest(reader, folder)
        names = [segment.file for segment in found.segments] + [each.file for each in found.saved]
        names += sorted(found.history_files)
        source = _Source(found, {})
        try:
            for name in names:
                source.opened[name] = reader.open(os.path.join(folder, name))
            return source
        except FileNotFoundError as e:
            source.close()
            missing = e.filename
        except OSError as e:
            source.close()
            raise NoBackup(f"cannot read {e.filename}: {e.strerror}") from None
        time.sleep(OPEN_AGAIN_S)
    raise NoBackup(f"{missing} is missing, though MANIFEST names it; run kvql-server verify", damaged=True)


def _manifest(reader: Reader, folder: str) -> Manifest:
    try:
        return read_manifest(reader, folder)
    except OSError as e:
        raise NoBackup(f"cannot read {os.path.join(folder, manifest.NAME)}: {e.strerror}") from None


# ── writing the copy ──────────────────────────────────────────────────────────────────────────────────────────────


def _write(files: Files, folder: str, source: _Source, half: str, progress: _Progress) -> int:
    """Write all files of the copy. Return the number of damaged bytes at the end of the log that were not copied."""
    found = msgspec.structs.replace(source.manifest, store=os.urandom(8).hex())
    found = msgspec.structs.replace(found, copied_at=found.copied_at or time.time_ns() // 1000)
    left_out = 0
    for listed in reversed(found.segments):
        path = os.path.join(folder, listed.file)
        end, rest = _good_end(source, listed, path)
        left_out += rest
        header = record.SegmentHeader(listed.epoch, bytes.fromhex(found.store), listed.number)
        to = os.path.join(half, listed.file)
        copy_file(source.opened[listed.file], files, to, end, record.encode_segment_header(header))
        progress.add(source.opened[listed.file].size())
    if found.checkpoint is not None:
        name = found.checkpoint.file
        path, to = os.path.join(folder, name), os.path.join(half, name)
        _copy_checkpoint(files, source.opened[name], path, to, found.store, progress)
    layers = [Layer(source.opened[each.file], os.path.join(folder, each.file)) for each in found.layers]
    if layers and files.compresses:
        _convert(layers, Archive(source, folder), Folder(files, half, found, Lock()))
        return left_out
    for name in sorted(found.history_files):
        data = source.opened[name].read_at(size := source.opened[name].size(), 0)
        # a writer may give the file up at any time
        manifest.write_whole(files, os.path.join(half, name), data[: source.opened[name].size()])
        progress.add(size)
    for layer in layers:
        _copy_layer(files, layer, os.path.join(half, layer.name), source.manifest.store, found.store)
        progress.add(layer.size)
    if found.history is not None:
        manifest.write_whole(files, os.path.join(half, manifest.SPARE), manifest.encode(found))
    manifest.write(files, half, found)
    return left_out


def _good_end(source: _Source, listed: Segment, path: str) -> tuple[int, int]:
    """Make sure that a log file of the store is safely on the disk. Return the offset at which its last valid record
    ends, and the number of damaged bytes after it."""
    file, store = source.opened[listed.file], source.manifest.store
    header = record.decode_segment_header(file.read_at(SEGMENT_HEADER_BYTES, 0), path)
    if (header.store.hex(), header.number, header.epoch) != (store, listed.number, listed.epoch):
        raise NoBackup(f"{path} belongs to another store; run kvql-server verify", damaged=True)
    end, left_out = _settled_end(source, listed, path)
    file.sync()
    return end, left_out


def _settled_end(source: _Source, listed: Segment, path: str) -> tuple[int, int]:
    file = source.opened[listed.file]
    end, before = SEGMENT_HEADER_BYTES, b""
    for look in range(SETTLE_AGAIN):
        began = end
        for offset, _ in record.read_records(file, end):
            end = offset
        rest = file.read_at(max(file.size() - end, 0), end)
        if not rest.strip(b"\0") or (look and end > began):
            # the log file is not damaged: it has no more records, or the server was still writing the next one
            return end, 0
        if look and not_a_crash(rest, end, listed.epoch, _known(source, listed)) is not None:
            raise NoBackup(
                f"{path} is damaged at offset {end}, with valid records after it; run kvql-server verify", damaged=True
            )
        if rest == before:
            break
        before = rest
        time.sleep(SETTLE_S)
    return end, len(rest.rstrip(b"\0"))


def _known(source: _Source, listed: Segment) -> int:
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


def _copy_checkpoint(files: Files, file: File, path: str, to: str, store: str, progress: _Progress) -> None:
    """Copy a checkpoint (a file with all pairs at one revision), and write the id of the new store into it. This
    changes all its checksums. The copy is compressed if it is in etcd."""
    header, crc = checkpoint_file.read_header(file, path)
    with closing(files.create(to)) as copy:
        writer = checkpoint_file.Writer(copy, header._replace(store=bytes.fromhex(store), compressed=files.compresses))
        copied = 0
        for block in checkpoint_file.read_blocks(file, path, header, crc):
            writer.add_payload(block.kind, block.payload, block.members)
            progress.add(block.offset - copied)
            copied = block.offset
        writer.finish()
        progress.add(file.size() - copied)


def _copy_layer(files: Files, layer: Layer, to: str, old_store: str, store: str) -> None:
    if layer.header.store.hex() != old_store:
        raise NoBackup(f"{layer.path} belongs to another store; run kvql-server verify", damaged=True)
    copy_file(layer.file, files, to, layer.size, layer.header._replace(store=bytes.fromhex(store)).encode())


def _convert(layers: list[Layer], archive: Archive, folder: Folder) -> None:
    """Write layers as one checkpoint, because stores in etcd have none. Then write MANIFEST."""
    store = Store()
    resident = Resident(store, 0)
    store.archive = archive
    archive.follow(folder.manifest, stack := Stack(layers))
    resident.attach(stack)
    resident.load_all(HISTORY_BYTES)
    Job(folder, store, layers[-1].directory.time).write(first_segment=0)
