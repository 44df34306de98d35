"""Merge one *part* of a value: the whole value, a column, or a member at any depth. An array is one part.

This has the table in ``docs/reference/undo.md``. A part is None where it is absent. JSON is kept as its text, so no
digit changes. A result that goes back or stays is the very object that was passed in.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from kvql_server.model.facts import Kind, Path
from kvql_server.model.sameness import is_same_value
from kvql_server.statements.undoing import cells, counters, tables
from kvql_server.statements.undoing.catalogs import Sides
from kvql_server.statements.undoing.later import Later

_DOUBTS: Final = {
    Kind.ADDED: "has later additions to the undone value",
    Kind.APPENDED: "has later items beside the undone ones",
}
_COMPUTED: Final = "has a later change that may depend on the undone value"


class Part(NamedTuple):
    """A merged part, with the paths that conflict. These have their later values if the statement keeps them."""

    value: Any
    clashes: Sequence[Path] = ()


async def merged(path: Path, sides: Sides[Any], later: Later) -> Part:
    """Merge a part that the commits have changed."""
    later.undone.setdefault(path, ())
    if later.is_empty:
        return Part(sides.before)
    if cells.is_object(sides.now) and (part := await _by_members(path, sides, later)):
        return part
    return await _as_one(path, sides, later)


async def _by_members(path: Path, sides: Sides[Any], later: Later) -> Part | None:
    """Return None unless the members of an object can be merged separately."""
    is_created = cells.is_null(sides.before)
    if (path or is_created) and not later.rules.is_deep:
        return None
    if not all(cells.is_object(side) or cells.is_null(side) for side in sides):
        return None
    if cells.is_null(sides.after) and not (later.rules.merges and await later.kind_at(path) is not Kind.SET):
        return None
    old, written, current = objects = [cells.members(side) for side in sides]
    later.undone[path] = current.keys()
    members = {}
    clashes: list[Path] = []
    for name in tables.in_order(objects):
        await later.rules.turn()
        cell = current.get(name)
        if old.get(name) != written.get(name):
            cell, own = await merged((*path, name), Sides(old.get(name), written.get(name), cell), later)
            clashes += own
        if cell is not None:
            members[name] = cell
    if is_created and clashes and not await later.would_create(path):
        return None  # the later changes alone would be a fragment of the object
    if members == old and not clashes:
        return Part(sides.before)
    return Part(sides.now if members == current else cells.of_json(members), clashes)


async def _as_one(path: Path, sides: Sides[Any], later: Later) -> Part:
    old, written, current = sides
    rules = later.rules
    if is_same_value(written, current) and await later.lets_go_back(path):
        return Part(old)
    if await later.counts(path) and (number := counters.taken_back(*sides)) is not None:
        return Part(counters.part_of(number, like=current))
    if not rules.keeps:
        return Part(old, [path])
    kind = await later.kind_at(path)
    if rules.merges and kind is Kind.ADDED and (total := counters.with_additions(*sides)) is not None:
        await later.check_additions(path, *sides)
        return Part(total)
    if rules.merges and kind is Kind.APPENDED and (array := _with_appended(sides)) is not None:
        return Part(array)
    if kind is not Kind.SET:
        later.doubt(path, _DOUBTS.get(kind or Kind.COMPUTED, _COMPUTED))
    elif rules.merges:
        later.resembles_undone |= _resembles_written(sides)
    return Part(current, [path])


def _with_appended(sides: Sides[Any]) -> cells.Cell:
    """Return the old items with the later ones, or None if the values do not fit."""
    old, written, current = map(cells.items, sides)
    if old is None or written is None or current is None or current[: len(written)] != written:
        return None
    return cells.of_json(old + current[len(written) :])


def _resembles_written(sides: Sides[Any]) -> bool:
    """Return whether a program seems to have read the wrong value, and set the part to a result of it."""
    if is_same_value(sides.after, sides.now):
        return True
    if written := cells.items(sides.after):
        return sides.now != sides.before and (cells.items(sides.now) or [])[: len(written)] == written
    accident = counters.added(sides.before, sides.after)
    change = counters.added(sides.after, sides.now)
    return accident is not None and change is not None and 2 * abs(float(change)) < abs(float(accident))
