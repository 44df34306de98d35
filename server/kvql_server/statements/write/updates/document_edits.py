"""Apply the parts of an UPDATE that can change any number of places in a document: REMOVE, wildcards and FOR.

All paths refer to the old document. So all places are found before anything is changed, each with the object or
array that contains it. Removals come last, because they move the items behind them.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import combinations
from typing import Any, Final, TypeAlias

from kvql import errors
from kvql.errors import Error
from kvql.language.names import short
from kvql.values import Json
from kvql_server.sql.expressions.fields import (
    EACH,
    EACH_MEMBER,
    MISSING,
    UNCHANGED,
    WILD_STEPS,
    plain,
    reach,
    shown,
    wild_depths,
    with_member,
)
from kvql_server.sql.expressions.library.json_concatenation_guard import Glued, unglued
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.wildcards import added_size
from kvql_server.sql.planning.assignment_targets import Path, Target, from_one, position
from kvql_server.statements.write.updates.new_fields import NewFields

Place: TypeAlias = tuple[Any, Path]
"""A member or item that exists: the object or array that contains it, and its whole path, without negative indexes."""
Edit: TypeAlias = tuple[Any, Path, Path, Any]
"""The two parts of a place, the further path that SET creates if necessary, and the new value."""
_COMPARED_MAX: Final = 32
"""With more targets, it takes too long to compare each with each."""


class Editor:
    """Edits one document after another: ``begin``, then ``assign`` for each target, and then ``finish``."""

    def __init__(self, targets: Sequence[Target]) -> None:
        _check_apart(targets)
        self._targets = [(at, target) for at, target in enumerate(targets) if target.is_edit]
        self._removals = [target for target in targets if target.removes]
        self._edits: dict[Target, list[Edit]] = {}
        self._may_meet = len(targets) > _COMPARED_MAX or any(_may_meet(*two) for two in combinations(targets, 2))
        self.is_plain = not self._may_meet and all(map(_has_only_names, targets))
        """Whether the targets are independent of each other, and have no brackets."""

    def begin(self, old: Any, values: Sequence[Any], new_fields: NewFields) -> Any:
        """Find the edits in the value of a pair. Return it decoded, or None if there is nothing to edit."""
        document = json_python(old) if type(old) is Json else old
        if new_fields.missing:
            new_fields.look(document)
        for at, target in self._targets:
            self._edits[target] = _find(document, target, values[at])
        return document if any(self._edits.values()) else None

    def assign(self, target: Target, key: str, old: Any) -> Path:
        """Set the new values of a target. Return the member of the document that it changes, if any."""
        edits = self._edits[target]
        if not target.removes:
            _assign(edits, key, old)
        return edits[0][1][:1] if edits else ()

    def finish(self, document: Any) -> None:
        """Carry out the removals, unless SET has replaced a part in which another change was to be made."""
        if self._may_meet:
            for edits in self._edits.values():
                _check_attached(document, edits)
        if self._removals:
            _remove([edit for target in self._removals for edit in self._edits[target]])


def _places(value: Any, start: Path, steps: Path) -> list[Place]:
    """Return the places at ``steps`` inside a value, whose own path is ``start``."""
    places: list[Place] = [(None, start)]
    for depth, step in enumerate(steps):
        inner: list[Place] = []
        for holder, path in places:
            one = holder[path[-1]] if depth else value
            if step not in WILD_STEPS:
                if reach(one, step) is not MISSING:
                    inner.append((one, (*path, step % len(one) if isinstance(step, int) else step)))
            elif step == EACH_MEMBER and type(one) is dict:
                inner += [(one, (*path, name)) for name in one]
            elif step == EACH and type(one) is list:
                inner += [(one, (*path, at)) for at in range(len(one))]
        places = inner
    return places


def _find(document: Any, target: Target, new: Any) -> list[Edit]:
    """Return the edits that a target makes in a document. ``new`` is its value from ``Assignments.projection``."""
    if new is UNCHANGED:
        return []
    path = target.path
    if target.rest:
        new, *computed = new
        if target.removes and any(step is None for step in computed):  # index_of has found nothing
            return []
        read = from_one if target.from_one else position
        for written, step in zip(target.rest, computed, strict=True):
            path += (written if isinstance(written, int) and written in WILD_STEPS else read(step),)
    if target.in_item is None:
        existing, further = _split(path, target)
        return [(*place, further, new) for place in _places(document, (), existing)]
    if not new:
        return []
    items = _places(document, (), path)
    existing, further = _split(target.in_item, target)
    edits: list[Edit] = []
    for at, item, value in new:
        if not 0 <= at < len(items):
            raise _other_array(path)
        holder, start = items[at]
        own = holder[start[-1]]
        if own != item:
            raise _other_array(path)
        if existing:
            edits += [(*place, further, value) for place in _places(own, start, existing)]
        else:
            edits.append((holder, start, further, value))
    return edits


def _split(path: Path, target: Target) -> tuple[Path, Path]:
    """Return the part of a path that must exist, and the part that SET creates: that behind the last wildcard."""
    if target.removes:
        return path, ()
    end = max(wild_depths(path), default=-1) + 1
    return path[:end], path[end:]


def _other_array(path: Path) -> Error:
    message = f"FOR must iterate over the array {short(shown(path))} in the pair being updated"
    return errors.error(errors.INVALID, message, hint="qualify the array with the name or alias of the target table")


def _assign(edits: Iterable[Edit], key: str, old: Json) -> None:
    """Set the new values. ``old`` is the value of the pair."""
    size = 0
    for holder, path, further, new in edits:
        if type(new) is not int:
            size = added_size(size, new)
            new = plain(unglued(new, old, path + further) if type(new) is Glued else new)
        item = holder[path[-1]]
        if len(further) == 1 and type(item) is dict and type(further[0]) is str:  # the usual case, in less time
            item[further[0]] = new
            continue
        try:
            with_member(holder, path + further, new, start=len(path) - 1)
        except Error as e:
            e.hint = (
                f"the error occurred in key {key}; to skip items that are not objects, "
                "use FOR i IN … WHEN jsonb_typeof(i) = 'object' END"
            )
            raise


def _remove(edits: Iterable[Edit]) -> None:
    """Remove members and items. A place may be named more than once."""
    arrays: dict[int, list[Any]] = {}
    for holder, path, _, _ in edits:
        if type(holder) is dict:
            holder.pop(path[-1], None)
        else:
            holder[path[-1]] = MISSING
            arrays[id(holder)] = holder
    for array in arrays.values():
        array[:] = [item for item in array if item is not MISSING]


def _check_apart(targets: Sequence[Target]) -> None:
    """Raise 42601 if SET replaces a value inside which another change edits the old one: that change would be lost."""
    replaced = {
        one.pattern
        for one in targets
        if not (one.removes or one.rest or one.in_item is not None) and one.column in ("", "value")
    }
    for one in targets:
        pattern = one.pattern
        # to remove what is set is a contradiction, unless FOR chooses some of the places
        is_contradiction = one.removes and one.in_item is None
        longest = len(pattern) if is_contradiction or one.rest else len(pattern) - 1
        for length in range(longest + 1) if one.is_edit else ():
            if pattern[:length] in replaced:
                raise _assigned_twice(pattern[:length])


def _check_attached(document: Any, edits: Iterable[Edit]) -> None:
    """Do the same for one document. With FOR or a position, only the document shows whether two changes meet."""
    for holder, path, _, _ in edits:
        found = document
        for step in path[:-1]:
            found = reach(found, step)
        if found is not holder:
            raise _assigned_twice(path[:-1])


def _assigned_twice(path: Path) -> Error:
    hint = "paths refer to the document as it was before the update; use two statements in a transaction instead"
    return errors.error(errors.SYNTAX, f"multiple assignments to {short(shown(path)) or 'value'}", hint=hint)


def _may_meet(one: Target, other: Target) -> bool:
    """Return whether a place of one target can be a place of the other, or lie inside it."""
    steps = zip(one.pattern, other.pattern, strict=False)
    return all(first == second or int in (type(first), type(second)) for first, second in steps)


def _has_only_names(target: Target) -> bool:
    steps = target.path if target.in_item is None else target.path[:-1] + target.in_item
    return not (target.column or target.rest or int in map(type, steps) or EACH_MEMBER in target.path)
