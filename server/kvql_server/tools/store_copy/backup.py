"""Copy a store that may be in use. The copy contains all commits up to some revision, and has its own id."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass

import msgspec

from kvql_server.engines.base import HISTORY_BYTES
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.files import Files, Reader
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.hashtable.commit_times import read_lead
from kvql_server.engines.hashtable.history_archive.reading import Archive
from kvql_server.engines.hashtable.lsm.file import Layer
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.engines.hashtable.persistence.checkpoint_job import Job
from kvql_server.engines.hashtable.resident import Resident
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.store_lock import Lock
from kvql_server.tools.store_copy.destinations import NoBackup, Target, damaged_file
from kvql_server.tools.store_copy.file_copy import copy_checkpoint, copy_file
from kvql_server.tools.store_copy.live_source import LostHistory, Source, good_end, open_all, read_history
from kvql_server.tools.stored_pairs import Loaded
from kvql_server.tools.verify.check_history import without_files
from kvql_server.tools.verify.check_store import examine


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
    lacks: tuple[str, ...] = ()
    """A sentence for each damaged file of the history that was left out."""


def copy_store(
    reader: Reader, folder: str, target: Target, show: Callable[[str], None] = lambda progress: None
) -> Backup:
    """Copy the store in ``folder`` to an empty place, and check the copy. Raise :class:`NoBackup` if this fails; then
    nothing is left of the copy. ``show`` is called with a few words about the progress."""
    target.check()
    source = open_all(reader, folder)
    try:
        progress = _Progress(source.size, show)
        target.begin()
        source, lacks = _without_damaged_history(source)
        left_out = _write(target.files, folder, source, target.folder, progress)
        show("checking the copy")
        done = examine(target.reader, target.folder)
        if done.effect is not None:
            raise NoBackup(
                f"the copy is damaged ({done.findings[0]}); run kvql-server verify on the original store in {folder}",
                damaged=True,
            )
        assert done.manifest is not None
        with closing(Loaded(target.reader, target.folder, done.manifest)) as loaded:
            violations = sum(1 for _ in loaded.broken_rows(only_expressions=True))
        target.finish()
    except OSError as e:
        raise NoBackup(f"the backup to {target.name} failed and was removed: {e.strerror or e}") from None
    finally:
        target.close()
        source.close()
    size = sum(line.size for line in done.lines())
    if manifest.SPARE in done.names:
        size += done.manifest_size
    return Backup(target.name, done.manifest.store, done.revision, size, left_out, violations, lacks)


class _Progress:
    """Reports how much of a store is copied."""

    def __init__(self, size: int, show: Callable[[str], None]) -> None:
        self._size = size
        self._show = show
        self._copied = 0

    def add(self, size: int) -> None:
        self._copied += size
        self._show(f"copied {self._copied:,} of {self._size:,} bytes")


def _without_damaged_history(source: Source) -> tuple[Source, tuple[str, ...]]:
    lacks = {}
    for name in sorted(source.manifest.history_files):
        try:
            read_history(source, name)
        except LostHistory as e:
            lacks[name] = str(e)
    return source._replace(manifest=without_files(source.manifest, lacks)), tuple(lacks.values())


# ── writing the copy ──────────────────────────────────────────────────────────────────────────────────────────────


def _write(files: Files, folder: str, source: Source, half: str, progress: _Progress) -> int:
    """Write all files of the copy. Return the number of damaged bytes at the end of the log that were not copied."""
    found = msgspec.structs.replace(source.manifest, store=os.urandom(8).hex())
    found = msgspec.structs.replace(found, copied_at=found.copied_at or time.time_ns() // 1000)
    left_out = 0
    for listed in reversed(found.segments):
        end, rest = good_end(source, listed)
        left_out += rest
        header = record.SegmentHeader(listed.epoch, bytes.fromhex(found.store), listed.number)
        to = os.path.join(half, listed.file)
        copy_file(source.opened[listed.file], files, to, end, record.encode_segment_header(header))
        progress.add(source.opened[listed.file].size())
    if found.checkpoint is not None:
        name = found.checkpoint.file
        path, to = os.path.join(folder, name), os.path.join(half, name)
        copy_checkpoint(files, source.opened[name], path, to, found.store, progress.add)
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


def _copy_layer(files: Files, layer: Layer, to: str, old_store: str, store: str) -> None:
    if layer.header.store.hex() != old_store:
        raise damaged_file(layer.path, "belongs to another store")
    copy_file(layer.file, files, to, layer.size, layer.header._replace(store=bytes.fromhex(store)).encode())


def _convert(layers: list[Layer], archive: Archive, folder: Folder) -> None:
    """Write layers as one checkpoint, because stores in etcd have none. Then write MANIFEST."""
    store = Store()
    resident = Resident(store, 0)
    store.archive = archive
    archive.follow(folder.manifest, stack := Stack(layers))
    resident.attach(stack)
    resident.load_all(HISTORY_BYTES)
    store.commit_time = stack.time
    Job(folder, store, read_lead(store).trusted_time(stack.time)).write(first_segment=0)
