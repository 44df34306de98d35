"""Record what an undo has reverted, so that a later undo leaves it out and retries only the rest.

The phases of an undo note what they leave in place (``Unreverted``). At the end, the commit gets a record of the
revisions (``sql.history.undo_records``), and each row that was only partly reverted gets facts that name the rest.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvql_server.engines.base import Put
from kvql_server.model import facts
from kvql_server.model.facts import ALL_FIELDS, Remainders
from kvql_server.request.work import Work
from kvql_server.sql.history.undo_records import UndoRecord
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.values.trails import Episode, Trails

_SPAN_BYTES: Final = 200


class _Span(NamedTuple):
    since: int
    until: int
    fields: frozenset[str]


class Unreverted:
    """The selected changes that an undo leaves in place."""

    def __init__(self, work: Work, *, is_needed: bool) -> None:
        """Rows are only collected if the record ``is_needed``, which it isn't for a dry run."""
        self._work = work
        self._is_needed = is_needed
        self._rows: dict[str, dict[str, list[_Span]]] = {}
        self._commits: dict[str, set[int]] = {}
        self.dropped: dict[str, set[int]] = {}
        """As in ``UndoRecord``."""

    def add_row(self, storage: str, key: str, episodes: Iterable[Episode], fields: frozenset[str] = ALL_FIELDS) -> None:
        for episode in episodes if self._is_needed else ():
            self._work.take(_SPAN_BYTES + len(key))
            self._rows.setdefault(storage, {}).setdefault(key, []).append(_Span(episode.since, episode.until, fields))

    def add_commits(self, storage: str, revisions: Iterable[int]) -> None:
        """Note that these commits stay in effect wherever the undo hasn't written the storage."""
        self._commits.setdefault(storage, set()).update(revisions)

    def absorb(self, older: Unreverted) -> None:
        for storage, rows in older._rows.items():
            for key, spans in rows.items():
                self._rows.setdefault(storage, {}).setdefault(key, []).extend(spans)
        for storage, revisions in older._commits.items():
            self.add_commits(storage, revisions)
        self.dropped |= older.dropped

    async def record(self, commits: Commits) -> UndoRecord:
        """Add the record to the transaction, after the undo's last write. ``commits`` are those of any part."""
        writes = commits.transaction.writes
        chosen = set(commits.chosen or commits.revisions)
        for storage, rows in self._rows.items():
            trails = Trails(commits, storage, min(chosen) - 1)
            for key in sorted(rows):
                await self._work.turn()
                changes: Collection[int] = chosen
                if len(chosen) > 1:
                    changes = [one.revision for one in await trails.of(key) if trails.reverts(key, one.revision)]
                write = writes.write(storage, key)
                if write is None:
                    self.add_commits(storage, changes)
                elif isinstance(write, Put):
                    remainders = _remainders(changes, rows[key])
                    self.add_commits(storage, remainders)
                    text = facts.with_remainders(write.facts, remainders)
                    writes.add(replace(write, facts=text), len(text))
        record = UndoRecord(chosen, self._commits, self.dropped)
        writes.record(record.line)
        return record


def _remainders(changes: Collection[int], spans: list[_Span]) -> Remainders:
    """Return those of a row's changes that lie in one of the spans. ``changes`` must be in ascending order."""
    waiting = sorted(spans, reverse=True)
    found = {}
    for revision in changes:
        while waiting and waiting[-1].until < revision:
            waiting.pop()
        if waiting and waiting[-1].since < revision:
            found[revision] = waiting[-1].fields
    return found
