"""Find out what the commits that stay have done to a pair. The three values of a merge do not show all of that."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any, NamedTuple

from kvql_server.engines.base import Entry, Pause
from kvql_server.statements.undoing import counters
from kvql_server.statements.undoing.trails import Episode, Step, Trails, is_successor

if TYPE_CHECKING:
    from kvql_server.statements.undoing.values import Documents


class Rules(NamedTuple):
    """How later changes count in one namespace."""

    trails: Trails
    values: Documents
    counters: Collection[str]
    turn: Pause
    keeps: bool
    """Whether the statement has KEEP LATER."""


class Later:
    """The other changes of one pair. Set ``episode`` to the one that is merged. The trail is read only when needed."""

    episode: Episode

    def __init__(self, rules: Rules, key: str, episodes: Sequence[Episode], now: Entry | None) -> None:
        self._rules = rules
        self._key = key
        self._episodes = episodes
        self._now = now
        self.keeps = rules.keeps
        self._last_changes: dict[str, int] = {}
        self._settled: dict[str, list[range]] = {}
        self._cells: dict[int, Mapping[str, Any]] = {}

    def _count_without_trail(self) -> int | None:
        """Return the number of later changes if the entries show that it is 0 or 1."""
        after, now = self._episodes[0].after, self._now
        if len(self._episodes) > 1 or after is None or now is None or not now.revision:
            return None
        if after.revision == now.revision:
            return 0
        return 1 if is_successor(after, now) and now.version == after.version + 1 else None

    async def _steps(self) -> list[Step]:
        """Return the changes since the first episode that users have made, and that stay."""
        rules = self._rules
        if self._count_without_trail() == 0:
            return []
        return [
            step
            for step in await rules.trails.of(self._key)
            if step.revision > self._episodes[0].until
            and not (step.is_expiry or rules.trails.is_chosen(step.revision))
            and step.revision not in rules.values.alterations
        ]

    def _cell(self, entry: Entry | None, name: str) -> Any:
        if entry is None:
            return None
        if entry.revision not in self._cells:
            self._cells = {entry.revision: self._rules.values.stored_cells(entry)}  # the next step shares this entry
        return self._cells[entry.revision].get(name)

    def _changes(self, step: Step, name: str) -> bool:
        return bool(self._cell(step.after, name) != self._cell(step.before, name))

    def _added(self, change: Step | Episode, name: str) -> Decimal | None:
        return counters.added(self._cell(change.before, name), self._cell(change.after, name))

    async def is_written(self) -> bool:
        """Return whether the pair was written later, even with the values that it had."""
        now, rules = self._now, self._rules
        if self._episodes[-1].after is None and now is None and not rules.trails.is_known(self._key):
            return False
        if now is not None and now.revision > self._episodes[-1].until and now.revision not in rules.values.alterations:
            return True  # a chosen commit would have been undone by now
        return bool(await self._steps())

    async def revisions(self, columns: Collection[str]) -> tuple[int, ...]:
        """Return the commits that have changed some columns, or without any the pair."""
        if self._now is not None and self._count_without_trail() == 1:
            return (self._now.revision,)
        steps = await self._steps()
        found = set()
        for name in columns:
            for step in reversed(steps):
                await self._rules.turn()
                if self._changes(step, name):
                    found.add(step.revision)
        if columns and not found:  # then an ALTER has changed them
            return tuple([one for one in self._rules.values.alterations if one > self._episodes[0].until])
        return tuple(found or [step.revision for step in steps])

    async def counts(self, name: str) -> bool:
        """Return whether the episode's difference must be subtracted from a cell."""
        return name in self._rules.counters and not await self._is_settled(name)

    async def has_changed(self, name: str) -> bool:
        """Return whether a cell counts as changed later, although it has the value that the episode wrote."""
        if name in self._rules.counters:
            return await self._is_settled(name)
        if not self.keeps or self._count_without_trail() is not None:
            return False
        if name not in self._last_changes:
            self._last_changes[name] = await self._last_change(name)
        return self._last_changes[name] > self.episode.until

    async def _last_change(self, name: str) -> int:
        for step in reversed(await self._steps()):
            await self._rules.turn()
            if step.before is not None and step.after is not None and self._changes(step, name):
                # an undo has only taken back the change before it
                return 0 if step.revision in await self._rules.trails.undos() else step.revision
        return 0

    async def _is_settled(self, name: str) -> bool:
        """Return whether an earlier undo has subtracted the episode's difference already."""
        if name not in self._settled:
            self._settled[name] = await self._undone_ranges(name)
        return any(self.episode.until in one for one in self._settled[name])

    async def _undone_ranges(self, name: str) -> list[range]:
        if self._count_without_trail() == 0 or not (undos := await self._rules.trails.undos()):
            return []
        standing: list[range] = []
        found = []
        for step in reversed(await self._steps()):
            if step.revision not in undos or any(step.revision in one for one in standing):
                continue
            undone = undos[step.revision]
            standing.append(undone)
            rest = self._added(step, name)
            covered = [one for one in self._episodes if one.until in undone]
            for episode in covered:
                await self._rules.turn()
                amount = self._added(episode, name)
                rest = counters.difference(rest, None if amount is None else amount.copy_negate())
            if covered and rest == 0:  # otherwise its WHERE has chosen other commits
                found.append(undone)
        return found
