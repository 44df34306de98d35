"""Keep a copy of a store in memory while another process writes it, and take it over when that process has ended.

The copy is made from the files alone: first the checkpoint and the log, as when a store is opened, then each new record
of the log. If the files do not continue where the copy ends, everything is read again.

The files may go back to an older state, and grow again under the same names: etcd can be restored from a snapshot. So
names, sizes and revisions prove nothing. The checksum of a record does, because it covers that of the record before.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import closing
from typing import Final

from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.files import File, Files
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.recovery import Recovered, Scan
from kvql_server.engines.hashtable.store import Store
from kvql_server.system.logs import logger


class Gap(base.EngineError):
    """Raised if the files do not continue where the copy ends, so that everything must be read again."""


_GONE: Final = (base.EngineError, FileNotFoundError)
"""The errors that occur if the other process replaces files while they are read."""


def _idle(scans: list[Scan]) -> list[Scan]:
    """Return the log files without commits at the end of the log. An opening leaves them out."""
    count = len(scans)
    while count and not scans[count - 1].commits:
        count -= 1
    return scans[count:]


class Follower:
    """Follows the store in ``folder``, which another process has opened."""

    def __init__(self, files: Files, folder: str, new_store: Callable[[], Store] = Store) -> None:
        self.files = files
        self.folder = folder
        self._new_store = new_store
        self.store = new_store()
        self._state: Recovered | None = None
        self._file: File | None = None

    @property
    def revision(self) -> int:
        """The revision up to which the copy is complete."""
        state = self._state  # another thread may ask while everything is read again
        return 0 if state is None else state.revision

    def follow(self) -> bool:
        """Read all commits that are in the files now. Return False if there is no complete store yet. Raises
        :class:`base.NewerFormat` if the other process belongs to a newer release."""
        if self._state is None and not self._load():
            return False
        try:
            has_grown = False
            while self._read_records() or self._begin_next():
                has_grown = True
            if not has_grown:
                self._check_last_commit()
        except _GONE:
            logger(__name__).info("the log has a gap at revision %d; reloading the store", self.revision)
            return self._load()
        return True

    def recover(self) -> Recovered:
        """Return the state of the store, which is then in ``store``. Call this when no other process can write to it.
        If the copy is complete, nothing is read again. Raises :class:`base.EngineError` if the store is damaged."""
        state = None if self._state is None else self._complete()
        self._close()
        if state is None:
            self.store = self._new_store()
            state = recovery.recover(self.files, self.folder, self.store)
        return state

    def _complete(self) -> Recovered | None:
        """Read the last records. Return None unless the log provably ends where the copy does. The store must then be
        opened as after a crash: for example, because its last record is incomplete."""
        if not self.follow() or self._state is None:
            return None
        state = self._state
        try:
            state.manifest = manifest.read(self.files, self.folder)
            if not self._has_read_all(state):
                return None
            # keep the idle files even if they are gone: ``finish`` goes back to the checksum before them
            idle = _idle(state.scans)
            state.scans = [scan for scan in state.scans if scan.segment in state.manifest.segments or scan in idle]
            return recovery.finish(self.files, self.folder, self.files.names(self.folder), state)
        except _GONE:
            return None

    def _check_last_commit(self) -> None:
        """Raise one of ``_GONE`` if the log no longer has the last commit of the copy."""
        assert self._state is not None
        scans = self._state.scans
        idle = _idle(scans)
        if len(idle) == len(scans):
            return
        last = scans[-len(idle) - 1]
        expected = record.pack_crc(idle[0].crc_before if idle else self._state.crc)
        if self._read(last.segment, len(expected), last.end - len(expected)) != expected:
            raise Gap

    def _has_read_all(self, state: Recovered) -> bool:
        """Return whether the log has nothing that the copy lacks."""
        with_commits = [scan.segment for scan in state.scans if scan.commits]
        if not with_commits or with_commits[-1] not in state.manifest.segments:
            return False  # no record shows that the checkpoint is still the one that was read
        ends = {scan.segment: scan.end for scan in state.scans}
        for segment in state.manifest.segments:
            if segment in with_commits[:-1]:
                continue  # a later record continues it
            end = ends.get(segment, record.SEGMENT_HEADER_BYTES)
            if self._read(segment, record.WINDOW_BYTES, end).strip(b"\0"):
                return False
        return True

    def _read(self, segment: manifest.Segment, length: int, offset: int) -> bytes:
        """Read from the file that has this name now. The open one may be gone, and keeps what it has read."""
        with closing(self.files.open(os.path.join(self.folder, segment.file))) as file:
            return file.read_at(length, offset)

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    def _load(self) -> bool:
        """Read the whole store. Return False if it does not exist yet, or if its files were replaced meanwhile."""
        self._close()
        self._state, self.store = None, self._new_store()
        try:
            found = manifest.read(self.files, self.folder)
            state = Recovered(found)
            recovery.read_all(self.files, self.folder, state, self.store)
            if state.scans:
                self._file = self.files.open(os.path.join(self.folder, state.scans[-1].segment.file))
                self._state = state
        except base.NewerFormat:
            raise
        except _GONE:
            pass
        return self._state is not None

    def _read_records(self) -> bool:
        """Apply the new records of the present log file. Return whether there were any."""
        assert self._state is not None and self._file is not None
        state, scan = self._state, self._state.scans[-1]
        end, commits = scan.end, scan.commits
        try:
            for at, read in record.read_records(self._file, scan.end):
                if read.epoch != scan.segment.epoch or read.previous != state.crc:
                    raise Gap
                commits += recovery.carry_out(read, state, self.store, scan.segment.file, at)
                state.crc = read.crc
                state.records += 1
                end = at
        finally:  # also if the files cannot be read for some time
            if end != scan.end:
                # half a commit at the end, if there was one, is complete now
                state.scans[-1] = replace(scan, end=end, commits=commits, damaged=False)
        return end != scan.end

    def _begin_next(self) -> bool:
        """Go on with the next log file, if it has records already. Return whether it has."""
        assert self._state is not None and self._file is not None
        state = self._state
        last, found = state.scans[-1], manifest.read(self.files, self.folder)
        if found.revision > state.revision:
            if self._read_records():
                return True
            raise Gap  # it has replaced log files before they were read
        later = [segment for segment in found.segments if segment.number > last.segment.number]
        for segment in later:  # the first ones may be empty, if a checkpoint has not begun
            file = self.files.open(os.path.join(self.folder, segment.file))
            first = next(record.read_records(file, record.SEGMENT_HEADER_BYTES), None)
            if first is not None:
                break
            file.close()
        else:
            return False
        if self._read_records():  # these records were written after the previous look at the present file
            file.close()
            return True
        before = {state.crc, *(scan.crc_before for scan in _idle(state.scans))}
        before.discard(0)  # a record that follows no other one could belong to any checkpoint
        if first[1].previous not in before:
            file.close()
            raise Gap
        self._close()
        state.crc = first[1].previous
        if segment.epoch != state.epoch:
            state.epoch, state.revision = segment.epoch, max(state.revision, state.reserved)
        start = record.SEGMENT_HEADER_BYTES
        state.scans.append(Scan(segment, state.crc, start, start, 0, start, False))
        self._file = file
        return True

    def _close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None
