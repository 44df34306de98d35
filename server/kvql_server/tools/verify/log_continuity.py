"""Check that no record of a log is missing, that times do not decrease, and that all commits can be decoded."""

from __future__ import annotations

from typing import Any, NamedTuple

from kvql_server.engines.base import Put
from kvql_server.engines.disk import record
from kvql_server.engines.disk.record import Record
from kvql_server.tools.verify.check_values import why_no_values


class Wrong(NamedTuple):
    """Describes why a record of the log is invalid although its checksums are right."""

    reason: str
    refused: bool
    """Whether the server also notices the invalid record, and therefore does not start."""


class Sequence:
    """Checks the order of revisions and times in a log. Pass each record to :meth:`take`.

    ``start`` is the revision of the checkpoint before the log, or 0 if there is no checkpoint.
    """

    def __init__(self, start: int) -> None:
        self.revision = start
        """The newest revision in the records that were checked so far."""
        self.reserved = 0
        self.time = 0
        self.changes = 0
        """The number of pairs that the last commit has written or deleted."""
        self._start = start
        self._opened_at = 0  # the newest revision when the store was last opened
        self._last: int | None = None  # the revision of the last commit that was checked
        self._time: int | None = None
        self._epoch: int | None = None
        self._first = True

    @property
    def next_revision(self) -> int:
        """Return the revision that the next commit would get if a server opened the store now."""
        return max(self.revision, self.reserved) + 1

    def known(self, epoch: int) -> int:
        """Return the newest revision that can have been on the disk when the next record was written. If the record
        itself names a newer one, records before it are missing.

        ``epoch`` is a number in the next record, which increases each time the store is opened.
        """
        return max(self.revision, self._opened_at if epoch == self._epoch else self.reserved)

    def lost(self) -> None:
        """Record that the records before the next one are missing, so that it may have any revision."""
        self._last = self._time = self._epoch = None
        self._start = 2**63
        self._first = False

    def take(self, read: Record) -> Wrong | None:
        """Check the next record of the log. Return the reason why it is invalid, or None if it is valid."""
        if read.kind == record.GROUP:
            return self._take_group(read)
        if read.epoch != self._epoch:
            self._opened_at = self.known(read.epoch)
            if self.reserved and self._epoch is not None:
                # A server reserves revisions in advance. At this record, the store was opened again, and skipped the
                # reserved ones.
                self._last = max(self._last or self._start, self.reserved)
            self._epoch = read.epoch
        wrong = self._why(read)
        self._first = False
        if wrong is not None and wrong.refused:
            return wrong
        self.time = max(self.time, read.time)
        if read.kind in record.COMMITS:
            self._last = read.last
            self._time = read.time
            self.revision = max(self.revision, read.last)
        elif read.kind == record.CLOSED:
            self._last = max(self._last or 0, read.revision)
            self.revision = max(self.revision, read.revision)
            self.reserved = 0
        return wrong

    def _take_group(self, read: Record) -> Wrong | None:
        changes = 0
        is_new = read.revision > self.revision  # each member raises the revision
        try:
            for member in record.members(read):
                wrong = self.take(member)
                if wrong is not None:
                    return wrong
                changes += self.changes
        except ValueError as e:
            return Wrong(str(e), is_new)
        self.changes = changes
        return None

    def _why(self, read: Record) -> Wrong | None:
        if self._first and read.kind not in record.COMMITS and read.revision > self._start:
            return Wrong(f"expected revision {self._start}, found {read.revision}", True)
        if read.kind != record.RESERVE and read.last > record.REVISION_MAX:
            return Wrong(f"revision {read.last} is out of range", True)
        match read.kind:
            case record.COMMIT | record.EXPIRY | record.PUTS:
                return self._commit(read)
            case record.RESERVE:
                try:
                    self.reserved = record.decode_reserve(read.payload)
                except ValueError as e:
                    return Wrong(f"the revision reservation record cannot be read: {e}", True)
                return None
            case record.CLOSED:
                if read.payload:
                    return Wrong("the log's closing record contains unexpected data", False)
                return None
            case kind:
                return Wrong(f"unknown record type: {kind}", True)

    def _commit(self, read: Record) -> Wrong | None:
        try:
            user, comment, values, ends = _contents(read)
        except ValueError as e:
            return Wrong(str(e), read.revision > self.revision)
        self.changes = len(values)
        why = why_no_values(values) or why_no_values(ends)
        if why is not None or type(user) is not str or type(comment) is not str:
            return Wrong(why or "the commit's user or comment is not a string", False)
        if self._last is None:
            if read.revision > self._start + 1:
                # the server compares only the first record of the log with the checkpoint, so it does not notice later
                # gaps
                refused = self._first
                return Wrong(f"expected revision {self._start + 1}, found {read.revision}", refused)
        elif read.revision != self._last + 1:
            return Wrong(f"expected revision {self._last + 1}, found {read.revision}", False)
        if self._time is not None and read.time < self._time:
            return Wrong("the commit's timestamp is earlier than that of the previous commit", False)
        if read.durable >= read.revision:
            return Wrong("the commit was marked as durable before it was written", False)
        return None


def _contents(read: Record) -> tuple[str, str, list[Any], list[int | None]]:
    """Return the user, the comment, the values and the times of expiry of a commit in the log. The values have None for
    each removal. Raise ``ValueError`` if they cannot be read."""
    if read.kind != record.PUTS:
        commit = record.decode_payload(read.payload)
        values = [write.value if type(write) is Put else None for write in commit.writes]
        ends = [write.expires_at for write in commit.writes if type(write) is Put]
        return commit.user, commit.comment, values, ends
    run = record.decode_puts(read)
    record.check_distinct(run)
    return run.user, run.comment, list(run.values), []
