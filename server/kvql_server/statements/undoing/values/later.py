"""Answer the questions that the merge of one pair has about the writes after the mistake.

If a mistake has changed 100 to 70 and the number is now 75, the right result depends on the later write. It is 105
after ``n = n + 5``, but 75 after ``n = 75``. ``Later`` looks this up in the pair's history, for one episode at a time.
"""

from __future__ import annotations

from typing import Any

from kvql_server.engines.base import Entry, WholeEntry
from kvql_server.model.sameness import is_same_value
from kvql_server.model.write_metadata import ROUNDED, Kind, Path
from kvql_server.statements.undoing.findings import Findings
from kvql_server.statements.undoing.values import cells, counters, removals, rounding, write_summaries
from kvql_server.statements.undoing.values.counter_history import CounterHistory
from kvql_server.statements.undoing.values.pair_history import PairHistory
from kvql_server.statements.undoing.values.trails import Episode, Step


class Later:
    """The writes that follow ``episode``. A merge sets this attribute to each episode in turn, the newest first."""

    episode: Episode

    def __init__(self, history: PairHistory) -> None:
        self.history = history
        self.rules = history.rules
        self.counters = CounterHistory(history)
        self.findings = Findings()
        """The findings of the merge so far, for all episodes."""
        self.kept: list[tuple[Episode, bool]] = []
        """The episodes that KEEP LATER or MERGE doesn't revert completely, and whether all of each one stays."""

    # ── one field ─────────────────────────────────────────────────────────────────────────────────────────────

    def includes(self, path: Path) -> bool:
        """Return False if an earlier undo has already reverted this part of the episode."""
        if not (path and self.episode.reverted_fields):
            return True
        return self.episode.includes(*map(cells.name_of, self.rules.values.aliases(path)))

    async def kind_at(self, path: Path) -> Kind | None:
        """Return how a part depends on the value that the episode left, or None if nothing has written it."""
        return (await self.history.effect(path)).kind_after(self.episode.until)

    def would_round(self, path: Path, old: Any, written: Any, current: Any) -> bool:
        """Return whether the later additions might have added other amounts to ``old``, because of their casts.

        Call ``kind_at`` first."""
        types = self.history.casts_after(path, self.episode.until)
        if not types:
            return False
        numbers = [old, written]
        if rounding.are_kept(types, current):  # the new total must not overflow the type either
            numbers.append(counters.with_additions(old, written, current))
        return not rounding.are_kept(types, *numbers)

    def has_rounded_sum(self, path: Path) -> bool:
        """Return whether the result of a later addition may have been rounded. Call ``kind_at`` first."""
        return ROUNDED in self.history.casts_after(path, self.episode.until)

    async def lets_go_back(self, path: Path) -> bool:
        """Return whether a part that has the episode's value simply gets its old one."""
        if self.counters.names(path):
            return await self.counts(path)
        if self.history.is_too_long or await self.history.skips(path, self.episode.until):
            return True
        until = self.episode.until
        effect = await self.history.effect(path)
        kind = effect.kind_after(until)
        if self.rules.merges and kind in (Kind.SET, Kind.ADDED):
            return False
        return not (self.rules.keeps and effect.changed > until and await self._was_changed_in_place(path))

    async def _was_changed_in_place(self, path: Path) -> bool:
        """Return False if an undo has brought a value back, or if it has left and come back with its row."""
        touches = await self.history.touches()
        ends = {one.revision for one in await self.history.steps() if one.after is None or one.creates}
        for touch in reversed(touches.get(path, ())):
            if touch.revision not in ends and not is_same_value(touch.before, touch.after):
                return touch.undone is None and touch.revision > self.episode.until
        return False

    async def touches_at(self, path: Path) -> list[write_summaries.Touch]:
        """Return the later writes to a part that no undo has reverted, oldest first."""
        touches = (await self.history.touches()).get(path, ())
        standing = {step.revision for step in await self.history.standing() if step.revision > self.episode.until}
        return [touch for touch in touches if touch.revision in standing]

    async def was_removed(self, time: int, lost: Entry | None = None) -> bool:
        """Return whether an absent pair has existed since the episode, and was removed on purpose.

        The expiry of the state ``lost`` doesn't count, because the episode has caused it."""
        steps = await self.history.standing()
        loss = None if lost is None else removals.Loss(lost, lost.revision)
        return await removals.last_intended(self.rules.trails, steps, time, self.rules.turn, loss) > self.episode.until

    async def counts(self, path: Path) -> bool:
        """Return whether the episode's difference must be subtracted from a field."""
        return await self.counters.is_due(path, self.episode)

    # ── pairs and objects that later writes create ────────────────────────────────────────────────────────────

    async def writes(self) -> list[Step]:
        """Return the writes that follow the episode, the oldest first."""
        return [step for step in await self.history.writes() if step.revision > self.episode.until]

    async def blank(self) -> Entry | None:
        """If a write of single parts has made a deleted pair anew, return the pair without these parts. A merge can
        take that for the state that the episode left."""
        standing = {step.revision for step in await self.history.standing()}
        steps = [step for step in await self.writes() if step.revision in standing]
        if not steps or (made := steps[0].after) is None or not steps[0].creates:
            return None
        if any(revision > self.episode.until for revision in self.rules.values.alterations):
            return None
        facts = await self.history.facts(steps[0])
        if facts.earlier_key or not write_summaries.is_made_by_fields(facts, ()):
            return None
        if await self.kind_at(()) in (Kind.SET, Kind.COMPUTED):
            return None
        value = cells.as_value(write_summaries.unnamed(facts, cells.as_part(made.value)))
        return WholeEntry(value, made.revision, 0, made.created_at, 0, "", "", None)

    async def needs_pair(self) -> bool:
        """Return whether the first later write is an UPDATE, which would not have made the pair."""
        steps = await self.writes()
        return bool(steps) and (await self.rules.trails.statements(steps[0].revision)).updates

    async def would_create(self, path: Path) -> bool:
        """Return whether MERGE can tell what the later writes would have made of an object that did not exist."""
        if not self.rules.merges or not (steps := await self.writes()):
            return False
        if not path and await self.needs_pair():
            return False
        for step in steps:
            await self.rules.turn()
            if not write_summaries.is_made_by_fields(await self.history.facts(step), path):
                return False
        return True
