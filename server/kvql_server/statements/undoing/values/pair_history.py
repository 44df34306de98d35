"""Read and cache the writes that one pair has received since the mistake.

Three values (before the mistake, after it, and now) don't show whether a later write has set a number to 11 or added 1
to it. The history does, but reading it is expensive, so ``PairHistory`` reads only as much as its callers ask for:

1. The versions of the entries often show how many writes there were, without any read.
2. The recorded facts show which fields each write has named (``skips``).
3. Only ``touches`` and ``effect`` read and compare the values.

This module makes no decisions. ``later`` uses the history to guide the merge, and ``merge_verification`` to judge its
result.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple

from kvql_server.engines.base import Entry
from kvql_server.model.sameness import is_same_value
from kvql_server.model.write_metadata import Facts, Kind, Path
from kvql_server.statements.undoing.values import cells, removals, write_summaries
from kvql_server.statements.undoing.values.merge_rules import Rules
from kvql_server.statements.undoing.values.trails import Episode, Statements, Step, is_successor
from kvql_server.statements.undoing.values.write_summaries import Effect, Touch

_REVIEWED_MAX: Final = 1_000
"""A history with more writes than this is not read merely for the sake of a notice."""


class StatementUse(NamedTuple):
    """The statements of a commit, which an application may have run many times on the same pair."""

    statements: Statements
    last_revision: int
    written: set[Path]


class PairHistory:
    """The changes of one pair that the undo does not revert."""

    def __init__(
        self, rules: Rules, key: str, episodes: Sequence[Episode], now: Entry | None, steps: list[Step] | None = None
    ) -> None:
        """Pass the later ``steps`` if they are known already."""
        self.rules = rules
        self._key = key
        self.episodes = episodes
        self.now = now
        self._count = self._count_without_trail() if steps is None else None
        self.is_empty = self._count == 0
        """Whether the entries show that nothing has written the pair since."""
        self.is_too_long = not rules.keeps and (self._count or 0) > _REVIEWED_MAX
        """Whether the history is too long to read, given that the merge does not depend on it."""
        self.skipped: set[Path] = set()
        """The fields for which ``skips`` has returned True."""
        self._staying = steps
        self._standing_steps: list[Step] | None = None
        self._touches: dict[Path, list[Touch]] | None = None
        self._effects: dict[Path, Effect] = {}
        self._statements: dict[int, StatementUse] = {}
        """``Trails`` returns the same object for equal statements, so the key is its ``id``."""
        self._coverage = write_summaries.Coverage()
        self._casts: dict[tuple[Path, str], int] = {}
        """The last revision that has each entry of ``Facts.casts``."""
        self._saved: dict[tuple[Path, bool], int] = {}

    # ── the changes of the pair ───────────────────────────────────────────────────────────────────────────────

    def _count_without_trail(self) -> int | None:
        """Return the number of later changes if the entries show it."""
        after, now = self.episodes[0].after, self.now
        if len(self.episodes) > 1 or after is None or now is None or not now.revision:
            return None
        if after.revision == now.revision:
            return 0
        return now.version - after.version if is_successor(after, now) else None

    async def steps(self) -> list[Step]:
        """Return the changes since the first episode that stay."""
        if self._staying is None:
            trails = self.rules.trails
            first = self.episodes[0]
            steps = []
            if self._count == 1 and self.now is not None and not self.rules.values.alterations:
                steps = [Step(self.now.revision, self.now.updated_at, first.after, self.now)]
            elif not self.is_empty:
                steps = await trails.of(self._key)
            self._staying = [
                one for one in steps if one.revision > first.until and not trails.reverts(self._key, one.revision)
            ]
        return self._staying

    async def writes(self) -> list[Step]:
        """Return the ``steps`` without expiries and changes of columns."""
        alterations = self.rules.values.alterations
        return [step for step in await self.steps() if not step.is_expiry and step.revision not in alterations]

    async def standing(self) -> list[Step]:
        """Return the ``steps`` without the changes that an earlier undo has reverted."""
        if self._standing_steps is None:
            steps = await self.steps()
            self._standing_steps = await removals.standing(
                self.rules.trails, steps, self.episodes[0].until, self.rules.turn
            )
        return self._standing_steps

    async def facts(self, step: Step) -> Facts:
        """Return the fields that a change has written, and how, under the names that they have after the undo."""
        if step.after is None:
            return Facts({(): Kind.SET})
        facts = await self.rules.trails.facts_of(self._key, step)
        return self.rules.values.renamed(facts, step.revision)

    # ── the writes to each field ──────────────────────────────────────────────────────────────────────────────

    async def touches(self) -> dict[Path, list[Touch]]:
        """Return the writes to each field, the oldest first. This reads and compares every later state of the pair."""
        if self._touches is not None:
            return self._touches
        self._touches = {}
        values = self.rules.values
        left = {one.after.revision for one in self.episodes if one.after is not None and one.changes_expiry}
        last: Entry | None = None
        after: Any = None
        for step in await self.steps():
            await self.rules.turn()
            before = after if step.before is last else values.whole(step.before)
            last = step.after
            after = values.whole(last)
            # an expiry that an episode has caused is a part of it
            if step.before and (step.creates or step.is_expiry) and step.before.revision not in left:
                self._add((), Touch(step.revision, Kind.SET, before, None, None))
            if not step.is_expiry:
                await self._note(step, before, after)
        if self.rules.follows_writes and self.now is not None and not self.now.revision:
            await self._note_uncommitted(self.now)
        return self._touches

    def _add(self, path: Path, touch: Touch) -> None:
        assert self._touches is not None
        self._touches.setdefault(path, []).append(touch)

    async def _note(self, step: Step, before: Any, after: Any) -> None:
        revision = step.revision
        values = self.rules.values
        facts = await self.facts(step)
        statements = await self.rules.trails.statements(revision)
        if revision in values.alterations and not statements.changes_rows:
            return
        self._note_statements(revision, statements, facts)
        self._casts.update(dict.fromkeys(facts.casts, revision))
        undone = statements.undone
        if undone is not None and not facts.parts and not statements.overwrites:  # only the undo has written this row
            undone = undone._replace(is_whole=True, overwrites=False)
        if undone is None or undone.overwrites:  # otherwise it has written only the parts that differ
            self._coverage.add(revision, facts)
        if step.creates:
            before = write_summaries.unnamed(facts, after)
        changed = set()
        for path, old, new in write_summaries.differences((), before, after):
            changed.add(path)
            if not (cells.is_object(new) and write_summaries.is_made_by_fields(facts, path)):
                kind = write_summaries.kind_of_change(facts, path, old, new)
                # another statement in the transaction of an undo may have added to its result
                self._add(path, Touch(revision, kind, old, new, None if kind is Kind.ADDED else undone))
        for path, kind in facts.parts.items() if undone is None else ():
            if path in changed or kind is Kind.SET_IF_CHANGED:
                continue
            value = cells.at(after, path)
            if cells.is_object(value) or (kind is Kind.SET and changed and values.is_saved_whole(facts)):
                continue
            is_lost = kind is not Kind.SET and cells.is_null(value)  # an addition to NULL is lost
            self._add(path, Touch(revision, Kind.COMPUTED if is_lost else kind, value, value, None))

    async def _note_uncommitted(self, now: Entry) -> None:
        """Add the transaction's own earlier writes. They have no recorded facts yet, so they count as computed."""
        values = self.rules.values
        for last in (await self.rules.trails.of(self._key))[-1:]:
            for path, old, new in write_summaries.differences((), values.whole(last.after), values.present(now)):
                revision = max(last.revision, self.episodes[-1].until) + 1
                self._add(path, Touch(revision, Kind.COMPUTED, old, new, None))

    async def effect(self, path: Path) -> Effect:
        """Sum up the writes to one field, including those to the objects around it."""
        if path not in self._effects:
            touches = await self.touches()
            own = touches.get(path, [])
            # a write that removes or makes an object also decides about the members that it lacks
            if around := [touch for length in range(len(path)) for touch in touches.get(path[:length], ())]:
                revisions = {touch.revision for touch in own}
                others = [one for one in around if one.revision not in revisions or one.after is None]
                own = sorted([*others, *own], key=attrgetter("revision"))
            rules = self.rules
            self._effects[path] = await write_summaries.summed(
                own, self.episodes, rules.turn, with_amounts=rules.merges
            )
        return self._effects[path]

    async def skips(self, path: Path, since: int) -> bool:
        """Return whether the recorded facts alone show that nothing has written a field since a revision."""
        if self._count is None or self._count > _REVIEWED_MAX:
            return False
        rules = self.rules
        changes = await rules.trails.facts.recorded(self._key, since)
        if len(changes) != self._count:
            return False
        for revision, facts in changes:
            renamed = rules.values.renamed(facts, revision)
            if renamed.reaches(path):
                return False
            self._note_statements(revision, await rules.trails.statements(revision), renamed)
        self.skipped.add(path)
        return True

    async def last_save(self, path: Path, *, is_absent: bool) -> int:
        """Return the last write that has covered a part, and that its ``Effect`` does not account for, or 0."""
        if (path, is_absent) not in self._saved:
            revisions = self._coverage.of(path, is_absent=is_absent)
            revisions -= {touch.revision for touch in (await self.touches()).get(path, ())}
            if revisions:
                revisions &= {step.revision for step in await self.standing()}
            self._saved[path, is_absent] = max(revisions, default=0)
        return self._saved[path, is_absent]

    def casts_after(self, path: Path, revision: int) -> list[str]:
        """Return the types to which later additions have cast a field. Call ``touches`` first."""
        return [name for (own, name), last in self._casts.items() if own == path and last > revision]

    def has_named_inside(self, path: Path, revision: int) -> bool:
        """Return whether a write has named something inside a field. Call ``touches`` first."""
        return revision in self._coverage.inside(path)

    def _note_statements(self, revision: int, statements: Statements, facts: Facts) -> None:
        earlier = self._statements.get(id(statements))
        written = set() if earlier is None else earlier.written
        if statements.paths:  # only the targets of statements that read something are reported
            written.update(facts.parts)
        self._statements[id(statements)] = StatementUse(statements, revision, written)

    def statements_after(self, revision: int) -> list[StatementUse]:
        """Return the statements that have written the pair after a revision. Call ``effect`` or ``skips`` first."""
        return [one for one in self._statements.values() if one.last_revision > revision]

    # ── the whole pair, for the report ────────────────────────────────────────────────────────────────────────

    async def is_written(self) -> bool:
        """Return whether the pair was written later, even with the values that it had."""
        now, rules = self.now, self.rules
        if now is not None and now.revision > self.episodes[-1].until and now.revision not in rules.values.alterations:
            return True  # a chosen commit would have been undone by now
        return bool(await self.writes())

    async def revisions(self, columns: Collection[str]) -> tuple[int, ...]:
        """Return the commits that have changed some parts, or without any the pair."""
        if self.now is not None and self._count == 1:
            return (self.now.revision,)
        writes = {step.revision for step in await self.writes()}
        if not columns:
            return tuple(writes)
        names = set(columns)
        found = set()
        for path, touches in (await self.touches()).items():
            await self.rules.turn()
            if any(cells.name_of(path[: length + 1]) in names for length in range(len(path) or 1)):
                found.update([one.revision for one in touches if not is_same_value(one.before, one.after)])
        # without a write, an ALTER has changed them
        return tuple(found & writes or [one for one in self.rules.values.alterations if one > self.episodes[0].until])
