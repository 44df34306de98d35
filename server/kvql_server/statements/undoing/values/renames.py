"""Undo renames by moving the current value of each pair back, with its expiry time and members.

The ordinary merge looks at one key at a time. That is right as long as nobody else has written the keys of a rename.
Otherwise this module takes over all the keys that the renames connect. Each pair (``lifelines``) is merged like any
other row, and goes to the key of its last rename that stays. If that key is in use, the pair stays where it is.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final
from uuid import uuid4

from kvql_server.collections import heads, kinds
from kvql_server.collections.heads import Head
from kvql_server.engines.base import Entry
from kvql_server.model import write_metadata
from kvql_server.model.sameness import is_same_value
from kvql_server.model.validation import is_head
from kvql_server.statements.show_history.undone import Request
from kvql_server.statements.undoing import findings
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Conflict, Report
from kvql_server.statements.undoing.values import lifelines
from kvql_server.statements.undoing.values.lifelines import Lifeline, Moves
from kvql_server.statements.undoing.values.namespace_undo import PairUndo, Undos
from kvql_server.statements.undoing.values.pairs import GONE
from kvql_server.statements.undoing.values.replay import KEEPING, Plan, RowMerge
from kvql_server.statements.undoing.values.trails import Place, Step, Trails
from kvql_server.statements.undoing.values.value_merge import Outcome

_STEP_BYTES: Final = 300


@dataclass(eq=False)
class _Placement:
    """Where a pair goes. Without a ``plan``, it stays exactly as it is."""

    line: Lifeline
    plan: Plan | None
    home: Place | None
    """Its place before the last undos, or None if it didn't exist then."""
    target: Place
    exists: bool
    is_merged: bool = True
    outcome: Outcome | None = None
    merge: RowMerge | None = None


class Renames:
    def __init__(self, commits: Commits, report: Report, undos: Undos, relations: Sequence[Relation]) -> None:
        self._commits = commits
        self._work = commits.work
        self._report = report
        self._undos = undos
        self._names = {one.storage: one.name for one in relations if not (one.record.fields or one.record.query)}
        self.tables: dict[str, PairUndo] = {}
        """The namespaces that take part, by their storages."""

    async def run(self, written: Sequence[PairUndo]) -> None:
        starts = [undo for undo in written if undo.id[0] in self._names and undo.id in self._commits.written]
        starts = [undo for undo in starts if self._report.withdrawn or undo.may_have_later_writes]
        self.tables = {undo.id[0]: undo for undo in starts}
        if not (moves := await self._read_moves()):
            return
        groups = await self._groups(moves, starts)
        trails: dict[Place, list[Step]] = {}
        readers = {storage: Trails(self._commits, storage, undo.since) for storage, undo in self.tables.items()}
        for storage, key in sorted([place for group in groups for place in group]):
            await self._work.turn()
            trails[storage, key] = await readers[storage].with_own_write(key)
            self._work.take(_STEP_BYTES * len(trails[storage, key]))
        undos = {*self._commits.requests.undos}
        if not self._commits.follows_writes:
            undos.add(self._commits.requests.uncommitted)
        for group in groups:
            await self._work.turn()
            own = {place: trails[place] for place in group if trails[place]}
            is_plain = all(self._commits.is_plain(step.revision) for steps in own.values() for step in steps)
            if not is_plain or any(self.tables[storage].is_kept(key) for storage, key in group):
                await self._undo(list(own), lifelines.join(own, moves, undos))
        for undo in self.tables.values():
            await undo.end_page()

    async def _read_moves(self) -> Moves:
        moves: Moves = {}
        for undo in (waiting := list(self.tables.values())):  # the list grows
            found = await lifelines.read_moves(self._commits, undo.id[0], undo.since, self._names)
            moves |= found
            for storage in {place[0] for (_, old), new in found.items() for place in (old, new)} - self.tables.keys():
                other = await self._undos.named(self._names[storage])
                assert other is not None
                self.tables[storage] = other
                waiting.append(other)
        return moves

    async def _groups(self, moves: Moves, starts: Sequence[PairUndo]) -> list[list[Place]]:
        """Return the groups of places that renames connect, if the statement has to do with one of them."""
        neighbours = defaultdict[Place, list[Place]](list)
        async for piece in self._work.pieces(list(moves.items())):
            for (_, old), new in piece:
                neighbours[old].append(new)
                neighbours[new].append(old)
        groups = []
        written = await self._written_later(starts)
        for undo in starts:
            async for page in undo.changed_keys():
                for start in [(undo.id[0], key) for key in page]:
                    group = [start] if start in neighbours else []
                    for place in group:  # the list grows
                        group += [other for other in neighbours.pop(place, ()) if other in neighbours]
                    if group and (written is None or not written.isdisjoint(group)):
                        groups.append(sorted(set(group)))
        return groups

    async def _written_later(self, starts: Sequence[PairUndo]) -> set[Place] | None:
        """Return the places that were written after a plain range of commits, or None for any other selection."""
        commits = self._commits
        is_shared = any(undo.has_earlier_undos for undo in starts)
        if commits.is_mixed or commits.transaction.writes or is_shared or self._report.withdrawn:
            return None
        newest = commits.transaction.snapshot.revision
        found: set[Place] = set()
        for undo in starts:
            async for change in commits.changes_between(undo.id[0], commits.last, newest):
                self._work.take(_STEP_BYTES)
                found.add((undo.id[0], change.key))
        return found

    # ── deciding ──────────────────────────────────────────────────────────────────────────────────────────────

    async def _undo(self, places: list[Place], lines: list[Lifeline]) -> None:
        present: dict[Place, Entry | None] = {}
        for storage, key in places:
            self.tables[storage].renamed.add(key)
            [present[storage, key]] = await self.tables[storage].present([key])
            self.tables[storage].removes = True
        for line in lines:
            for storage, key in [line.places[revision] for revision in _moves(line)]:
                self.tables[storage].moved.add(key)
        placements = [await self._place(line) for line in lines]
        while (blocked := self._first_blocked(placements, present)) is not None:
            self._keep(blocked)
        await self._write(placements, present)

    async def _place(self, line: Lifeline) -> _Placement:
        commits = self._commits
        plan = self.tables[line.place[0]].planner.plan(line.trail, line.places)
        exists = _exists(line.entry, commits)
        unchanged = _Placement(line, None, line.place if exists else None, line.place, exists)
        if plan is None:
            return unchanged
        if not all(self.tables[storage].may_write(key) for storage, key in line.places.values()):
            known = next(place for place in line.places.values() if self.tables[place[0]].may_write(place[1]))
            self._skip(plan, known, "it was deleted later")  # the user must not learn where it went
            return unchanged
        start = line.places[max([one for one in line.places if one < plan.trail[0].revision])]
        moves = [one for one in _moves(line) if one >= plan.trail[0].revision and one not in plan.rewound]
        staying = [one for one in moves if one not in plan.reverted]
        target = line.places[staying[-1]] if staying else start
        home = line.places[plan.writes[-1].revision] if plan.writes else start
        existed = _exists(plan.base, commits)
        placement = _Placement(line, plan, home if existed else None, target, existed)
        writes = [step for step in plan.writes if step.revision not in plan.reverted]
        if any(self.tables[storage].is_kept(key) for storage, key in line.places.values()):
            self._leave(plan)
        elif staying and plan.trail[0].creates and plan.trail[0].revision in plan.reverted and existed:
            self._skip(plan, home, "it was renamed later")
        elif plan.has_head:
            placement.exists = (writes[-1].after if writes else plan.trail[0].before) is not None
            placement.exists |= bool(writes) and any(one.before is not None for one in plan.reverted.values())
            return placement
        else:
            return await self._merged(placement, plan)
        placement.target = home
        placement.is_merged = False
        return placement

    async def _merged(self, placement: _Placement, plan: Plan) -> _Placement:
        storage, key = placement.target
        base = plan.base if placement.home else None
        placement.merge, placement.outcome = await self.tables[storage].merge_plan(key, plan, base, None)
        if (outcome := placement.outcome) is not None:
            has_expired = outcome.expires_at is not None and outcome.expires_at <= self._commits.transaction.time
            placement.exists = outcome.value is not GONE and not has_expired
            self._report.expired += has_expired
        return placement

    def _first_blocked(self, placements: list[_Placement], present: Mapping[Place, Entry | None]) -> _Placement | None:
        """Return a pair that can't get its key. With DO UPDATE, remove the pair that is in its way instead."""
        holders: dict[Place, _Placement] = {}
        # a pair that stays where it is has the first claim, and then the pair that was written last
        by_age = sorted(placements, key=_last_write, reverse=True)
        for placement in sorted([one for one in by_age if one.exists], key=self._claim):
            holder = holders.setdefault(placement.target, placement)
            if holder is placement:
                continue
            assert placement.plan is not None
            if _is_removed_later(placement.plan):  # at most a few of its members would have come back
                self._leave(placement.plan)
                return placement
            request = self._request_of(placement.plan)
            request = request if _last_write(holder) < request.undo else request._replace(choice=KEEPING.choice)
            now = present[placement.target]
            revisions = [] if now is None else [now.revision]
            reason = findings.KEY_REUSED.reason
            if placement.home is not None and placement.home != placement.target:
                reason += f", and the renamed pair is {self._conflict(placement.home).place}"
            conflict = self._conflict(placement.target, reason)._replace(revisions=revisions)
            if not self._report.overwrites(conflict, now and heads.summary(now.value), request):
                self._leave(placement.plan, _moves(placement.line) if placement.home else None)
                return placement
            holder.exists = False
            holders[placement.target] = placement
        return None

    def _claim(self, placement: _Placement) -> int:
        """Rank the claim of a pair to its target. The lowest number wins."""
        if placement.home != placement.target:
            return 2
        return 0 if self._present_place(placement.line) == placement.target else 1

    def _present_place(self, line: Lifeline) -> Place | None:
        return line.place if _exists(line.entry, self._commits) else None

    def _keep(self, placement: _Placement) -> None:
        if placement.home == placement.target:  # an undo has freed this key, and another pair has taken it since
            placement.home = self._present_place(placement.line)
        placement.exists = placement.home is not None
        placement.target = placement.home or placement.target
        if not placement.exists:
            placement.merge = None
        self._report.has_skipped_rows = True

    def _request_of(self, plan: Plan) -> Request:
        standing = self._commits.requests.standing
        return max([standing[step.revision] for step in plan.trail if step.revision in standing], default=KEEPING)

    def _conflict(self, place: Place, reason: str = "") -> Conflict:
        return Conflict(self._names[place[0]], reason, place[1])

    def _report_later_writes(self, placement: _Placement) -> None:
        """Name both keys of a pair that was written after its rename, because a program may still use the new one."""
        plan = placement.plan
        if plan is None or not placement.is_merged:
            return
        moves = [one for one in _moves(placement.line) if one in plan.reverted]
        if not any(self._report.is_own(plan.reverted[one].request) for one in moves):
            return
        later = [step for step in plan.writes if step.revision > moves[0] and step.revision not in plan.reverted]
        old = plan.places[max([one for one in plan.places if one < moves[0]])]
        if later and plan.places[later[-1].revision] != old:
            place = self._conflict(plan.places[later[-1].revision]).place
            deed = "removed" if later[-1].after is None else "written"
            self._report.renamed.add(self._conflict(old, f"it was {deed} later as {place}"))

    def _skip(self, plan: Plan, place: Place, reason: str) -> None:
        self._report.skip(self._conflict(place, reason), None, self._request_of(plan))
        self._leave(plan)

    def _leave(self, plan: Plan, revisions: Sequence[int] | None = None) -> None:
        """Note that some changes to a pair stay in effect, or by default all."""
        for (_, old), (revision, new) in pairwise(plan.places.items()):
            if revision in plan.reverted and (revisions is None or revision in revisions):
                for storage, key in {old, new}:
                    self._report.unreverted.add_row(storage, key, [plan.reverted[revision]])

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    async def _write(self, placements: list[_Placement], present: Mapping[Place, Entry | None]) -> None:
        holders = {one.target: one for one in placements if one.exists}
        replays = {
            place: await self.tables[place[0]].read_collection(place[1], one.plan)
            for place, one in holders.items()
            if one.plan is not None and one.plan.has_head
        }
        await self._move_collections([one for one in holders.values() if one.line.place != one.target])
        for place, now in present.items():
            storage, key = place
            undo = self.tables[storage]
            holder = holders.get(place)
            if holder is None:
                undo.write(key, now, Outcome(GONE))
            elif place in replays:
                is_new = now is not None if holder.line.entry is None else holder.line.place != place
                await undo.replay_collection(key, replays[place], now, is_merged=holder.is_merged, is_new=is_new)
            elif holder.plan is not None:
                await self._write_pair(holder, holder.plan, now)
        for one in placements:
            self._report_later_writes(one)
            if one.merge is not None and not one.exists:
                await self.tables[one.target[0]].report_merge(one.target[1], one.merge, is_written=False)

    async def _write_pair(self, placement: _Placement, plan: Plan, now: Entry | None) -> None:
        storage, key = placement.target
        undo = self.tables[storage]
        line = placement.line
        base = plan.base
        outcome = placement.outcome or (Outcome(None) if base is None else Outcome(base.value, base.expires_at))
        facts = ""
        if line.entry is not None and line.place != placement.target and line.place[0] == storage:
            is_kept = is_same_value(line.entry.value, outcome.value)
            facts = write_metadata.with_earlier_key(write_metadata.KEPT if is_kept else "", line.place[1])
        is_other = now is not None and (line.entry is None or line.place != placement.target)
        remark = None
        if placement.merge is not None:
            remark = await undo.report_merge(key, placement.merge, is_written=placement.outcome is not None)
        replaces = is_other or (outcome.replaces and now is not None)
        undo.write(key, now, outcome._replace(replaces=replaces), remark, facts)

    async def _move_collections(self, placements: list[_Placement]) -> None:
        """Copy each collection to its target before another one overwrites it."""
        waiting = {one.line.place: one for one in placements if one.line.entry and is_head(one.line.entry.value)}
        spares = []
        while waiting:
            ready = [place for place, one in waiting.items() if one.target not in waiting]
            for source in ready:
                placement = waiting.pop(source)
                await self._copy(placement.line, source, placement.target)
            if not ready:  # some collections swap their keys
                source = next(iter(waiting))
                spares.append((source[0], uuid4().hex))
                waiting[spares[-1]] = waiting.pop(source)
                await self._copy(waiting[spares[-1]].line, source, spares[-1])
        for storage, key in spares:
            self._commits.transaction.delete(self._names[storage], key, effect=None)

    async def _copy(self, line: Lifeline, source: Place, target: Place) -> None:
        assert line.entry is not None
        commits = self._commits
        undo = self.tables[source[0]]
        kind = kinds.CLASSES[Head.of(line.entry.value).kind]
        collection = kind(commits.transaction, commits.call, undo.name, source[1], undo.target, line.entry)
        old_key = line.place[1] if line.place[0] == target[0] else ""
        facts = write_metadata.with_earlier_key(write_metadata.KEPT, old_key) if old_key else ""
        await kinds.copy(collection, self._names[target[0]], target[1], facts)


def _exists(entry: Entry | None, commits: Commits) -> bool:
    return entry is not None and (entry.expires_at is None or entry.expires_at > commits.transaction.time)


def _moves(line: Lifeline) -> list[int]:
    return [revision for (_, old), (revision, new) in pairwise(line.places.items()) if old != new]


def _last_write(placement: _Placement) -> int:
    steps = placement.line.trail if placement.plan is None else placement.plan.writes
    return steps[-1].revision if steps else 0


def _is_removed_later(plan: Plan) -> bool:
    staying = [step for step in plan.writes if step.revision not in plan.reverted]
    return plan.has_head and bool(staying) and staying[-1].after is None
