"""Check the whole log of a store: its checksums, the order of its records, and the revisions and times in them.

A server that starts stops reading the log at the first damage. This check continues with the next valid record. So it
finds all damaged places, and the module ``store_repair.repair_plan`` can tell the user which commits would be lost.
"""

from __future__ import annotations

import os
from contextlib import closing
from dataclasses import dataclass, field, replace

from kvql.language.names import counted
from kvql_server.engines import base
from kvql_server.engines.disk import record
from kvql_server.engines.disk.files import File, Reader
from kvql_server.engines.disk.manifest import Manifest, Segment
from kvql_server.engines.disk.record import SEGMENT_HEADER_BYTES, Record
from kvql_server.engines.hashtable.recovery import islands, not_a_crash
from kvql_server.tools.verify.findings import Effect, FileLine, Finding, refusal, revisions
from kvql_server.tools.verify.log_continuity import Sequence


@dataclass(slots=True)
class Tally:
    """Counts records of the log. ``first`` and ``last`` are the lowest and the highest revision of the commits in
    them."""

    records: int = 0
    first: int | None = None
    last: int | None = None

    def add(self, read: Record) -> None:
        self.records += 1
        if read.kind in record.COMMITS:
            self.first = read.revision if self.first is None else min(self.first, read.revision)
            self.last = read.last if self.last is None else max(self.last, read.last)


@dataclass(slots=True)
class SegmentCheck:
    """The result of checking one log file, which is also called a segment of the log.

    ``size`` is the length of the file in bytes. All records up to the offset ``end`` are valid and in order.
    """

    listed: Segment
    size: int = 0
    end: int = SEGMENT_HEADER_BYTES
    used: int = 0
    """The offset after which the log file contains only zeros."""
    readable: bool = False
    """Whether the log file exists, can be read, and is the one that MANIFEST (the list of the store's files) names."""
    header_damaged: bool = False
    damaged: bool = False
    """Whether the log file contains anything but zeros after its last valid record."""
    valid: Tally = field(default_factory=Tally)
    changes: int = 0
    first_previous: int | None = None

    def line(self) -> FileLine:
        found = f"{counted(self.valid.records, 'record')}, {counted(self.changes, 'change')}"
        return FileLine(self.listed.file, self.size, f"{found}, {revisions(self.valid.first, self.valid.last)}")


class LogCheck:
    """The result of checking all log files of a store.

    ``found`` is the content of MANIFEST, which lists the files.
    """

    def __init__(self, files: Reader, folder: str, found: Manifest) -> None:
        self.segments: list[SegmentCheck] = []
        self.findings: list[Finding] = []
        self.kept = -1
        """The index of the log file that has the last record before the first damage, or -1 if there is no such
        record."""
        self.crc = 0
        """The checksum of the last record before the first damage in the log."""
        self.good = Tally()
        self.lost: Tally | None = None
        """Counts the valid records after the first damage in the log. It is None if there is no damage."""
        self.sequence = Sequence(found.revision)
        """Checks the revisions and times of the records before the first damage in the log."""
        self.closed = False
        self.unreadable: str | None = None
        """The name of a log file that exists but cannot be read. It is None if all can be read."""
        self.behind = Sequence(found.revision)
        """Checks the revisions and times of the records after the first damage in the log."""
        self._store = found.store
        self._checkpointed = bool(found.saved)
        # the damaged places after the last valid record, each with the index of its log file
        self._pending: list[tuple[int, Finding]] = []
        for listed in found.segments:
            self.segments.append(SegmentCheck(listed))
            self._segment(files, os.path.join(folder, listed.file))
        self.findings += [finding for _, finding in self._pending]

    def _damage(self, offset: int | None, reason: str, effect: Effect = Effect.REFUSED) -> None:
        number = len(self.segments) - 1
        self._pending.append((number, Finding(self.segments[number].listed.file, offset, reason, effect)))

    # ── a segment ─────────────────────────────────────────────────────────────────────────────────────────────

    def _segment(self, files: Reader, path: str) -> None:
        check = self.segments[-1]
        try:
            with closing(files.open(path)) as file:
                check.size = file.size()
                check.readable = self._header(file, path, check)
                if check.readable:
                    self._records(file, check)
        except (base.NewerFormat, OSError) as e:
            check.readable = False
            self._pending.append((len(self.segments) - 1, refusal(path, e)))
            if not isinstance(e, base.NewerFormat | FileNotFoundError):
                self.unreadable = check.listed.file

    def _header(self, file: File, path: str, check: SegmentCheck) -> bool:
        """Return whether this file is the log file that MANIFEST names. If the beginning of the file is damaged, assume
        that it is."""
        listed = check.listed
        try:
            header = record.decode_segment_header(file.read_at(SEGMENT_HEADER_BYTES, 0), path)
        except base.NewerFormat:
            raise
        except base.Corrupted as e:
            check.header_damaged = True
            self._damage(0, refusal(path, e).reason)
            return True
        if (header.store.hex(), header.number, header.epoch) == (self._store, listed.number, listed.epoch):
            return True
        where = f"segment {header.number} of store {header.store.hex()}, epoch {header.epoch}"
        self._damage(0, f"the segment does not match its entry in MANIFEST: found {where}")
        return False

    def _records(self, file: File, check: SegmentCheck) -> None:
        offset = SEGMENT_HEADER_BYTES
        for end, read in record.read_records(file, offset):
            self._take(check, read, offset, end)
            offset = end
        rest = file.read_at(max(check.size - offset, 0), offset)
        if not rest.strip(b"\0"):
            return
        check.damaged = True
        check.used = offset + len(rest.rstrip(b"\0"))
        proof = not_a_crash(rest, offset, check.listed.epoch, self.sequence.known(check.listed.epoch))
        reason = record.why_not(rest, 0)
        if proof is not None:
            reason += f", although a later record at offset {offset + proof} is valid"
        effect = Effect.CUT if proof is None else Effect.REFUSED
        self._damage(offset, reason, effect)
        good = 0
        for start, read in islands(rest, check.listed.epoch):
            if good and rest[good:start].strip(b"\0"):
                self._damage(offset + good, record.why_not(rest, good), effect)
            self._take(check, read, offset + start, offset + read.end)
            good = read.end
        if good and rest[good:].strip(b"\0"):
            self._damage(offset + good, record.why_not(rest, good), effect)

    # ── a whole record ────────────────────────────────────────────────────────────────────────────────────────

    def _take(self, check: SegmentCheck, read: Record, offset: int, end: int) -> None:
        if check.first_previous is None:
            check.first_previous = read.previous
        check.valid.add(read)
        check.used = max(check.used, end)
        if self.lost is None and not self._follows(check, read, offset):
            self.lost = Tally()
            self.behind.lost()
        if self._pending:
            self.behind.lost()
            self._settle(offset)
        self._check(check, read, offset)
        if self.lost is not None:
            check.damaged = True
            self.lost.add(read)
            return
        self.kept, self.crc, check.end = len(self.segments) - 1, read.crc, end
        self.good.add(read)
        self.closed = read.kind == record.CLOSED

    def _check(self, check: SegmentCheck, read: Record, offset: int) -> None:
        sequence = self.sequence if self.lost is None else self.behind
        wrong = sequence.take(read)
        if read.kind in record.COMMITS:
            check.changes += sequence.changes
        if wrong is None:
            return
        effect = Effect.REFUSED if wrong.refused else Effect.UNSEEN
        self.findings.append(Finding(check.listed.file, offset, wrong.reason, effect))
        if wrong.refused and self.lost is None:
            self.lost = Tally()
            self.behind.lost()

    def _follows(self, check: SegmentCheck, read: Record, offset: int) -> bool:
        """Return whether a record directly follows the last valid record, so that nothing between them is damaged or
        missing."""
        if read.epoch != check.listed.epoch:
            self._damage(offset, "the record belongs to a different segment (its epoch does not match)")
            return False
        if self._pending and offset != SEGMENT_HEADER_BYTES:
            return False
        if self.good.records:
            if read.previous != self.crc and not self._pending:
                self._damage(offset, "the record does not follow the one before it")
            return read.previous == self.crc
        first = self._checkpointed or read.previous == 0
        if not first:
            reason = "earlier records are missing, and no checkpoint contains them"
            self.findings.append(Finding(check.listed.file, offset, reason, Effect.UNSEEN))
        # the record is the first of the log, so only its revision can show whether earlier records are missing
        return not self._pending or (first and read.revision <= self.sequence.revision + 1)

    def _settle(self, offset: int) -> None:
        """Report the damaged places that were found before the valid record at ``offset``.

        A crash of the server damages only the end of the last log file. So if valid records follow in a later file, the
        damage has another cause, and the server will refuse to start.
        """
        here = len(self.segments) - 1
        for number, finding in self._pending:
            torn = finding.effect is Effect.CUT
            if torn and number < here and offset == SEGMENT_HEADER_BYTES:
                file = self.segments[here].listed.file
                reason = f"{finding.reason}, although the later segment {file} is valid"
                finding = replace(finding, reason=reason, effect=Effect.REFUSED)
            self.findings.append(finding)
        self._pending.clear()
