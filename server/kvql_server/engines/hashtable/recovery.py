"""Open a store: read the checkpoint or the layers in MANIFEST, then the log, and repair what a crash left behind.

A crash can damage only the end of the log that was not synced yet. No client has a confirmation of these commits, so
recovery removes the damaged end. Any other damage may have destroyed confirmed commits. Then the store does not open,
and reports the damage. To tell the two apart, each record contains the revision that was durable when the record was
written (``docs/internals/format/log.md``, "The end of the log").
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Iterator
from typing import Final

import msgspec
from msgspec import Struct

from kvql_server.engines import base
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.files import REBUILD, SEE, File, Files, Reader, missing, write_all
from kvql_server.engines.disk.manifest import Manifest, Segment
from kvql_server.engines.entries import Meta
from kvql_server.engines.hashtable import checkpoint_file
from kvql_server.engines.hashtable.history_archive.reading import Archive
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.engines.hashtable.resident import Resident
from kvql_server.engines.hashtable.store import Store
from kvql_server.system.logs import logger

OURS: Final = re.compile(
    r"log-([0-9]{8})\.kvl|(?:checkpoint-(?=[0-9]+\.kvc$)|layer-(?=.*\.kvt$))([0-9]{16})(?:\.kvc|-[0-9a-f]{8}\.kvt)"
    r"|(?:MANIFEST|layer|checkpoint-[0-9]{16}\.kvc)\.tmp|history-[0-9a-f]{16}\.kvh"
)
_AGAIN_BYTES: Final = 1 << 20
_NONE_YET: Final = 1 << 63
_SECTOR_BYTES: Final = 512
"""The number of bytes in a disk sector. A disk writes whole sectors; larger ones have a multiple of this size."""
_LOST: Final = bytes(_SECTOR_BYTES)


class Recovered(Struct):
    """The state of a store after its files were read, without the pairs: these are in the ``Store``."""

    manifest: Manifest
    crc: int = 0
    revision: int = 0
    time: int = 0
    began: int | None = None
    """The time of the checkpoint, or else of the first record of the log. None for a new store."""
    reserved: int = 0
    epoch: int = 0
    """The number of times that the store had been opened when the last log file was written."""
    records: int = 0
    warnings: list[str] = []
    leftovers: list[str] = []
    """Files that are no longer needed. Remove them only after MANIFEST, the list of files, was written without them."""
    scans: list[Scan] = []


class Scan(Struct, frozen=True):
    """The result of reading one log file.

    Its valid records end at offset ``end``. Later records prove that the file was on the disk up to the offset
    ``sure``. ``crc_before`` is the checksum of the last record before this file.
    """

    segment: Segment
    crc_before: int
    sure: int
    end: int
    commits: int
    size: int
    damaged: bool


def recover(files: Files, folder: str, store: Store) -> Recovered:
    """Read all files of a store into memory, and repair the end of the log if a crash damaged it.

    The files are synced when this returns, so that a power loss cannot take back data that was read. Raises
    :class:`base.EngineError` if the store cannot be opened.
    """
    state = load(files, folder, _read_manifest(files, folder, store), store)
    _cut_tails(files, folder, state)
    _sync_all(files, folder, state.scans)
    return state


def load(files: Reader, folder: str, found: Manifest, store: Store) -> Recovered:
    """Read all files of a store into memory without changing any of them. ``found`` is the content of MANIFEST."""
    state = Recovered(found)
    names = files.names(folder)
    read_all(files, folder, state, store)
    return finish(files, folder, names, state)


def read_all(files: Reader, folder: str, state: Recovered, store: Store) -> None:
    """Read the checkpoint and the log files that MANIFEST names into memory. Layers are read only as far as the store
    needs them."""
    try:
        _read_saved(files, folder, state, store)
        for segment in state.manifest.segments:
            state.scans.append(_replay(files, folder, segment, state, store))
    except FileNotFoundError as e:
        raise missing(e.filename) from None


def _read_saved(files: Reader, folder: str, state: Recovered, store: Store) -> None:
    found = state.manifest
    stack = Stack.open(files, folder, found)
    if found.layers or store.resident is not None:
        store.archive = Archive(files, folder)
        store.archive.follow(found, stack)
    if found.layers:
        resident = store.resident or Resident(store, 0)
        resident.attach(stack)
        if store.resident is None:
            resident.load_all()
        state.revision, state.time = stack.revision, stack.time
        state.began = stack.erased_at
    if found.checkpoint is not None:
        header = checkpoint_file.load(files, os.path.join(folder, found.checkpoint.file), store)
        if header.store.hex() != found.store or header.revision != found.checkpoint.revision:
            raise base.Corrupted(
                f"{found.checkpoint.file} in {folder} is not the checkpoint listed in MANIFEST; "
                f"put the correct file back, or {SEE}"
            )
        state.revision, state.time = header.revision, header.time
        state.began = header.time
    store.commit_time = state.time


def finish(files: Reader, folder: str, names: list[str], state: Recovered) -> Recovered:
    """Check the ends of the log files, and find out which files are no longer needed. ``names`` are the files that the
    folder had before they were read."""
    _judge_tails(folder, state.scans)
    state.manifest = _drop_empty(state.scans, state)
    state.leftovers = _leftovers(files, folder, names, state)
    # Do not use a reserved revision for a new commit. Clients may have seen a commit with this revision that a crash
    # has lost.
    state.revision = max(state.revision, state.reserved)
    return state


def has_store(names: list[str]) -> bool:
    """Return whether an opening finds a store among these files, whole or damaged. Otherwise it creates one."""
    return manifest.NAME in names or _orphan(names) is not None


def _orphan(names: list[str]) -> str | None:
    return next((name for name in names if OURS.fullmatch(name) and not name.endswith(".tmp")), None)


def _read_manifest(files: Files, folder: str, store: Store) -> Manifest:
    names = files.names(folder)
    path = os.path.join(folder, manifest.NAME)
    if manifest.NAME not in names:
        if (orphan := _orphan(names)) is not None:
            raise base.Corrupted(f"{path} is missing, although {orphan} exists; {REBUILD}")
        new = Manifest(
            store=os.urandom(8).hex(), history_us=base.HISTORY_US if store.resident is None else base.FOLDER_HISTORY_US
        )
        manifest.write(files, folder, new)
        return new
    return manifest.read(files, folder)


# ── replaying ─────────────────────────────────────────────────────────────────────────────────────────────────────


def _replay(files: Reader, folder: str, segment: Segment, state: Recovered, store: Store) -> Scan:
    path = os.path.join(folder, segment.file)
    with contextlib.closing(files.open(path)) as file:
        data = file.read_at(file.size(), 0)
    header = record.decode_segment_header(data, path)
    if (header.store.hex(), header.number, header.epoch) != (state.manifest.store, segment.number, segment.epoch):
        raise base.Corrupted(
            f"{path} is not the segment listed in MANIFEST: it is segment {header.number} of store "
            f"{header.store.hex()}; put the correct file back, or {SEE}"
        )
    if segment.epoch != state.epoch:
        # This log file was created after the store was opened again. Each opening skips the revisions that were
        # reserved before.
        state.epoch, state.revision = segment.epoch, max(state.revision, state.reserved)
    crc_before, commits, offset = state.crc, 0, record.SEGMENT_HEADER_BYTES
    first, synced = not state.records, _Synced(offset)
    while True:
        try:
            read = record.read_record(data, offset)
        except base.NewerFormat as e:
            raise base.NewerFormat(f"{path}: {e}") from None
        if read is None:
            break
        if read.epoch != segment.epoch or (read.previous != state.crc and not first):
            raise _out_of_order(folder, path, offset, state.scans if offset == record.SEGMENT_HEADER_BYTES else [])
        if first:
            # Each record contains the checksum of the record before it. The first record of the log has none before it,
            # so only a gap in the revisions can show that records are missing.
            expected = state.revision + (read.kind in record.COMMITS)
            if read.revision > expected:
                _judge_tails(folder, state.scans, segment.file)
                raise base.Corrupted(
                    f"{path} is damaged at offset {offset}: expected revision {expected}, found {read.revision}, "
                    f"so earlier records are missing; {SEE}"
                )
            crc_before, first = read.previous, False
            if state.began is None:
                state.began = read.time
        synced.take(read)
        commits += carry_out(read, state, store, path, offset)
        state.crc = read.crc
        state.records += 1
        offset = read.end
    if state.revision > record.REVISION_MAX:
        raise base.Corrupted(f"{path} is damaged: revision {state.revision} is out of range; {SEE}")
    damaged = bool(data[offset:].strip(b"\0"))
    if damaged:
        at = not_a_crash(data[offset:], offset, segment.epoch, state.revision)
        if at is not None:
            raise base.Corrupted(
                f"{path} is damaged at offset {offset}, but a later record at offset {offset + at} is valid, so a "
                f"crash was not the cause; restore a backup, or {SEE}"
            )
    return Scan(segment, crc_before, synced.sure, offset, commits, len(data), damaged)


class _Synced:
    """Finds out up to which offset (``sure``) a log file was certainly on the disk before a crash.

    Each record contains the revision that was durable when the record was written. The result may be too small, because
    only two earlier commits are remembered, not all.
    """

    __slots__ = ("_early", "_early_end", "_last", "_last_end", "sure")

    def __init__(self, start: int) -> None:
        # Remember where two earlier commits end in the file. A later record may show that one of them was on the disk.
        self._last = self._early = _NONE_YET
        self._last_end = self._early_end = self.sure = start

    def take(self, read: record.Record) -> None:
        """Process the next record of the log file. It shows which earlier commits were on the disk."""
        durable = read.durable
        if durable >= self._last:
            self.sure = self._last_end
        elif durable >= self._early:
            self.sure = self._early_end
        if read.kind in record.COMMITS:
            self._last, self._last_end = read.last, read.end
            if self.sure >= self._early_end:
                self._early, self._early_end = self._last, self._last_end


def _out_of_order(folder: str, path: str, offset: int, before: list[Scan]) -> base.Corrupted:
    """Return the error for a valid record of the log that does not follow the record before it.

    If it is the first record of its file, ``before`` has the earlier files, and one of them may be damaged.
    """
    _judge_tails(folder, before, os.path.basename(path))
    last = next((scan for scan in reversed(before) if scan.end > record.SEGMENT_HEADER_BYTES), None)
    if last is not None:
        return base.Corrupted(
            f"{path} does not follow {last.segment.file}, which ends at offset {last.end}: the records between them "
            f"are missing; {SEE}"
        )
    return base.Corrupted(f"{path} is damaged at offset {offset}: the record does not follow the one before it; {SEE}")


def carry_out(read: record.Record, state: Recovered, store: Store, path: str, offset: int) -> int:
    """Apply a log record to the store. Return 1 if its log file must be kept because of this record, otherwise 0."""
    state.time = max(state.time, read.time)
    try:
        if read.kind == record.RESERVE:
            state.reserved = record.decode_reserve(read.payload)
            return 1
        if read.kind == record.CLOSED:
            # This record was written when the store was closed. It contains the last revision that was used. Do not use
            # this revision again, even if its commit is lost.
            state.revision = max(state.revision, read.revision)
            state.reserved = 0
            return 0
        if read.kind not in record.KINDS:
            raise ValueError(f"unknown kind of record: {read.kind}")
        if read.revision <= state.revision:
            return 1  # skip this commit, because the checkpoint already contains its changes
        if read.kind == record.GROUP:
            for member in record.members(read):
                carry_out(member, state, store, path, offset)
            return 1
        if read.kind == record.PUTS:
            return _carry_out_run(read, state, store)
        payload = record.decode_payload(read.payload)
    except ValueError as e:
        raise base.Corrupted(f"{path} is damaged at offset {offset}: {e}; {SEE}") from None
    statements = record.shared(payload.statements)
    meta = Meta(read.time, payload.user, payload.comment, statements, record.shared(payload.origin))
    store.apply(payload.writes, meta, read.revision, expired=read.kind == record.EXPIRY)
    state.revision = read.revision
    return 1


def _carry_out_run(read: record.Record, state: Recovered, store: Store) -> int:
    run = record.decode_puts(read)
    meta = Meta(read.time, run.user, run.comment, run.statements, run.origin)
    if not store.keeps_removed(run):
        if not store.apply_puts(run, meta, read.revision):
            raise ValueError("a batch of inserts contains a duplicate or existing key")
    else:  # apply the puts one by one: ``apply_puts`` would take the marks of removed keys for existing pairs
        record.check_distinct(run)
        for revision, (key, value) in enumerate(zip(run.keys, run.values, strict=True), read.revision):
            store.apply((base.Put(run.namespace, key, value),), meta, revision)
    state.revision = read.last
    return 1


# ── the end of the log ────────────────────────────────────────────────────────────────────────────────────────────


def not_a_crash(data: bytes, offset: int, epoch: int, revision: int) -> int | None:
    """Return None if a crash can have caused the damage at the end of a log file.

    Otherwise return the index in ``data`` of a valid record that proves another cause. ``data`` is the file from its
    first damaged byte on, which is at ``offset``. ``revision`` is that of the last commit before the damage.
    """
    lost = None
    for at, read in islands(data, epoch):
        lost = _is_lost(data[:at], offset) if lost is None else lost
        if read.durable > revision or not lost:
            return at
    return None


def islands(rest: bytes, epoch: int) -> Iterator[tuple[int, record.Record]]:
    """Yield the valid records in the damaged end of a log file, each with its offset in ``rest``, the bytes of this
    end.

    ``epoch`` is the number that all records of this log file contain. Records with another number are old data, and are
    left out.
    """
    at = rest.find(record.RECORD_MAGIC, 1)
    while at >= 0:
        read = record.read_record(rest, at)
        if read is not None and read.epoch == epoch:
            yield at, read
            at = rest.find(record.RECORD_MAGIC, read.end)
        else:
            at = rest.find(record.RECORD_MAGIC, at + 1)


def _is_lost(gap: bytes, offset: int) -> bool:
    """Return whether a crash can have destroyed these bytes between two valid records: whole disk sectors are zeros."""
    # The damage may begin in the middle of a disk sector. In this sector, only the bytes after that point can be lost.
    begun = _SECTOR_BYTES - offset % _SECTOR_BYTES
    return (begun <= len(gap) and not any(gap[:begun])) or any(
        gap.startswith(_LOST, at) for at in range(begun, len(gap), _SECTOR_BYTES)
    )


def _judge_tails(folder: str, scans: list[Scan], whole: str | None = None) -> None:
    """Raise :class:`base.Corrupted` if a log file is damaged at its end, but a later file has valid records.

    A crash damages only the last file. ``whole`` is the name of a valid file after all of ``scans``, if there is one.
    """
    for scan in reversed(scans):
        if scan.damaged and whole is not None:
            path = os.path.join(folder, scan.segment.file)
            raise base.Corrupted(
                f"{path} is damaged at offset {scan.end}, but {whole} after it is valid, so a crash was not "
                f"the cause; restore a backup, or {SEE}"
            )
        if scan.end > record.SEGMENT_HEADER_BYTES:
            whole = scan.segment.file


def _cut_tails(files: Files, folder: str, state: Recovered) -> None:
    """Remove the damaged ends of log files, after a copy of each of these files was made."""
    for scan in state.scans:
        if not scan.damaged:
            continue
        path = os.path.join(folder, scan.segment.file)
        with contextlib.closing(files.open(path)) as file:
            manifest.write_whole(files, path + ".broken", file.read_at(scan.size, 0))
            files.sync_folder(folder)
            file.truncate(scan.end)
            file.sync()
        warning = (
            f"a crash damaged the end of {path}: truncated it at offset {scan.end} "
            f"({scan.size - scan.end} bytes removed); a copy is in {path}.broken"
        )
        logger(__name__).warning("%s", warning)
        state.warnings.append(warning)


def _sync_all(files: Files, folder: str, scans: list[Scan]) -> None:
    """Sync all log files: if the last process died, some of its data may be only in the memory of the operating system.

    If an earlier sync has failed, the operating system may never write this data to the disk. So write the end of the
    log again, unless later records show that it was on the disk. Earlier log files were synced before the last one was
    begun.
    """
    last = next((scan for scan in reversed(scans) if scan.end > record.SEGMENT_HEADER_BYTES), None)
    for scan in scans:
        with contextlib.closing(files.open(os.path.join(folder, scan.segment.file))) as file:
            if not scan.damaged and scan.size > scan.end:
                file.truncate(scan.end)
            if scan is last:
                _write_again(file, scan)
            file.sync()
    files.sync_folder(folder)


def _write_again(file: File, scan: Scan) -> None:
    for at in range(scan.sure, scan.end, _AGAIN_BYTES):
        write_all(file, file.read_at(min(_AGAIN_BYTES, scan.end - at), at), at)


def _drop_empty(scans: list[Scan], state: Recovered) -> Manifest:
    """Return the MANIFEST without the last log files, if these have neither commits nor reserved revisions.

    The next record of the log then follows the last record before these files.
    """
    kept = list(scans)
    while kept and not kept[-1].commits:
        state.crc = kept.pop().crc_before
    return msgspec.structs.replace(state.manifest, segments=tuple(scan.segment for scan in kept))


def _leftovers(files: Reader, folder: str, names: list[str], state: Recovered) -> list[str]:
    """Return the files that a checkpoint or an opening of the store left behind, because the process died.

    Files that do not belong to the store are ignored.
    """
    found = state.manifest
    known = found.files
    out: list[str] = []
    for name in names:
        if OURS.fullmatch(name) is None or name in known:
            continue
        path = os.path.join(folder, name)
        why = why_unknown(files, path, found, state.revision)
        if why is not None:
            raise base.Corrupted(f"{path} is not listed in MANIFEST: {why}; {REBUILD}")
        out.append(path)
    return out


def why_unknown(files: Reader, path: str, found: Manifest, revision: int) -> str | None:
    """Return None if a crash can explain why MANIFEST does not list the file ``path``, otherwise why it cannot.

    ``revision`` is the newest one in the listed files. A log file is listed before it gets commits, and a checkpoint is
    written after the log was synced. So an unlisted file cannot have newer commits, unless MANIFEST is an old copy.
    """
    match = OURS.fullmatch(os.path.basename(path))
    number, reached = (None, None) if match is None else match.groups()
    if number is not None and int(number) >= found.next_number and _has_records(files, path):
        return "it contains newer commits, so MANIFEST may be out of date"
    is_bulk = path.endswith(".kvt") and revision == found.revision  # it gets its name before MANIFEST has it
    if reached is not None and int(reached) > revision + is_bulk:
        return (
            f"it is newer than the rest of the store, which ends at revision {revision}, so MANIFEST may be out of date"
        )
    return None


def unlisted(files: Reader, folder: str, found: Manifest) -> list[str]:
    """Return the names of the store's files that MANIFEST does not have."""
    listed = found.files
    return [name for name in files.names(folder) if name not in listed and OURS.fullmatch(name)]


def remove_leftovers(files: Files, paths: list[str]) -> None:
    for path in paths:
        if "logging" in sys.modules:  # otherwise no handler shows it; most programs remove an empty log
            logger(__name__).debug("removing %s, which is no longer needed", path)
        with contextlib.suppress(FileNotFoundError):
            files.remove(path)


def _has_records(files: Reader, path: str) -> bool:
    with contextlib.closing(files.open(path)) as file:
        return next(record.read_records(file, record.SEGMENT_HEADER_BYTES), None) is not None
