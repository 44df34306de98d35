"""Find the other key of a row whose move is not recorded: one by a release before 0.6.0, or by DELETE and INSERT.

The history shows only a *departure* from one key and an *arrival* at another. So two rows are partners only if each
fits the other best, and they are one row only if the statements of the commit or a unique value say so. An erasure
cannot be undone, so rows that are only similar stay, and are reported.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection
from typing import Any, Final, NamedTuple, TypeAlias

from kvql_server.sql.history.row_facts import has_facts
from kvql_server.sql.history.row_similarity import Likeness, Match, Matcher, Row
from kvql_server.statements.purging.commit_key_effects import Abilities, abilities_of
from kvql_server.statements.purging.row_lifetimes import Past

_LINK_BYTES: Final = 300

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


async def partners(past: Past, revision: int, keys: Collection[str], *, have_arrived: bool) -> Partners:
    """Return the keys and entries that some rows had on the other side of a commit."""
    commit = await past.commit(revision)
    if commit is None or not commit.updated + (commit.deleted if have_arrived else commit.inserted):
        return Partners([], [])
    can = abilities_of(past, commit)
    is_recorded = await has_facts(past.snapshot, past.storage, revision, past.work)
    if is_recorded and not can.replace:
        return Partners([], [])
    linked = await _linked(past, revision)
    likeness = Likeness(past.record)

    async def matched(searched: Collection[str], *, is_after: bool) -> Matcher:
        matcher = Matcher(likeness, needs_other_key=not can.replace)
        if searched:
            async for row in _side(past, revision, searched, is_after=is_after):
                matcher.search(row)
            async for row in _side(past, revision, None, is_after=not is_after):
                if (row.key, not is_after) not in linked:
                    matcher.offer(row)
        return matcher

    there = await matched(keys, is_after=have_arrived)
    back = await matched({match.other.key for match in there.best.values()}, is_after=not have_arrived)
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
            if is_mutual and _is_same(match, likeness, can, is_guess=is_guess):
                same.append((match.other.key, match.other.entry))
                is_by_order |= is_guess
            elif must_have_moved or ((is_mutual or is_guess) and _is_similar(match, likeness, can)):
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


async def _side(past: Past, revision: int, keys: Collection[str] | None, *, is_after: bool) -> AsyncIterator[Row]:
    """Yield the arrivals of a commit, or its departures."""
    place = 0
    async for page in past.snapshot.changes(past.storage, revision - 1, revision):
        async for piece in past.work.pieces(page):
            for change in piece:
                entry = change.entry if is_after else change.previous
                if entry is None or (change.entry is not None and change.entry.version > 1):
                    continue
                if keys is None or change.key in keys:
                    yield Row(change.key, entry, place, past.cells(entry))
                place += 1


def _is_same(match: Match, likeness: Likeness, can: Abilities, *, is_guess: bool) -> bool:
    """Return whether two rows that fit each other best are one."""
    if is_guess:
        return not (can.insert or can.delete)
    if not can.replace:
        return True
    row = match.row.cells
    return likeness.is_copy(row, match.other.cells) and (can.move or likeness.has_unique(row))


def _is_similar(match: Match, likeness: Likeness, can: Abilities) -> bool:
    if not can.replace or match.row.key == match.other.key:
        return True
    row = match.row.cells
    other = match.other.cells
    is_alike = can.move and 2 * match.fit.own_cells >= len(likeness.own(row))
    return is_alike or likeness.is_copy(row, other) or likeness.share_unique(row, other)
