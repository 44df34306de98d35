"""Separate the changes that a condition on ``key`` names from the other changes of the same commits.

``WHERE key = 'cart'`` selects every commit that has changed ``cart``. That is right for a list of commits. A diff must
leave out the other keys of these commits, and an undo must not revert them by accident.
"""

from __future__ import annotations

from typing import Final

from kvql_server.statements.show_history.commits import Commit
from kvql_server.statements.show_history.condition import Condition

_KEY_BYTES: Final = 100
_REVISION_BYTES: Final = 200


class NamedKeys:
    """The keys that satisfy a condition in the selected commits. Pass each of these commits to ``add``."""

    def __init__(self, condition: Condition) -> None:
        self._condition = condition
        self.by_table: dict[str, set[str]] = {}
        self.other_keys: dict[int, int] = {}
        """For each commit that has also changed other keys, their number."""
        self.other_definitions: dict[int, list[str]] = {}
        """For each commit with changes to definitions that the condition doesn't name, the affected objects."""

    async def add(self, commit: Commit) -> None:
        work = commit.sight.call.work
        work.take(_REVISION_BYTES)
        changes = commit.changes
        others = sum([one.get(kind, 0) for one in changes.values() for kind in ("inserted", "updated", "deleted")])
        async for page in self._condition.matching_keys(commit):
            others -= len(page)
            work.take(sum([_KEY_BYTES + len(one.key) for one in page]))
            for one in page:
                self.by_table.setdefault(one.table, set()).add(one.key)
        if others > 0:
            self.other_keys[commit.revision] = others
        # the first write to a namespace creates it, and an undo leaves it in place
        implied = {table.name for table in commit.tables if not table.record.fields}
        events = {name: one["definition"] for name, one in changes.items() if "definition" in one}
        defined = [name for name, event in events.items() if event != "created" or name not in implied]
        if defined and not await self._condition.holds_without_key(commit):
            self.other_definitions[commit.revision] = defined

    def includes(self, table: str, key: str) -> bool:
        return key in self.by_table.get(table, ())
