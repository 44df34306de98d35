"""Summarize what a series of writes has done to each part of one pair. This reads nothing from the store.

Each write is compared with its predecessor once, and each part is summed up once. So the cost grows with the length of
the trail, however many episodes lie in it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from decimal import Decimal
from typing import Any, NamedTuple

from kvql_server.engines.base import Pause
from kvql_server.model.sameness import is_same_value
from kvql_server.model.write_metadata import Facts, Kind, Path
from kvql_server.statements.undoing.values import cells, counters, rounding
from kvql_server.statements.undoing.values.trails import Episode, Undone


class Touch(NamedTuple):
    """A write to one part. If it has kept the value, both are the same object. An undo has ``undone``."""

    revision: int
    kind: Kind
    before: Any
    after: Any
    undone: Undone | None


def differences(path: Path, before: Any, after: Any) -> Iterator[tuple[Path, Any, Any]]:
    """Yield the parts at or below a path that differ, with both values. Two objects differ only in their members."""
    if not (cells.is_object(before) and cells.is_object(after)):
        if is_same_value(before, after):
            return
        yield path, before, after
    old = cells.members(before)
    new = cells.members(after)
    for name in {**old, **new}:
        first = old.get(name)
        second = new.get(name)
        if first == second:
            continue
        if cells.is_object(first) or cells.is_object(second):
            yield from differences((*path, name), first, second)
        else:
            yield (*path, name), first, second


def kind_of_change(facts: Facts, path: Path, old: Any, new: Any) -> Kind:
    """Return how a changed part has got its value. Adding NULL gives NULL, whatever the part was."""
    kind = facts.kind_at(path)
    if kind is Kind.ADDED and not rounding.are_kept([name for own, name in facts.casts if own == path], old):
        return Kind.COMPUTED
    if kind in (Kind.ADDED, Kind.APPENDED) and cells.is_null(new) and not cells.is_null(old):
        return Kind.SET
    return kind


def is_made_by_fields(facts: Facts, path: Path) -> bool:
    """Return whether a write has made an object only because it has written members of it."""
    return facts.named(path) not in (Kind.SET, Kind.COMPUTED)


def unnamed(facts: Facts, value: Any, path: Path = ()) -> Any:
    """Return a value without the parts that a write has named."""
    if not cells.is_object(value) or not is_made_by_fields(facts, path):
        return value if facts.named(path) is None else None
    members = {name: unnamed(facts, cell, (*path, name)) for name, cell in cells.members(value).items()}
    return cells.of_json({name: cell for name, cell in members.items() if cell is not None})


class Coverage:
    """Finds the writes that have named a part, one around it, or one inside it."""

    def __init__(self) -> None:
        self._at: defaultdict[Path, list[tuple[int, Kind]]] = defaultdict(list)
        self._inside: defaultdict[Path, list[int]] = defaultdict(list)

    def add(self, revision: int, facts: Facts) -> None:
        for path, kind in facts.parts.items():
            self._at[path].append((revision, kind))
            for length in range(len(path)):
                self._inside[path[:length]].append(revision)

    def inside(self, path: Path) -> Sequence[int]:
        """Return the revisions of the writes that have named something inside a part."""
        return self._inside.get(path, ())

    def of(self, path: Path, *, is_absent: bool) -> set[int]:
        """Return their revisions."""
        found = set(self.inside(path))
        for length in range(len(path) + 1):
            for revision, kind in self._at.get(path[:length], ()):
                # ``object - name`` is recorded as a subtraction. It cannot have meant a member that is still there
                if is_absent or kind is not Kind.ADDED:
                    found.add(revision)
        return found


class Effect:
    """The last revisions at which the writes that still count have done something to one part."""

    def __init__(self) -> None:
        self.kinds: dict[Kind, int] = {}
        self.changed = 0
        """The last write that gave the part another value."""
        self.amounts: dict[Decimal | None, int] = {}
        """The last addition of each amount."""

    def kind_after(self, revision: int) -> Kind | None:
        """Return how today's value depends on that at a revision, or None if nothing has written the part since."""
        kinds = [kind for kind, last in self.kinds.items() if last > revision]
        if Kind.SET in kinds:
            return Kind.SET
        if len(kinds) > 1:
            return Kind.COMPUTED
        return kinds[0] if kinds else None


async def summed(touches: Sequence[Touch], episodes: Sequence[Episode], turn: Pause, *, with_amounts: bool) -> Effect:
    """Sum up the writes to one part, from the oldest on."""
    standing: list[Touch] = []
    undos: list[tuple[Touch, list[Touch]]] = []  # those since the last other write, each with what stood before it
    for touch in touches:
        await turn()
        if touch.undone is None:
            standing.append(touch)
            undos.clear()
            continue
        withdrawn = [(undo, earlier) for undo, earlier in undos if touch.undone.covers(undo.revision)]
        redone = [earlier for undo, earlier in withdrawn if is_same_value(undo.before, touch.after)]
        undos.append((touch, standing))
        # after a redo, the original writes count again
        standing = redone[0] if redone else _with_undo(standing, touch, touch.undone, episodes)
    effect = Effect()
    for revision, kind, before, after, _ in standing:
        await turn()
        effect.kinds[kind] = revision
        if before is not after:
            effect.changed = revision
        if with_amounts and kind is Kind.ADDED:
            effect.amounts[counters.amount(before, after)] = revision
    return effect


def _with_undo(standing: list[Touch], touch: Touch, undone: Undone, episodes: Sequence[Episode]) -> list[Touch]:
    """Add an undo that ``replay`` can't rewind. It cancels the writes that it has reverted.

    If it has merged a number instead, it is an addition, and so are those writes.
    """
    covered = [one for one in standing if undone.covers(one.revision)]
    if covered and is_same_value(covered[0].before, touch.after):
        return standing[: standing.index(covered[0])]
    # What it has subtracted must not be subtracted again. An episode with ``reverted_fields`` is what it has left.
    revisions = undone.revisions
    spans = [(one.since + 1, one.until + 1) for one in episodes if not one.reverted_fields]
    overlaps = [range(max(start, revisions.start), min(stop, revisions.stop)) for start, stop in spans]
    is_repeated = any(undone.covers(revision) for overlap in overlaps for revision in overlap)
    is_unclear = not undone.is_whole and any(one.kind is not Kind.ADDED for one in covered)
    kind = Kind.ADDED
    if is_repeated or is_unclear or undone.overwrites or counters.amount(touch.before, touch.after) is None:
        kind = Kind.COMPUTED
    earlier = [one._replace(kind=kind) if undone.covers(one.revision) else one for one in standing]
    return [*earlier, touch._replace(kind=kind)]
