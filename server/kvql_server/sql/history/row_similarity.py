"""Decide from their values whether a deleted row and an inserted one are the same row, for both undo and PURGE.

This is needed when the history doesn't record that a row moved to another key, because a release before 0.6.0 moved it,
or a DELETE and an INSERT did. An undo links all rows with one ``fingerprint``, because a wrong link only skips a row
more. An erasure cannot be undone, so PURGE looks for the one best partner.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import Any, Final, NamedTuple, TypeAlias

from kvql_server.catalog.records import FOREIGN_KEY, PRIMARY_KEY, UNIQUE, Namespace

Cells: TypeAlias = Mapping[str, Hashable]
_COMMON: Final = 32
"""A cell that more of the searched rows have does not help to find their partners."""
_NULL: Final = b"null"


class Row(NamedTuple):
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


class Match(NamedTuple):
    row: Row
    other: Row
    fit: _Fit
    has_rival: bool = False
    """Whether another row fits as well."""


class Likeness:
    """Compares rows of one table. A cell is its JSON text, as bytes."""

    def __init__(self, record: Namespace) -> None:
        constraints = record.constraints
        self._of_key = {name for one in constraints if one.kind == PRIMARY_KEY for name in one.columns}
        self._of_key |= {field.name for field in record.fields if field.generated}
        self._linked = self._of_key | {name for one in constraints if one.kind == FOREIGN_KEY for name in one.columns}
        """The columns that can change together with a key."""
        self._unique = [one.columns for one in constraints if one.kind == UNIQUE]

    def own(self, cells: Cells) -> Cells:
        """Return the cells that a move keeps."""
        return {name: cell for name, cell in cells.items() if name not in self._linked}

    def fingerprint(self, cells: Cells) -> int:
        return hash(frozenset(self.own(cells).items()))

    def fit(self, row: Row, other: Row) -> _Fit:
        equal = {name: cell for name, cell in row.cells.items() if other.cells.get(name) == cell}
        first = _folded(row.key)
        second = _folded(other.key)
        spelling = 2 if first == second else int(first in second or second in first)
        return _Fit(len(self.own(equal)), len(equal), spelling)

    def is_copy(self, row: Cells, other: Cells) -> bool:
        """Return whether two rows differ in nothing but their keys."""
        names = (row.keys() | other.keys()) - self._of_key
        return bool(names) and all(row.get(name) == other.get(name) for name in names)

    def has_unique(self, row: Cells) -> bool:
        return self.share_unique(row, row)

    def share_unique(self, row: Cells, other: Cells) -> bool:
        equal = {name for name, cell in row.items() if cell != _NULL and other.get(name) == cell}
        return any(map(equal.issuperset, self._unique))


class Matcher:
    """Finds the most similar partner for some rows. Call ``search`` for each, and then ``offer`` the candidates."""

    def __init__(self, likeness: Likeness, *, needs_other_key: bool) -> None:
        self.best: dict[str, Match] = {}
        self.offered = 0
        self._likeness = likeness
        self._needs_other_key = needs_other_key
        self._searched: dict[Hashable, list[Row]] = {}

    def search(self, row: Row) -> None:
        for trait in self._traits(row):
            self._searched.setdefault(trait, []).append(row)

    def _traits(self, row: Row) -> list[Hashable]:
        return [_folded(row.key), row.place, self._likeness.fingerprint(row.cells), *row.cells.items()]

    def offer(self, other: Row) -> None:
        self.offered += 1
        found = [rows for trait in self._traits(other) if 0 < len(rows := self._searched.get(trait, [])) <= _COMMON]
        for row in {row.key: row for rows in found for row in rows}.values():
            if self._needs_other_key and row.key == other.key:
                continue
            fit = self._likeness.fit(row, other)
            best = self.best.get(row.key)
            if best is None or fit > best.fit:
                self.best[row.key] = Match(row, other, fit)
            elif fit == best.fit:
                nearer = other if abs(row.place - other.place) < abs(row.place - best.other.place) else best.other
                self.best[row.key] = Match(row, nearer, fit, has_rival=True)


def _folded(key: str) -> str:
    return key.casefold().replace(" ", "")
