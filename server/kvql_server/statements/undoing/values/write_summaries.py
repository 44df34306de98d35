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
    for number, touch in enumerate(await _without_reverted_undos(touches, episodes, turn), 1):
        if touch.undone is None:
            standing.append(touch)
        else:
            _apply_undo(standing, touch, touch.undone, episodes)
        if touch.undone is not None or number % 256 == 0:
            await turn()
    effect = Effect()
    for number, (revision, kind, before, after, _) in enumerate(standing, 1):
        effect.kinds[kind] = revision
        if before is not after:
            effect.changed = revision
        if with_amounts and kind is Kind.ADDED:
            effect.amounts[counters.amount(before, after)] = revision
        if number % 256 == 0:
            await turn()
    return effect


async def _without_reverted_undos(touches: Sequence[Touch], episodes: Sequence[Episode], turn: Pause) -> list[Touch]:
    """Leave out each undo that the next write has reverted, along with that write, so the original writes count again.

    Start with the newest write, because a redo can be reverted too.
    """
    found: list[Touch] = []
    for number, touch in enumerate(reversed(touches), 1):
        if found and touch.undone is not None and _is_redo(found[-1], touch, episodes):
            found.pop()
        else:
            found.append(touch)
        if touch.undone is not None or number % 256 == 0:
            await turn()
    return found[::-1]


def _is_redo(touch: Touch, undo: Touch, episodes: Sequence[Episode]) -> bool:
    """Return whether a write has reverted exactly what an undo wrote, with no episode between the two."""
    if touch.undone is None or touch.undone.revisions.start != undo.revision or not touch.undone.covers(undo.revision):
        return False
    if not (is_same_value(undo.after, touch.before) and is_same_value(undo.before, touch.after)):
        return False
    return not any(undo.revision <= one.until < touch.revision for one in episodes)


def _apply_undo(standing: list[Touch], touch: Touch, undone: Undone, episodes: Sequence[Episode]) -> None:
    """An undo cancels the writes that it has taken back. If it has merged a number instead, it is an addition."""
    revisions = undone.revisions
    covered = [at for at, one in enumerate(standing) if undone.covers(one.revision)]
    if covered and is_same_value(standing[covered[0]].before, touch.after):
        del standing[covered[0] :]
        return
    # what an undo has subtracted already must not be subtracted again
    overlapping = [one for one in episodes if one.since < revisions.stop - 1 and revisions.start <= one.until]
    # an episode with ``reverted_fields`` consists of exactly what that undo left in place
    is_repeated = any(
        not one.reverted_fields and any(map(undone.covers, range(one.since + 1, one.until + 1))) for one in overlapping
    )
    is_unclear = not undone.is_whole and any(standing[at].kind is not Kind.ADDED for at in covered)
    kind = Kind.ADDED
    if is_repeated or is_unclear or undone.overwrites or counters.amount(touch.before, touch.after) is None:
        kind = Kind.COMPUTED
    for at in covered:
        standing[at] = standing[at]._replace(kind=kind)
    standing.append(touch._replace(kind=kind))
