"""Merge one *part* of a value: a pair, a collection's member, a column, or a field or item at any depth.

This has the table in ``docs/reference/undo.md``. A part is None where it is absent. JSON is kept as its text, so no
digit changes, and saving 23.10 as 23.1 counts as a change. A result that goes back or stays is the very object that was
passed in.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple

from kvql_server.engines.base import Pause
from kvql_server.model.sameness import is_same_value
from kvql_server.model.write_metadata import Kind, Path
from kvql_server.statements.undoing import findings
from kvql_server.statements.undoing.catalog import tables
from kvql_server.statements.undoing.catalog.catalogs import Sides
from kvql_server.statements.undoing.findings import Action, Findings
from kvql_server.statements.undoing.values import (
    cells,
    counters,
    items,
    json_texts,
    merge_verification,
    write_summaries,
)
from kvql_server.statements.undoing.values.later import Later

_IN_ITEM: Final[Sequence[Path]] = ((),)
"""Stands for the clashes inside an array, whose items have no paths."""


class Part(NamedTuple):
    """A merged part, with the paths that conflict. These have their later values if the statement keeps them."""

    value: Any
    clashes: Sequence[Path] = ()


async def merged(path: Path, sides: Sides[Any], later: Later) -> Part:
    """Merge a part that the commits have changed, and add any finding about the result to ``later``."""
    if not later.includes(path):
        return Part(sides.now)
    if later.history.is_empty:
        return Part(sides.before)
    if cells.is_object(sides.now) and (part := await _by_members(path, sides, later)):
        return part
    return await as_one(path, sides, later)


async def _by_members(path: Path, sides: Sides[Any], later: Later) -> Part | None:
    """Return None unless the members of an object can be merged separately."""
    is_created = cells.is_null(sides.before)
    if (path or is_created) and not later.rules.is_deep:
        return None
    if not all(cells.is_object(side) or cells.is_null(side) for side in sides):
        return None
    if cells.is_null(sides.after) and not (later.rules.merges and await later.kind_at(path) is not Kind.SET):
        return None
    outer = later.findings
    if is_created:  # the findings about its members count only if this attempt succeeds
        later.findings = Findings()
    part = await _of_objects(sides, lambda name, own: merged((*path, name), own, later), later.rules.turn)
    if not is_created:
        return part
    inner = later.findings
    later.findings = outer
    if part.clashes and not await later.would_create(path):
        return None  # the later changes alone would be a fragment of the object
    outer.add_all(inner)
    if part.value is not sides.before:
        await merge_verification.check_new_object(later, path)
    return part


async def _of_objects(sides: Sides[Any], merge: Callable[[str, Sides[Any]], Awaitable[Part]], turn: Pause) -> Part:
    """Pass each member that the commits have changed to ``merge``, and keep the others."""
    old, written, current = objects = [cells.members(side) for side in sides]
    members = {}
    clashes: list[Path] = []
    for name in tables.in_order(objects):
        await turn()
        cell = current.get(name)
        if old.get(name) != written.get(name):
            cell, own = await merge(name, Sides(old.get(name), written.get(name), cell))
            clashes += own
        if cell is not None:
            members[name] = cell
    if members == old and not clashes:
        return Part(sides.before)
    return Part(sides.now if members == current else cells.of_json(members), clashes)


async def as_one(path: Path, sides: Sides[Any], later: Later) -> Part:
    """Do the same as ``merged``, without looking into an object."""
    old, written, current = sides
    if later.counters.names(path) and await later.counters.was_restored(later.episode):
        return Part(current)  # nothing is left to subtract
    if is_same_value(written, current) and await later.lets_go_back(path):
        action, value = Action.RESTORED, old
    elif await later.counts(path) and (number := counters.taken_back(*sides)) is not None:
        action, value = Action.SUBTRACTED, counters.part_of(number, like=current)
    elif later.rules.merges:
        action, value = await _with_later_work(path, sides, later)
        if action is Action.LEFT and (array := await _by_items(path, sides, later)) is not None:
            return Part(array)
        if action is Action.LEFT and (part := await _as_json_text(path, sides, later)) is not None:
            return part
    elif later.rules.keeps:
        action, value = Action.LEFT, current
    else:
        return Part(old, [path])  # each conflict is named, so it needs no finding
    await merge_verification.check_field(later, path, action, sides)
    return Part(value, [path] if action is Action.LEFT else ())


async def _with_later_work(path: Path, sides: Sides[Any], later: Later) -> tuple[Action, Any]:
    kind = await later.kind_at(path)
    if later.would_round(path, *sides):
        return Action.LEFT, sides.now
    if kind is Kind.ADDED and (total := counters.with_additions(*sides)) is not None:
        return Action.REPEATED, total
    if kind is Kind.APPENDED and (array := _with_appended(sides)) is not None:
        return Action.REPEATED, array
    return Action.LEFT, sides.now


def _with_appended(sides: Sides[Any]) -> cells.Cell:
    """Return the old items with the later ones, or None if the values do not fit."""
    old, written, current = map(cells.items, sides)
    if old is None or written is None or current is None or current[: len(written)] != written:
        return None
    return cells.of_json(old + current[len(written) :])


# ── JSON in strings ───────────────────────────────────────────────────────────────────────────────────────────────


async def _as_json_text(path: Path, sides: Sides[Any], later: Later) -> Part | None:
    """Merge the fields of three strings that hold JSON objects. Return None for any other values."""
    old, written, current = map(json_texts.object_in, sides)
    if old is None or written is None or current is None or old == written:
        return None
    turn = later.rules.turn
    # the facts only say that the whole string was set, so the values must show which fields each write has changed
    assigned: set[Path] = set()
    for touch in await later.touches_at(path):
        await turn()
        before = json_texts.object_in(touch.before)
        after = json_texts.object_in(touch.after)
        if before is not None and after is not None and touch.undone is None:
            assigned.update([own for own, _, _ in write_summaries.differences(path, before, after)])

    async def merge(own: Path, values: Sides[Any]) -> Part:
        if not later.includes(own):
            return Part(values.now)
        if all(map(cells.is_object, values)):
            return await _of_objects(values, lambda name, inner: merge((*own, name), inner), turn)
        if values.after == values.now and own not in assigned:
            merge_verification.check_field_in_text(later, path, own)
            return Part(values.before)
        later.findings.add(findings.changed_later(cells.name_of(own)))
        return Part(values.now, [own])

    target, clashes = await merge(path, Sides(old, written, current))
    if target is current:
        return Part(sides.now, clashes)
    return Part(await json_texts.edited(sides.now, target, [sides.before], turn), clashes)


# ── the items of arrays ───────────────────────────────────────────────────────────────────────────────────────────


async def _by_items(path: Path, sides: Sides[Any], later: Later) -> cells.Cell:
    """Merge an array by its items, and record the finding for it. Return None if it stays as it is."""
    if sides.after == sides.now or not cells.items(sides.now):
        return None
    turn = later.rules.turn
    # the single writes tell a removal and an insertion from the edit of a field, which the end states do not
    states = [sides.before, sides.after, *[touch.after for touch in await later.touches_at(path)], sides.now]
    fields = await items.identifying(states, turn) or await items.identifying(sides, turn)
    array: cells.Cell
    array, clashes = await _of_arrays(sides, fields, turn)
    if array is not None:
        later.findings.add(findings.matched_items(cells.name_of(path), keeps_changes=bool(clashes)))
    return array


async def _of_arrays(sides: Sides[Any], fields: dict[str, set[bytes]], turn: Pause) -> Part:
    """Return the changed array on which all identifying fields agree. If there is none, the value is None."""
    agreed: list[Any] | None = None
    last: list[Sides[cells.Cell]] | None = None
    has_clash = False
    for name, seen in fields.items():
        await turn()
        matches = items.matched(sides, name, seen)
        if matches == last:
            continue
        last = matches
        parts = [await _in_item(match, turn) for match in matches]
        array = [part.value for part in parts if part.value is not None]
        if array == cells.items(sides.now) or agreed not in (None, array):
            return Part(None)
        agreed = array
        has_clash |= any(part.clashes for part in parts)
    value = None if agreed is None else cells.of_json(agreed)
    clashes = _IN_ITEM if has_clash else ()
    return Part(value, clashes)


async def _in_item(sides: Sides[Any], turn: Pause) -> Part:
    """Merge an item, or a part of one. The facts end at the array, so each later change counts as an assignment."""
    await turn()
    if sides.before == sides.after:
        return Part(sides.now)
    if sides.after == sides.now:
        return Part(sides.before)
    if all(map(cells.is_object, sides)):
        return await _of_objects(sides, lambda _, own: _in_item(own, turn), turn)
    fields = await items.identifying(sides, turn) if cells.items(sides.now) else {}
    if (part := await _of_arrays(sides, fields, turn)).value:
        return part
    # a later write that has brought back the earlier value is no clash
    return Part(sides.now, () if sides.now == sides.before else _IN_ITEM)
