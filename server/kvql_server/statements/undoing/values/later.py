"""Find out what the commits that stay have done to a pair. The three values of a merge do not show all of that.

The history's facts show whether a write has set a part, or has built on its value. ``paths`` decides by them. Then
``judge`` passes them to ``verdicts``, and keeps the worst finding.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvql.language.names import short
from kvql_server.engines.base import Entry, Pause, WholeEntry
from kvql_server.model.facts import Facts, Kind, Path
from kvql_server.model.sameness import is_same_value
from kvql_server.statements.undoing.catalog.catalogs import Sides
from kvql_server.statements.undoing.values import cells, counters, effects, removals, verdicts
from kvql_server.statements.undoing.values.effects import Effect, Touch
from kvql_server.statements.undoing.values.trails import Episode, Statements, Step, Trails, is_successor
from kvql_server.statements.undoing.values.verdicts import Action, Evidence, Finding

if TYPE_CHECKING:
    from kvql_server.statements.undoing.values.value_merge import Documents

_REVIEWED_MAX: Final = 1_000
"""A longer trail is not read only for the sake of a notice."""


class Rules(NamedTuple):
    """How later changes count in one namespace."""

    trails: Trails
    values: Documents
    counters: Collection[str]
    turn: Pause
    keeps: bool
    """Whether the statement has KEEP LATER or MERGE."""
    merges: bool
    is_deep: bool
    """Whether nested objects are merged by their members."""
    follows_writes: bool
    """Whether the transaction has written before the statement. No trail shows these writes."""


class Later:
    """The other changes of one pair. Set ``episode`` to the one that is merged. The trail is read only when needed."""

    episode: Episode

    def __init__(
        self, rules: Rules, key: str, episodes: Sequence[Episode], now: Entry | None, steps: list[Step] | None = None
    ) -> None:
        """Pass the later ``steps`` that stay if they are known."""
        self.rules = rules
        self._key = key
        self._episodes = episodes
        self._now = now
        self._count = self._count_without_trail() if steps is None else None
        self.is_empty = self._count == 0
        """Whether the entries show that nothing has written the pair since."""
        self.finding = verdicts.EXACT
        self.counted: dict[str, Collection[Kind]] = {}
        """The kinds of the later writes to each of the COUNTERS."""
        self._staying = steps
        self._standing_steps: list[Step] | None = None
        self._touches: dict[Path, list[Touch]] | None = None
        self._effects: dict[Path, Effect] = {}
        self._statements: dict[int, tuple[int, Statements]] = {}
        """The different statements of the writes, by their ``id``, each with its last revision."""
        self._coverage = effects.Coverage()
        self._saved: dict[tuple[Path, bool], int] = {}
        self._passed: set[Path] = set()
        """The parts for which ``_passes_over`` is true."""
        self._settled: dict[Path, list[range]] = {}

    # ── reading the trail ─────────────────────────────────────────────────────────────────────────────────────

    def _count_without_trail(self) -> int | None:
        """Return the number of later changes if the entries show it."""
        after, now = self._episodes[0].after, self._now
        if len(self._episodes) > 1 or after is None or now is None or not now.revision:
            return None
        if after.revision == now.revision:
            return 0
        return now.version - after.version if is_successor(after, now) else None

    async def _steps(self) -> list[Step]:
        """Return the changes since the first episode that stay."""
        if self._staying is None:
            trails = self.rules.trails
            first = self._episodes[0]
            steps = []
            if self._count == 1 and self._now is not None and not self.rules.values.alterations:
                steps = [Step(self._now.revision, self._now.updated_at, first.after, self._now)]
            elif not self.is_empty:
                steps = await trails.of(self._key)
            self._staying = [one for one in steps if one.revision > first.until and not trails.is_chosen(one.revision)]
        return self._staying

    async def _writes(self) -> list[Step]:
        """Leave out expiries and changes of columns."""
        alterations = self.rules.values.alterations
        return [step for step in await self._steps() if not step.is_expiry and step.revision not in alterations]

    async def _standing(self) -> list[Step]:
        """Leave out the changes that were undone."""
        if self._standing_steps is None:
            steps = await self._steps()
            self._standing_steps = await removals.standing(
                self.rules.trails, steps, self._episodes[0].until, self.rules.turn
            )
        return self._standing_steps

    async def _statements_of(self, revision: int) -> Statements:
        statements = await self.rules.trails.statements(revision)
        self._statements[id(statements)] = revision, statements
        return statements

    async def _facts(self, step: Step) -> Facts:
        if step.after is None:
            return Facts({(): Kind.SET})
        before = None if step.creates else step.before
        facts = await self.rules.trails.facts.of(self._key, step.revision, before, step.after)
        return self.rules.values.renamed(facts, step.revision)

    async def _all_touches(self) -> dict[Path, list[Touch]]:
        if self._touches is not None:
            return self._touches
        self._touches = {}
        values = self.rules.values
        left = {one.after.revision for one in self._episodes if one.after is not None and one.changes_expiry}
        last: Entry | None = None
        after: Any = None
        for step in await self._steps():
            await self.rules.turn()
            before = after if step.before is last else values.whole(step.before)
            last = step.after
            after = values.whole(last)
            # an expiry that an episode has caused is a part of it
            if step.before and (step.creates or step.is_expiry) and step.before.revision not in left:
                self._add((), Touch(step.revision, Kind.SET, before, None, None))
            if not step.is_expiry:
                await self._note(step, before, after)
        if self.rules.follows_writes and self._now is not None and not self._now.revision:
            await self._note_uncommitted(self._now)
        return self._touches

    def _add(self, path: Path, touch: Touch) -> None:
        assert self._touches is not None
        self._touches.setdefault(path, []).append(touch)

    async def _note(self, step: Step, before: Any, after: Any) -> None:
        revision = step.revision
        values = self.rules.values
        facts = await self._facts(step)
        statements = await self.rules.trails.statements(revision)
        if revision in values.alterations and not statements.changes_rows:
            return
        self._statements[id(statements)] = revision, statements
        undone = statements.undone
        if undone is None or undone.overwrites:  # otherwise it has written only the parts that differ
            self._coverage.add(revision, facts)
        if step.creates:
            before = effects.unnamed(facts, after)
        changed = set()
        for path, old, new in effects.differences((), before, after):
            changed.add(path)
            if not (cells.is_object(new) and effects.is_made_by_fields(facts, path)):
                self._add(path, Touch(revision, effects.kind_of_change(facts, path, old, new), old, new, undone))
        for path, kind in facts.parts.items() if undone is None else ():
            if path in changed or kind is Kind.SET_IF_CHANGED:
                continue
            value = cells.at(after, path)
            if cells.is_object(value) or (kind is Kind.SET and changed and values.is_saved_whole(facts)):
                continue
            is_lost = kind is not Kind.SET and cells.is_null(value)  # an addition to NULL is lost
            self._add(path, Touch(revision, Kind.COMPUTED if is_lost else kind, value, value, None))

    async def _note_uncommitted(self, now: Entry) -> None:
        values = self.rules.values
        for last in (await self.rules.trails.of(self._key))[-1:]:
            for path, old, new in effects.differences((), values.whole(last.after), values.present(now)):
                revision = max(last.revision, self._episodes[-1].until) + 1
                self._add(path, Touch(revision, Kind.COMPUTED, old, new, None))

    async def _effect(self, path: Path) -> Effect:
        if path not in self._effects:
            touches = await self._all_touches()
            own = touches.get(path, [])
            # a write that removes or makes an object also decides about the members that it lacks
            if around := [touch for length in range(len(path)) for touch in touches.get(path[:length], ())]:
                revisions = {touch.revision for touch in own}
                others = [one for one in around if one.revision not in revisions or one.after is None]
                own = sorted([*others, *own], key=attrgetter("revision"))
            rules = self.rules
            self._effects[path] = await effects.summed(own, self._episodes, rules.turn, with_amounts=rules.merges)
        return self._effects[path]

    # ── one part ──────────────────────────────────────────────────────────────────────────────────────────────

    async def kind_at(self, path: Path) -> Kind | None:
        """Return how a part depends on the value that the episode left, or None if nothing has written it."""
        return (await self._effect(path)).kind_after(self.episode.until)

    async def lets_go_back(self, path: Path) -> bool:
        """Return whether a part that has the episode's value simply gets its old one."""
        if self._is_counter(path):
            return await self.counts(path)
        if self._is_too_long() or await self._passes_over(path):
            return True
        until = self.episode.until
        effect = await self._effect(path)
        kind = effect.kind_after(until)
        if self.rules.merges and kind in (Kind.SET, Kind.ADDED):
            return False
        return not (self.rules.keeps and effect.changed > until and self._was_changed_in_place(path))

    async def _passes_over(self, path: Path) -> bool:
        """Return whether the facts alone show that nothing has written a part. This spares reading the trail."""
        if self._count is None or self._count > _REVIEWED_MAX:
            return False
        rules = self.rules
        changes = await rules.trails.facts.recorded(self._key, self.episode.until)
        if len(changes) != self._count:
            return False
        for revision, facts in changes:
            if rules.values.renamed(facts, revision).reaches(path):
                return False
            await self._statements_of(revision)
        self._passed.add(path)
        return True

    def _was_changed_in_place(self, path: Path) -> bool:
        """Return False if an undo has brought a value back, or if it has left and come back with its row."""
        assert self._touches is not None
        ends = {one.revision for one in self._staying or () if one.after is None or one.creates}
        for touch in reversed(self._touches.get(path, ())):
            if touch.revision not in ends and not is_same_value(touch.before, touch.after):
                return touch.undone is None and touch.revision > self.episode.until
        return False

    async def values_at(self, path: Path) -> list[Any]:
        """Return the values that the later writes have given a part, from the oldest on."""
        touches = (await self._all_touches()).get(path, ())
        standing = {step.revision for step in await self._standing() if step.revision > self.episode.until}
        return [touch.after for touch in touches if touch.revision in standing]

    # ── the verdict ───────────────────────────────────────────────────────────────────────────────────────────

    def note(self, finding: Finding) -> None:
        self.finding = self.finding.or_worse(finding)

    async def judge(self, path: Path, action: Action, sides: Sides[Any]) -> None:
        """Note the verdict for a part that a merge has made."""
        if action is Action.RESTORED and self._is_counter(path):
            action = Action.SUBTRACTED
        finding = verdicts.judge(action, await self._evidence(path, action, sides))
        if finding is not verdicts.EXACT:
            self.note(finding.about(short(cells.name_of(path))))

    async def _evidence(self, path: Path, action: Action, sides: Sides[Any]) -> Evidence:
        if path in self._passed:
            return Evidence(is_read=self._is_read(path))
        if action is Action.RESTORED and self._is_too_long():
            return Evidence(Kind.COMPUTED)
        old, written, current = sides
        until = self.episode.until
        effect = await self._effect(path)
        is_read = self._is_read(path)
        if action is Action.SUBTRACTED:
            is_computed = Kind.COMPUTED in effect.kinds and not self._settled[path]
            return Evidence(Kind.COMPUTED if is_computed else Kind.ADDED, is_read)
        kind = effect.kind_after(until)
        if action not in (Action.RESTORED, Action.REPEATED):
            return Evidence(kind, is_read)
        is_saved = await self._last_save(path, is_absent=written is None) > until
        if action is Action.RESTORED:
            return Evidence(kind, is_read, is_saved)
        # an upsert starts a whole value itself
        needs_start = any(one.needs_number and (path or one.updates) for one in self._later_statements())
        if not path and self.episode.before is None and await self.needs_pair():
            needs_start = True  # whatever it computes, an UPDATE would have found no pair or member
        is_refunded = effect.amounts.get(counters.amount(written, old), 0) > until
        return Evidence(
            kind,
            is_read,
            is_saved,
            cancels=kind is Kind.ADDED and (is_refunded or counters.amount(old, current) == 0),
            meets_null=kind is Kind.ADDED and cells.is_null(current),
            lacks_start=cells.is_null(old) and needs_start,
        )

    def _later_statements(self) -> list[Statements]:
        return [one for revision, one in self._statements.values() if revision > self.episode.until]

    def _is_read(self, path: Path) -> bool | None:
        readers = [one for one in self._later_statements() if one.paths]
        if not readers:
            return False
        aliases = self.rules.values.aliases(path)
        readers = [one for one in readers if any(map(one.has_read, aliases))]
        if readers and not any(one.names_read(alias) for one in readers for alias in aliases):
            return None
        return bool(readers)

    async def _last_save(self, path: Path, *, is_absent: bool) -> int:
        """Return the last write that has covered a part, and that its ``Effect`` does not account for, or 0."""
        if (path, is_absent) not in self._saved:
            revisions = self._coverage.of(path, is_absent=is_absent)
            revisions -= {touch.revision for touch in (await self._all_touches()).get(path, ())}
            if revisions:
                revisions &= {step.revision for step in await self._standing()}
            self._saved[path, is_absent] = max(revisions, default=0)
        return self._saved[path, is_absent]

    async def judge_new_object(self, path: Path) -> None:
        """Note the verdict for an object that the episode has made, and that stays for the sake of later members."""
        if not await self.would_create(path):
            self.note(verdicts.doubt(f"{short(cells.name_of(path))} would not exist without the undone commits"))

    async def judge_whole(self) -> None:
        """Note the verdict for a pair that goes back as a whole."""
        if self.is_empty:
            return
        alterations = self.rules.values.alterations
        for step in reversed(await self._standing()):
            if step.revision > self.episode.until and not step.is_expiry and step.revision not in alterations:
                self.note(verdicts.doubt(f"it {verdicts.OVERWRITTEN}", is_evident=self._now is not None))
                return

    async def judge_expiry(self, now: Entry) -> None:
        """Note the verdict for a time to live that goes back. EXPIRE, PERSIST or UPSERT may have meant this one."""
        for step in await self._following():
            await self.rules.turn()
            facts = await self._facts(step)
            if not facts.parts or (facts.assigns(()) and now.expires_at is None):
                self.note(verdicts.doubt(f"its time to live {verdicts.OVERWRITTEN}"))
                return

    async def was_removed(self, time: int) -> bool:
        """Return whether an absent pair has existed since the episode, and was removed on purpose."""
        steps = await self._standing()
        return await removals.last_intended(self.rules.trails, steps, time, self.rules.turn) > self.episode.until

    # ── pairs and objects that later writes make ──────────────────────────────────────────────────────────────

    async def _following(self) -> list[Step]:
        return [step for step in await self._writes() if step.revision > self.episode.until]

    async def blank(self) -> Entry | None:
        """If a write of single parts has made a deleted pair anew, return the pair without these parts. A merge can
        take that for the state that the episode left."""
        steps = await self._following()
        if not steps or (made := steps[0].after) is None or not steps[0].creates:
            return None
        if any(revision > self.episode.until for revision in self.rules.values.alterations):
            return None
        facts = await self._facts(steps[0])
        if facts.earlier_key or await self.kind_at(()) in (Kind.SET, Kind.COMPUTED):
            return None
        value = cells.as_value(effects.unnamed(facts, cells.as_part(made.value)))
        return WholeEntry(value, made.revision, 0, made.created_at, 0, "", "", None)

    async def needs_pair(self) -> bool:
        """Return whether the first later write is an UPDATE, which would not have made the pair."""
        steps = await self._following()
        return bool(steps) and (await self.rules.trails.statements(steps[0].revision)).updates

    async def would_create(self, path: Path) -> bool:
        """Return whether MERGE can tell what the later writes would have made of an object that did not exist."""
        if not self.rules.merges or not (steps := await self._following()):
            return False
        if not path and await self.needs_pair():
            return False
        for step in steps:
            await self.rules.turn()
            if not effects.is_made_by_fields(await self._facts(step), path):
                return False
        return True

    # ── COUNTERS ──────────────────────────────────────────────────────────────────────────────────────────────

    def _is_counter(self, path: Path) -> bool:
        return len(path) < 2 and cells.name_of(path) in self.rules.counters

    async def counts(self, path: Path) -> bool:
        """Return whether COUNTERS names a part, and no earlier undo has subtracted the episode's difference."""
        if not self._is_counter(path):
            return False
        if path not in self._settled:
            self._settled[path] = await self._undone_ranges(path)
            self.counted[cells.name_of(path)] = (await self._effect(path)).kinds
        return not any(self.episode.until in one for one in self._settled[path])

    async def _undone_ranges(self, path: Path) -> list[range]:
        whole = self.rules.values.whole
        standing: list[range] = []
        found = []
        for touch in reversed((await self._all_touches()).get(path, ())):
            if touch.undone is None or any(touch.revision in one for one in standing):
                continue
            undone = touch.undone.revisions
            standing.append(undone)
            rest = counters.added(touch.before, touch.after)
            covered = [one for one in self._episodes if one.until in undone]
            for episode in covered:
                await self.rules.turn()
                taken = counters.added(cells.at(whole(episode.after), path), cells.at(whole(episode.before), path))
                rest = counters.difference(rest, taken)
            if covered and rest == 0:  # otherwise its WHERE has chosen other commits
                found.append(undone)
        return found

    # ── the whole pair, for the report ────────────────────────────────────────────────────────────────────────

    def _is_too_long(self) -> bool:
        return not self.rules.keeps and (self._count or 0) > _REVIEWED_MAX

    async def is_written(self) -> bool:
        """Return whether the pair was written later, even with the values that it had."""
        now, rules = self._now, self.rules
        if now is not None and now.revision > self._episodes[-1].until and now.revision not in rules.values.alterations:
            return True  # a chosen commit would have been undone by now
        return bool(await self._writes())

    async def revisions(self, columns: Collection[str]) -> tuple[int, ...]:
        """Return the commits that have changed some parts, or without any the pair."""
        if self._now is not None and self._count == 1:
            return (self._now.revision,)
        writes = {step.revision for step in await self._writes()}
        if not columns:
            return tuple(writes)
        names = set(columns)
        found = set()
        for path, touches in (await self._all_touches()).items():
            await self.rules.turn()
            if any(cells.name_of(path[: length + 1]) in names for length in range(len(path) or 1)):
                found.update([one.revision for one in touches if not is_same_value(one.before, one.after)])
        # without a write, an ALTER has changed them
        return tuple(found & writes or [one for one in self.rules.values.alterations if one > self._episodes[0].until])
