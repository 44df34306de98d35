"""Find out under which key a row was before a commit changed its primary key, or under which one it went on.

The history shows such a change as a *departure* from one key and an *arrival* at another, as it shows any deletion and
insertion. So the two are matched by their cells, and by the statements of the commit.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Collection, Hashable
from typing import Any, Final, NamedTuple

from kvql.names import quoted
from kvql_server.catalog.records import FOREIGN_KEY, PRIMARY_KEY
from kvql_server.engines.base import Summary
from kvql_server.model import statement_lines
from kvql_server.statements.purging.lives import Cells, Past

_ONLY_MOVING: Final = ("UPDATE ", "RENAME KEY ", "ALTER ")
"""These statements create and remove a key only to move its row."""
_COMMON: Final = 32
"""A cell that more of the searched rows have does not help to find their partners."""


class _Row(NamedTuple):
    key: str
    entry: Any
    place: int
    """Its index among the arrivals or departures. Most changes of many keys keep their order."""
    cells: Cells


async def partners(past: Past, revision: int, keys: Collection[str], *, have_arrived: bool) -> list[tuple[str, Any]]:
    """Return the keys and entries that some rows had on the other side of a commit."""
    pages = past.snapshot.commits(past.storage, revision - 1, revision)
    commits = [commit async for page in pages for commit in page]
    if not commits or not commits[0].updated + (commits[0].deleted if have_arrived else commits[0].inserted):
        return []
    matcher = _Matcher(past, commits[0])
    async for row in _side(past, revision, keys, is_after=have_arrived):
        matcher.search(row)
    async for row in _side(past, revision, None, is_after=not have_arrived):
        matcher.offer(row)
    return [(row.key, row.entry) for _, row in matcher.best.values()]


async def _side(past: Past, revision: int, keys: Collection[str] | None, *, is_after: bool) -> AsyncIterator[_Row]:
    """Yield the arrivals of a commit, or its departures."""
    place = 0
    async for page in past.snapshot.changes(past.storage, revision - 1, revision):
        async for piece in past.work.pieces(page):
            for change in piece:
                entry = change.entry if is_after else change.previous
                if entry is None or (change.entry is not None and change.entry.version > 1):
                    continue
                if keys is None or change.key in keys:
                    yield _Row(change.key, entry, place, past.cells(entry))
                place += 1


class _Matcher:
    """Finds the most similar partner for each row that is searched."""

    def __init__(self, past: Past, commit: Summary) -> None:
        self.best: dict[str, tuple[tuple[int, ...], _Row]] = {}
        constraints = past.record.constraints
        self._linked = {name for one in constraints if one.kind in (PRIMARY_KEY, FOREIGN_KEY) for name in one.columns}
        self._linked |= {field.name for field in past.record.fields if field.generated}
        """The columns that change together with a key."""
        texts = [line.text for line in statement_lines.parsed(commit.meta.statements)]
        self._only_moves = bool(texts) and all(text.startswith(_ONLY_MOVING) for text in texts)
        primary = past.record.primary_key
        columns = "|".join([re.escape(quoted(name)) for name in primary.columns] if primary else ["key"])
        assignment = re.compile(rf" SET (?:(?! WHERE ).)*?(?<![\w\"])(?:{columns}) = ", re.IGNORECASE)
        self._sets_key = any(assignment.search(text) or text.startswith("ALTER ") for text in texts)
        self._searched: dict[Hashable, list[_Row]] = {}

    def _own(self, row: _Row) -> Cells:
        return {name: cell for name, cell in row.cells.items() if name not in self._linked}

    def _traits(self, row: _Row) -> list[Hashable]:
        return [row.key, row.place, frozenset(self._own(row).items()), *row.cells.items()]

    def search(self, row: _Row) -> None:
        for trait in self._traits(row):
            self._searched.setdefault(trait, []).append(row)

    def offer(self, other: _Row) -> None:
        found = [rows for trait in self._traits(other) if 0 < len(rows := self._searched.get(trait, [])) <= _COMMON]
        for row in {row.key: row for rows in found for row in rows}.values():
            score = self._score(row, other)
            if score and (row.key not in self.best or score > self.best[row.key][0]):
                self.best[row.key] = score, other

    def _score(self, row: _Row, other: _Row) -> tuple[int, ...]:
        """Return how well two rows fit, or an empty tuple if they are different rows."""
        own = self._own(row)
        equal = [name for name, cell in row.cells.items() if other.cells.get(name) == cell]
        count = len(own.keys() & equal)
        is_copy = 0 < count == len(own)
        is_replaced = row.key == other.key and not self._only_moves
        if not (self._only_moves or is_copy or is_replaced or (self._sets_key and 2 * count >= len(own))):
            return ()
        if self._only_moves and row.key == other.key:  # a row that keeps its key does not move
            return ()
        return count, len(equal), is_replaced, -abs(row.place - other.place)
