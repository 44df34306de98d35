"""Find the other key of a row whose move is not recorded: one by a release before 0.6.0, or by DELETE and INSERT.

The history shows only a *departure* from one key and an *arrival* at another. So two rows are partners only if each
fits the other best, and they are one row only if the statements of the commit or a unique value say so. An erasure
cannot be undone, so rows that are only similar stay, and are reported.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Hashable
from typing import Any, Final, NamedTuple, TypeAlias

from kvql_server.catalog.records import FOREIGN_KEY, PRIMARY_KEY, UNIQUE
from kvql_server.sql.history.row_facts import has_facts
from kvql_server.statements.purging.abilities import Abilities, abilities_of
from kvql_server.statements.purging.lives import Cells, Past

_COMMON: Final = 32
"""A cell that more of the searched rows have does not help to find their partners."""
_LINK_BYTES: Final = 300
_NULL: Final = b"null"

Found: TypeAlias = list[tuple[str, Any]]
"""Keys with their entries."""


class Partners(NamedTuple):
    """The rows on the other side of a commit: the ``same`` ones, and ``similar`` ones that may be other rows."""

    same: Found
    similar: Found
    is_by_order: bool = False
    """Whether only the order of the keys has told some of the same rows from others."""
    is_unsure: bool = False
    """Whether a row without a partner may still have one, with other values."""


class _Row(NamedTuple):
    key: str
    entry: Any
    place: int
    """Its index among the arrivals or departures. Most changes of many keys keep their order."""
    cells: Cells


class _Fit(NamedTuple):
    """How well two rows fit. A greater one is better."""

    own_cells: int
    cells: int
    spelling: int
    """2 for keys that differ only in case and spaces, and 1 if one contains the other."""


class _Match(NamedTuple):
    row: _Row
    other: _Row
    fit: _Fit
    has_rival: bool = False
    """Whether another row fits as well."""


async def partners(past: Past, revision: int, keys: Collection[str], *, have_arrived: bool) -> Partners:
    """Return the keys and entries that some rows had on the other side of a commit."""
    commit = await past.commit(revision)
    if commit is None or not commit.updated + (commit.deleted if have_arrived else commit.inserted):
        return Partners([], [])
    can = abilities_of(past, commit)
    is_recorded = await has_facts(past.snapshot, past.storage, revision, past.work)
    if is_recorded and not (can.insert and can.delete):
        return Partners([], [])
    linked = await _linked(past, revision)
    there = _Matcher(past, can, linked)
    await there.run(revision, keys, is_after=have_arrived)
    back = _Matcher(past, can, linked)
    await back.run(revision, {match.other.key for match in there.best.values()}, is_after=not have_arrived)
    same: Found = []
    similar: Found = []
    is_by_order = False
    must_have_moved = not (can.insert if have_arrived else can.delete)
    async for piece in past.work.pieces(list(there.best.values())):
        for match in piece:
            reverse = back.best.get(match.other.key)
            is_mutual = reverse is not None and reverse.other.key == match.row.key
            has_rival = match.has_rival or (reverse is not None and reverse.has_rival)
            is_guess = has_rival or (not any(match.fit) and there.offered + back.offered > 2)
            if is_mutual and there.is_same(match, is_guess=is_guess):
                same.append((match.other.key, match.other.entry))
                is_by_order |= is_guess
            elif must_have_moved or ((is_mutual or is_guess) and there.is_similar(match)):
                similar.append((match.other.key, match.other.entry))
    may_hide = can.copy or (can.hide_move and not is_recorded)
    return Partners(same, similar, is_by_order, may_hide and there.offered > len(same) and len(same) < len(keys))


async def _linked(past: Past, revision: int) -> set[tuple[str, bool]]:
    """Return the keys whose partners are recorded, each with whether it is the arrival."""
    found: set[tuple[str, bool]] = set()
    async for move in past.moves(revision):
        past.work.take(_LINK_BYTES + len(move.old_key) + len(move.new_key))
        found.update([(move.old_key, False), (move.new_key, True)])
    return found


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

    def __init__(self, past: Past, can: Abilities, recorded: Collection[tuple[str, bool]]) -> None:
        self._recorded = recorded
        self.best: dict[str, _Match] = {}
        self.offered = 0
        self._past = past
        self._can = can
        self._has_moved = not (can.insert and can.delete)
        """Whether all arrivals, or all departures, must be moves."""
        constraints = past.record.constraints
        self._of_key = {name for one in constraints if one.kind == PRIMARY_KEY for name in one.columns}
        self._of_key |= {field.name for field in past.record.fields if field.generated}
        self._linked = self._of_key | {name for one in constraints if one.kind == FOREIGN_KEY for name in one.columns}
        """The columns that can change together with a key."""
        self._unique = [one.columns for one in constraints if one.kind == UNIQUE]
        self._searched: dict[Hashable, list[_Row]] = {}

    async def run(self, revision: int, keys: Collection[str], *, is_after: bool) -> None:
        if not keys:
            return
        async for row in _side(self._past, revision, keys, is_after=is_after):
            for trait in self._traits(row):
                self._searched.setdefault(trait, []).append(row)
        async for row in _side(self._past, revision, None, is_after=not is_after):
            if (row.key, not is_after) not in self._recorded:
                self._offer(row)

    def _own(self, row: _Row) -> Cells:
        return {name: cell for name, cell in row.cells.items() if name not in self._linked}

    def _traits(self, row: _Row) -> list[Hashable]:
        return [_folded(row.key), row.place, frozenset(self._own(row).items()), *row.cells.items()]

    def _offer(self, other: _Row) -> None:
        self.offered += 1
        found = [rows for trait in self._traits(other) if 0 < len(rows := self._searched.get(trait, [])) <= _COMMON]
        for row in {row.key: row for rows in found for row in rows}.values():
            if self._has_moved and row.key == other.key:  # a row that keeps its key does not move
                continue
            fit = self._fit(row, other)
            best = self.best.get(row.key)
            if best is None or fit > best.fit:
                self.best[row.key] = _Match(row, other, fit)
            elif fit == best.fit:
                nearer = other if abs(row.place - other.place) < abs(row.place - best.other.place) else best.other
                self.best[row.key] = _Match(row, nearer, fit, has_rival=True)

    def _fit(self, row: _Row, other: _Row) -> _Fit:
        equal = [name for name, cell in row.cells.items() if other.cells.get(name) == cell]
        first, second = _folded(row.key), _folded(other.key)
        spelling = 2 if first == second else int(first in second or second in first)
        return _Fit(len(self._own(row).keys() & equal), len(equal), spelling)

    def _is_copy(self, match: _Match) -> bool:
        """Return whether two rows differ in nothing but their keys."""
        row, other = match.row.cells, match.other.cells
        names = (row.keys() | other.keys()) - self._of_key
        return bool(names) and all(row.get(name) == other.get(name) for name in names)

    def is_same(self, match: _Match, *, is_guess: bool) -> bool:
        """Return whether two rows that fit each other best are one."""
        if is_guess:
            return not (self._can.insert or self._can.delete)
        if self._has_moved:
            return True
        cells = match.row.cells
        has_unique = any(all(cells.get(name, _NULL) != _NULL for name in names) for names in self._unique)
        return self._is_copy(match) and (self._can.move or has_unique)

    def is_similar(self, match: _Match) -> bool:
        is_alike = self._can.move and 2 * match.fit.own_cells >= len(self._own(match.row))
        return self._has_moved or is_alike or match.row.key == match.other.key or self._is_copy(match)


def _folded(key: str) -> str:
    return key.casefold().replace(" ", "")
