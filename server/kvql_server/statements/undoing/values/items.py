"""Match the items of an array across its states, so that ``paths`` can merge it like an object.

A field *identifies* the items if each has another value in it, and no change both loses and gains such values. A change
that does both may have edited the field. Positions never identify: one removal would shift all later items.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Any, TypeAlias

import msgspec

from kvql_server.engines.base import Pause
from kvql_server.statements.undoing.catalog.catalogs import Sides
from kvql_server.statements.undoing.values import cells

Items: TypeAlias = dict[bytes, msgspec.Raw]
"""The items of an array in their order, by the text of one field."""


def matched(arrays: Sides[Any], name: str, seen: set[bytes]) -> list[Sides[cells.Cell]]:
    """Return the three states of each item, by a result of ``identifying``. A later removal leaves its item out."""
    old, written, current = [_by_field(array, name) for array in arrays]
    ids = [id for id in _in_order(old, current) if id in current or id not in seen]
    return [Sides(old.get(id), written.get(id), current.get(id)) for id in ids]


def _by_field(array: Any, name: str) -> Items:
    return {bytes(cells.members(item)[name] or b""): item for item in cells.items(array) or ()}


async def identifying(states: Iterable[Any], turn: Pause) -> dict[str, set[bytes]]:
    """Return the identifying fields for the states of an array from before the mistake on, each with the values that
    it has had since the mistake."""
    found: dict[str, set[bytes]] | None = None
    for old, new in pairwise(map(_objects, states)):
        if old is None or new is None:
            return {}
        if found is None:
            found = {name: set() for item in (old or new)[:1] for name in item}
        for name in list(found):
            await turn()
            first = _values(old, name)
            second = _values(new, name)
            if first is None or second is None or (first - second and second - first):
                del found[name]
            else:
                found[name] |= second
        if not found:
            break
    return found or {}


def _objects(array: Any) -> list[Mapping[str, cells.Cell]] | None:
    items = None if cells.is_null(array) else cells.items(array)
    return None if items is None else list(map(cells.members, items))


def _values(objects: Sequence[Mapping[str, cells.Cell]], name: str) -> set[bytes] | None:
    """Return None unless each object has its own value in a field."""
    values = {bytes(cell) for one in objects if (cell := one.get(name)) is not None and not cells.is_null(cell)}
    return values if len(values) == len(objects) else None


def _in_order(old: Items, current: Items) -> list[bytes]:
    """Return today's order, with each missing item beside its old neighbour."""
    groups = {id: [id] for id in current}
    leading: list[bytes] = []
    group = leading
    for id in old:
        if id not in current:
            group.append(id)
            continue
        group = groups[id] = [*leading, id]
        leading = []
    return leading + [id for ids in groups.values() for id in ids]
