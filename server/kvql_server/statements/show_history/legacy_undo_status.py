"""Detect the changes that release 0.9 has put back into effect while it still recorded them as undone.

    7   UPDATE t SET state = 'held'
    8   UPDATE t SET state = 'open'
    9   RESTORE REVISION 7      finds the old value, and records 7 as undone
    10  RESTORE REVISION 8      made by 0.9, sets the state to 'held' again

Today, undo 10 would reopen the row (``undoing.values.multi_step_undo``). The record of 0.9 doesn't say why undo 9 left
the field alone, so the replay can only compare the values, and warn.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

from kvql import errors
from kvql.errors import Reason
from kvql.result import Notice
from kvql.values.json_text import is_object
from kvql_server.model.sameness import is_same_value
from kvql_server.sql.history.undo_records import UndoRecord

DELETED: Final = object()
"""The state of a row that doesn't exist."""
_NAMED_MAX: Final = 10


class UncoveredChanges:
    def __init__(self, undos: Mapping[int, UndoRecord]) -> None:
        """Pass the undos that still count."""
        self._undos = undos
        self._suspects = {revision for revision, record in undos.items() if record.commits and not record.clauses}
        """The undos that 0.9 has made."""
        self._revisions: set[int] = set()

    def may_concern(self, written: set[int]) -> bool:
        """Return whether a storage with these commits may have such changes."""
        for suspect in self._suspects & written:
            selected = self._undos[suspect].commits
            first = min(selected)
            last = max(selected)
            earlier = [record for undo, record in self._undos.items() if first < undo < suspect]
            if any(one < last and one not in selected for record in earlier for one in record.commits & written):
                return True
        return False

    def check(self, states: dict[int, Any], undos_of: Mapping[int, list[int]], in_effect: Collection[int]) -> None:
        """Examine one row, given its values by revision and the undos that have selected each commit."""
        if self._suspects.isdisjoint(states):
            return
        previous = dict(zip(states, [DELETED, *states.values()], strict=False))
        for suspect in self._suspects.intersection(states):
            covering = max(self._undos[suspect].commits.intersection(states), default=0)
            changes = {}
            for change in states:
                undo = max([one for one in undos_of.get(change, ()) if one in self._undos], default=0)
                is_covered = change < covering < undo < suspect and covering not in self._undos[undo].commits
                if is_covered and change not in in_effect:
                    changes[change] = undo
            if not changes:
                continue
            fields = _changed(previous[suspect], states[suspect]) & _changed(previous[min(changes)], states[suspect])
            for change, undo in changes.items():
                reverted = _changed(previous[undo], states[undo]) if undo in states else set()
                if fields & _changed(previous[change], states[change]) - reverted:
                    self._revisions.add(change)

    def notices(self, selected: Collection[int]) -> list[Notice]:
        """Warn about the ``selected`` commits, or about all if none are selected."""
        revisions = sorted(self._revisions.intersection(selected or self._revisions))
        if not revisions:
            return []
        numbers = ", ".join(map(str, revisions[-_NAMED_MAX:]))
        noun = "revision" if len(revisions) == 1 else "revisions"
        message = (
            f"some commits may not be completely undone ({noun} {numbers}): an older release didn't revert changes "
            "that a later commit had taken back, and then undid that later commit"
        )
        hint = f"preview them one by one, starting with: DRY RUN RESTORE REVISION {revisions[-1]} ON CONFLICT MERGE"
        return [Notice(message, hint, errors.DOUBT).about(reason=Reason.UNRECORDED_UNDO)]


def _changed(before: Any, after: Any) -> set[str | None]:
    """Return the top-level fields that differ. None stands for the row's existence, or for a value without fields."""
    if before is after or is_same_value(before, after):
        return set()
    old, new = [value.load() if is_object(value) else {} for value in (before, after)]
    fields: set[str | None] = {name for name in old | new if old.get(name) != new.get(name)}
    return fields if is_object(before) and is_object(after) else fields | {None}
