"""Track the fields of one pair that COUNTERS names, so that no amount is subtracted twice.

Subtraction is not idempotent. If a mistake added 30 and an earlier undo has subtracted it, running the same undo again
must leave the number alone. ``replay`` never reverts a change twice. This module covers what it can't see: an undo by a
release that kept no record, a forced repetition, and a pair that ``RESTORE … AS OF`` has taken back to a time before
the mistake.
"""

from __future__ import annotations

from collections.abc import Collection

from kvql_server.model.write_metadata import Kind, Path
from kvql_server.statements.undoing.values import cells, counters
from kvql_server.statements.undoing.values.pair_history import PairHistory
from kvql_server.statements.undoing.values.trails import Episode, Statements, Undone


class CounterHistory:
    def __init__(self, history: PairHistory) -> None:
        self._history = history
        self._subtracted: dict[Path, list[Undone]] = {}
        self._restores: dict[int, Statements] | None = None
        self.is_uncertain = False
        """Whether an amount was subtracted although ``was_restored`` has no answer."""
        self.later_kinds: dict[str, Collection[Kind]] = {}
        """The kinds of the later writes to each counter that ``is_due`` was asked about."""

    def names(self, path: Path) -> bool:
        """Return whether COUNTERS names a field."""
        return len(path) < 2 and cells.name_of(path) in self._history.rules.counters

    async def is_due(self, path: Path, episode: Episode) -> bool:
        """Return whether COUNTERS names a field, and the field still includes the episode's difference."""
        if not self.names(path) or await self.was_restored(episode):
            return False
        if path not in self._subtracted:
            self._subtracted[path] = await self._earlier_undos(path)
            self.later_kinds[cells.name_of(path)] = (await self._history.effect(path)).kinds
        return bool(episode.reverted_fields) or not any(one.covers(episode.until) for one in self._subtracted[path])

    def was_subtracted(self, path: Path) -> bool:
        """Return whether an earlier undo has subtracted anything from a counter. Call ``is_due`` first."""
        return bool(self._subtracted[path])

    async def was_restored(self, episode: Episode) -> bool | None:
        """Return whether ``RESTORE … AS OF`` has removed an episode from the pair.

        Return None if it has removed only part of the episode, or if the history doesn't show what it removed."""
        if self._restores is None:
            self._restores = await self._read_restores()
        target: int | None = None
        is_certain = True
        for revision, statements in reversed(self._restores.items()):
            if revision <= episode.until or (target is not None and revision > target):
                continue  # in the second case, a newer RESTORE has gone back past this one
            earliest = min(statements.restored_to, default=0)
            if statements.only_restores and len(set(statements.restored_to)) == 1:
                target = earliest
            elif earliest < episode.until:
                return None
            else:
                is_certain = False  # it may have cancelled an older RESTORE
        if target is None or target >= episode.until:
            return False
        return True if is_certain and target <= episode.since else None

    async def _read_restores(self) -> dict[int, Statements]:
        """Return the later commits with ``RESTORE … AS OF`` that haven't been undone, the oldest first."""
        rules = self._history.rules
        found = {}
        for step in await self._history.standing():
            await rules.turn()
            statements = await rules.trails.statements(step.revision)
            if statements.restored_to or (statements.restores and statements.undone is None):
                found[step.revision] = statements
        return found

    async def _earlier_undos(self, path: Path) -> list[Undone]:
        """Return the earlier undos that have subtracted exactly what this one would."""
        history = self._history
        whole = history.rules.values.whole
        standing: list[Undone] = []
        found = []
        for touch in reversed((await history.touches()).get(path, ())):
            if touch.undone is None or any(one.covers(touch.revision) for one in standing):
                continue
            undone = touch.undone
            standing.append(undone)
            rest = counters.added(touch.before, touch.after)
            covered = [one for one in history.episodes if undone.covers(one.until)]
            for episode in covered:
                await history.rules.turn()
                taken = counters.added(cells.at(whole(episode.after), path), cells.at(whole(episode.before), path))
                rest = counters.difference(rest, taken)
            if covered and rest == 0:  # otherwise its WHERE has chosen other commits
                found.append(undone)
        return found
