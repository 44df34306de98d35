"""Find out what some commits have done to a *lost* table: one whose history lacks them, or that was purged.

Only the other histories have traces of this: the storages and the statements of the commits that wrote several tables.
"""

from __future__ import annotations

from collections.abc import Collection

from kvql_server.engines.base import Pause, Snapshot
from kvql_server.model import commit_statement_format
from kvql_server.sql.history.recorded import writes_to


class Traces:
    """The statements of the commits that an undo has found."""

    def __init__(self) -> None:
        self._revisions: dict[str, set[int]] = {}

    def add(self, revision: int, statements: str) -> None:
        self._revisions.setdefault(statements, set()).add(revision)

    def statements(self) -> list[tuple[int, str]]:
        """Return the different statements of the commits, each after the first revision that has them."""
        return sorted([(min(revisions), statements) for statements, revisions in self._revisions.items()])

    def readers(self, names: set[str]) -> set[int]:
        """Return the commits with a statement that names a table beside another one, as a copy of its rows does."""
        return set[int]().union(*[revisions for lines, revisions in self._revisions.items() if names & _sources(lines)])

    def sources(self, before: int) -> set[str]:
        """Return the names in the statements with several tables, of the commits before a revision."""
        texts = [statements for first, statements in self.statements() if first < before]
        return set[str]().union(*map(_sources, texts))

    def removers(self, storage: str, names: Collection[str]) -> set[int]:
        """Return the commits that have written a table, unless their statements show that they removed no row of it."""
        found: set[int] = set()
        for statements, revisions in self._revisions.items():
            if storage in commit_statement_format.storages_in(statements):
                own = writes_to(statements, names)
                if not own or any(one.deletes or one.moves for one in own):
                    found |= revisions
        return found


def _sources(lines: str) -> set[str]:
    return {name for line in commit_statement_format.parsed(lines) if len(line.names) > 1 for name in line.names}


async def has_written(snapshot: Snapshot, storage: str, after: int, gaps: Collection[int], turn: Pause) -> bool:
    """Return whether a table itself shows that one of some revisions, which no history has, has written it."""
    changed = snapshot.changed(storage)
    if changed is not None and (changed <= after or changed in gaps):
        return changed > after
    async for page in snapshot.scan(storage, order="entries"):
        await turn()
        if any(entry.revision in gaps for entry in page.entries):
            return True
    return False
