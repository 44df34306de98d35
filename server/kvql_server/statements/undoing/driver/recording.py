"""Record the request of an undo, and the commits of which it has left changes in effect.

The record has no details about single rows. A later undo finds out what is left of a row by merging it again.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import Final

from kvql_server.engines.base import MEMBERS, SYSTEM_NAMESPACE
from kvql_server.request.running_request import Work
from kvql_server.sql.history.undo_records import UndoRecord
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.values.trails import Episode, Trails

_SPAN_BYTES: Final = 200


class Unreverted:
    """The requested changes that an undo leaves in place."""

    def __init__(self, work: Work, *, is_needed: bool) -> None:
        """Rows are only collected if the record ``is_needed``, which it isn't for a dry run."""
        self._work = work
        self._is_needed = is_needed
        self._rows: list[tuple[str, str, int, int, bool]] = []
        """The storage and key, the revisions before and after the change, and whether all of it stays."""
        self._commits = defaultdict[str, set[int]](set)
        self.dropped: dict[str, set[int]] = {}
        """As in ``UndoRecord``."""

    def add_row(self, storage: str, key: str, episodes: Iterable[Episode], *, is_whole: bool = True) -> None:
        for episode in episodes if self._is_needed else ():
            spans = [(one - 1, one) for one in episode.revisions] or [(episode.since, episode.until)]
            self._work.take((_SPAN_BYTES + len(key)) * len(spans))
            self._rows += [(storage, key, since, until, is_whole) for since, until in spans]

    def add_commits(self, storage: str, revisions: Iterable[int]) -> None:
        """Note that all changes of these commits to a storage stay in effect."""
        self._commits[storage].update(revisions)

    def absorb(self, older: Unreverted) -> None:
        self._rows += older._rows
        for storage, revisions in older._commits.items():
            self.add_commits(storage, revisions)
        self.dropped |= older.dropped

    async def fill(self, record: UndoRecord, parts: list[Commits], *, has_definitions: bool) -> None:
        """Complete the record of an undo. If it ``has_definitions``, the undo has changed some."""
        standing = parts[0].requests.standing
        sizes = Counter[tuple[str, int]]()
        for part in parts:
            sizes.update({(storage, one): size for storage, own in part.sizes.items() for one, size in own.items()})
        whole = Counter({(storage, one): sizes[storage, one] for storage, own in self._commits.items() for one in own})
        left = defaultdict[str, set[int]](set, {storage: set(own) for storage, own in self._commits.items()})
        since = min([part.before for part in parts])
        trails = {storage: Trails(parts[0], storage, since) for storage in {row[0] for row in self._rows}}
        for storage, key, after, until, is_whole in sorted(set(self._rows)):
            await self._work.turn()
            revisions = [until]
            if until > after + 1:
                revisions = [step.revision for step in await trails[storage].of(key) if after < step.revision <= until]
            left[storage.removesuffix(MEMBERS)].update(revisions)
            whole.update([(storage, revision) for revision in revisions if is_whole])
        record.skipped = {storage: own & standing.keys() for storage, own in left.items() if own & standing.keys()}
        record.dropped = self.dropped
        touched = {revision for (storage, revision), size in sizes.items() if whole[storage, revision] < size}
        if has_definitions:
            touched |= {one for part in parts for one in part.definers} - self._commits[SYSTEM_NAMESPACE]
        record.untouched = set[int]().union(*record.skipped.values()) & record.mentioned - touched
