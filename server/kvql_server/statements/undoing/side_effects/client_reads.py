"""Judge what the client of a transaction has read in one table, by the records of
``sql.history.read_digest_recording``."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from kvql_server.engines.base import Compacted, Summary, reads_storage
from kvql_server.model import read_digests
from kvql_server.model.write_metadata import Path
from kvql_server.sql.history import recorded_reads, retention
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.side_effects.taint_tracking import WHOLE, Reading, WrongValues

_DIGEST_BYTES: Final = 100


class ClientReads:
    """The recorded reads of one table after the revision ``before``. Ask for ascending revisions."""

    def __init__(self, commits: Commits, table: WrongValues, before: int) -> None:
        self._commits = commits
        self._table = table
        self._before = before
        keep_us, bytes_max = retention.of(table.relation.record, commits.call.engine.history_defaults)
        self._kept_after = commits.transaction.store_time - (keep_us if bytes_max else 0)
        self._oldest: int | None = None
        self._digests: dict[int, str] | None = None

    async def judge(self, read: recorded_reads.ClientRead, commit: Summary, own: Summary | None) -> Reading:
        """Judge one commit. ``own`` is its part in this table, if it has written any."""
        revision = commit.revision
        table = self._table
        if not await table.may_be_wrong(revision) or await self.has_expired(commit):
            return Reading.NO
        try:
            found = await self._judge_digest(revision) if read.has_digest else Reading.NO
            if read.written:
                found = max(found, await self._judge_written(read.written, revision, own))
        except Compacted:  # the history has ended just now
            return Reading.POSSIBLE
        return found

    async def has_expired(self, commit: Summary) -> bool:
        """Return whether a commit is older than the history of the table. Its reads of the table have then ended."""
        if self._oldest is None:
            self._oldest, _ = await self._commits.call.engine.find_oldest(self._table.storage)
        return commit.revision <= self._oldest or commit.meta.time <= self._kept_after

    async def _judge_written(self, paths: Collection[Path], revision: int, own: Summary | None) -> Reading:
        found = await self._table.judge_written(paths, revision)
        if not found and own is not None and own.erased:  # PURGE has erased a pair that it read
            return await self._table.judge_tokens(paths, [read_digests.WHOLE_TABLE], revision)
        return found

    async def _judge_digest(self, revision: int) -> Reading:
        digest = (await self._all_digests()).get(revision)
        if digest is None:  # it wasn't stored, as for a bulk commit, or has given way to newer ones
            return await self._table.judge_tokens(WHOLE, [read_digests.WHOLE_TABLE], revision)
        found = Reading.NO
        for part in read_digests.parts_of(digest):
            paths = recorded_reads.paths_in(part, read_digests.FIELD)
            found = max(found, await self._table.judge_tokens(paths, read_digests.tokens_in(part), revision))
        return found

    async def _all_digests(self) -> dict[int, str]:
        if self._digests is None:
            snapshot = self._commits.transaction.snapshot
            self._digests = {}
            facts = snapshot.facts(reads_storage(self._table.storage), self._before, snapshot.revision)
            async for one in self._commits.work.each(facts):
                self._commits.work.take(_DIGEST_BYTES + len(one.text))
                self._digests[one.revision] = one.text
        return self._digests
