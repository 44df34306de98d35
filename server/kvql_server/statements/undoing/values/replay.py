"""Compute a row from its history, without the writes of undos and without the requested commits.

The writes of earlier undos are *rewound*: they are left out, and their requests are merged again. If nobody has written
the row since those undos, this is exactly the merge of a single undo.

Otherwise the undos divide the row's trail into *segments*, which are merged from the oldest on. The writes of a segment
were made on the row as the undos before it had left it. If the merge now gives another row at that point, the
difference is one more episode, which these writes follow like any other mistake::

    5  n = 100         6  n + 50, requested     7  n + 10     8  undo of 6: 110     9  n + 1: 111
    after the request for 7, the first segment gives 100, so the second one takes back 100 → 110, and gives 101

Some undos can't be rewound: those of older releases, those that share a table with other writes of their transaction,
and those whose commits or columns are gone. The last one is a *barrier*. Up to there, undos count as ordinary writes,
and what they have reverted is never reverted again.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import cached_property
from itertools import groupby, pairwise
from typing import Final, NamedTuple, TypeAlias

from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.base import Entry, WholeEntry
from kvql_server.model.validation import is_head
from kvql_server.sql.history.recorded import Recorded, statements_of
from kvql_server.sql.history.undo_records import Choice
from kvql_server.statements.show_history.undone import Request
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.values import removals, write_summaries
from kvql_server.statements.undoing.values.later import Later
from kvql_server.statements.undoing.values.merge_rules import Rules
from kvql_server.statements.undoing.values.pair_history import PairHistory
from kvql_server.statements.undoing.values.pairs import GONE, PairMerge, entry_after
from kvql_server.statements.undoing.values.trails import (
    EXPIRY,
    Episode,
    Place,
    Step,
    Trails,
    is_collection,
    is_same_state,
)
from kvql_server.statements.undoing.values.value_merge import Documents, Outcome

_ON: Final = pb.RestoreRevisionCommand
KEEPING: Final = Request(0, Choice(_ON.MERGE))
"""Applies to the writes after a request, which are always kept."""
Merges: TypeAlias = Sequence[tuple[Episode, Documents]]


class Plan(NamedTuple):
    """What becomes of each change of a row. All that are neither reverted nor rewound stay."""

    trail: list[Step]
    reverted: dict[int, Episode]
    rewound: set[int]
    barrier: int
    places: Mapping[int, Place]
    """For a renamed pair, its storage and key after each revision. The revision 0 stands for the start."""

    @property
    def writes(self) -> list[Step]:
        return [step for step in self.trail if step.revision not in self.rewound]

    @property
    def base(self) -> Entry | None:
        """The row before the undos at the end of its trail."""
        writes = self.writes
        return writes[-1].after if writes else self.trail[0].before

    @property
    def has_head(self) -> bool:
        return any(is_collection(step.before) or is_collection(step.after) for step in self.trail)


class Planner:
    """Makes the plans for the rows of one table, and for the members of its collections."""

    def __init__(self, commits: Commits, table: Relation, values: Documents, kept_after: int, altered: int) -> None:
        """The trails are complete after the revision ``kept_after``. No undo up to ``altered`` can be rewound."""
        self._commits = commits
        self._requests = commits.requests
        self._table = table
        self._values = values
        self._kept_after = kept_after
        self._altered = altered
        self._is_rewindable: dict[int, bool] = {}

    @cached_property
    def _last_undo(self) -> dict[int, int]:
        """For each commit, the newest undo that has merged it."""
        found: dict[int, int] = {}
        for undo in sorted(self._requests.undos, reverse=True):
            newest = found.get(undo, undo)
            for revision in self._requests.undos[undo].mentioned:
                if found.get(revision, 0) < newest:
                    found[revision] = newest
        return found

    def is_shared(self, steps: Iterable[Step]) -> bool:
        """Return whether an earlier undo has had to do with a row."""
        return any(step.revision in self._last_undo or step.revision in self._requests.undos for step in steps)

    def plan(
        self, steps: list[Step], places: Mapping[int, Place] | None = None, head: Plan | None = None
    ) -> Plan | None:
        """Return None if the statement has nothing to do with a row. For a member, pass the plan of its ``head``."""
        steps, restored_to, restore = self._without_restores(steps)
        revisions = {step.revision for step in steps}
        undos = [step for step in steps if self._is_undo_write(step.revision, revisions)]
        if places or (head is not None and head.places):  # an undo may have written this pair for the sake of another
            alone = {one for one in revisions if one in self._requests.undos and not self._other_writes(one)}
            undos = [step for step in steps if step.revision in alone or step in undos]
        rewindable = {step.revision for step in undos if self._can_rewind(step.revision)}
        if head is not None:
            rewindable &= head.rewound
        elif len({storage for storage, _ in (places or {}).values()}) > 1:  # the other namespace may have other writes
            rewindable = {undo for undo in rewindable if not self._other_writes(undo)}
        standing = self._requests.standing
        if restore:
            standing = self._requests.standing_without(range(restored_to + 1, restore + 1))
        ordinary = [
            step.revision for step in undos if step.revision not in rewindable and step.revision not in standing
        ]
        barrier = max([restored_to, *ordinary])
        rewound = {revision for revision in rewindable if revision > barrier}
        first = self._first_involved(steps, is_renamed=bool(places)) if head is None else head.trail[0].revision
        if not (steps := [step for step in steps if 0 < first <= step.revision]):
            return None
        is_written = steps[-1].revision == self._requests.uncommitted and steps[-1].revision not in rewound
        settled = set[int]() if places or head is not None else self._settled(steps)
        rewound -= settled
        reverted = {}
        for step in steps:
            request = standing.get(step.revision)
            if request is None or step.revision in rewound or step.revision in settled:
                continue
            if not self._is_due(step, request, is_written=is_written, has_undos=bool(undos)):
                continue
            fields = self._reverted_fields(step, undos, barrier, revisions) if step.revision <= barrier else frozenset()
            if request.undo <= max(barrier, self._altered) and request.undo != self._requests.own:
                request = KEEPING  # no segment ends at this request
            if fields is not None:
                since = step.revision - 1
                revision = step.revision
                reverted[revision] = Episode(step.before, step.after, since, revision, step.time, fields, request)
        return Plan(steps, reverted, rewound, max(barrier, self._altered), places or {})

    def _settled(self, steps: list[Step]) -> set[int]:
        """Return the changes between an insertion and a deletion that both stay, if their undos came in between too.

        Merging these again can't change the row, but would divide its trail at a time when its key was in use.
        """
        requests = self._requests
        revisions = {step.revision for step in steps}
        found: set[int] = set()
        for start, end in pairwise([at for at, step in enumerate(steps) if step.creates or step.after is None]):
            first, last = steps[start], steps[end]
            if first.after is None or last.after is not None or is_head(first.after.value):
                continue
            inside = {step.revision for step in steps[start + 1 : end]}
            undos = inside & requests.undos.keys()
            if (
                all(self._commits.stays(one.revision) for one in (first, last))
                and all(requests.standing[one].undo in undos for one in inside if one in requests.standing)
                and all(requests.reached_by(undo) & revisions <= inside for undo in undos)
                and not any(one in requests.left for one in inside)
            ):
                found |= inside
        return found

    def _without_restores(self, steps: list[Step]) -> tuple[list[Step], int, int]:
        """Leave out each ``RESTORE … AS OF`` that has gone back past an undo, and the changes that it has removed.

        Also return the revision to which the newest one went back, and its own.
        """
        requests = self._requests
        found = 0, 0
        for restore, since in sorted(requests.restores.get(self._table.storage, {}).items(), reverse=True):
            removed = [step for step in steps if since < step.revision <= restore]
            if not removed or removed[-1].revision != restore or restore in requests.standing:
                continue
            passes_undo = any(since < undo <= restore for undo in requests.undos)
            if passes_undo and is_same_state(removed[0].before, removed[-1].after):
                steps = [step for step in steps if not since < step.revision <= restore]
                found = found if found[1] else (since, restore)
        return steps, *found

    def _is_undo_write(self, revision: int, revisions: set[int]) -> bool:
        requests = self._requests
        if revision == requests.uncommitted and self._can_rewind(revision):
            return True  # perhaps by a newer part of this statement
        return revision in requests.undos and not requests.reached_by(revision).isdisjoint(revisions)

    def _can_rewind(self, undo: int) -> bool:
        if undo not in self._is_rewindable:
            record = self._requests.undos.get(undo)
            is_complete = record is None or (record.is_repeatable and record.oldest > self._kept_after)
            self._is_rewindable[undo] = is_complete and undo > self._altered and not self._shares_table(undo)
        return self._is_rewindable[undo]

    def _other_writes(self, undo: int) -> list[Recorded]:
        lines = self._requests.lines.get(undo, self._commits.open_lines)
        return [write for write in statements_of(lines) if not write.undone]

    def _shares_table(self, undo: int) -> bool:
        """Return whether a commit has statements other than undos that may have written the table."""
        writes = self._other_writes(undo)
        tables = self._commits.catalogs.now.live.values() if writes else ()
        others = {one.name for one in tables if one.id != self._table.id and one.record.view is None}
        may_cascade = bool(self._table.record.foreign_keys) and any(one.deletes or one.updates for one in writes)
        return may_cascade or any(not write.names or not others.issuperset(write.names) for write in writes)

    def _first_involved(self, steps: list[Step], *, is_renamed: bool) -> int:
        """Return the oldest change to merge, or 0. Changes that were undone before it was made are settled."""
        # an undo may have turned one pair into another, so all pairs that share their keys are rewound together
        involved = [
            one for one in steps if self._commits.visits(one.revision) or (is_renamed and self.is_shared([one]))
        ]
        first = involved[0].revision if involved else 0
        for step in reversed(steps):
            if step.revision < first <= self._last_undo.get(step.revision, 0):
                first = step.revision
        return first

    def _is_due(self, step: Step, request: Request, *, is_written: bool, has_undos: bool) -> bool:
        """Return whether this part of the statement reverts a requested change."""
        commits = self._commits
        revision = step.revision
        # A restored constraint is checked in its own part, so earlier requests can't wait for an older one. That part
        # rewinds this write, and so doesn't revert them twice.
        is_urgent = commits.is_only_definer and self._can_rewind(self._requests.uncommitted)
        if request.undo == self._requests.own or (commits.is_chosen(revision) and not is_urgent):
            # an older part follows, and the writes of a newer part stay unless they are rewound
            return commits.before < revision and (revision <= commits.last or not is_written)
        if self._table.storage in self._requests.undos[request.undo].dropped:
            return False  # RESTORE NAMESPACE has brought the table back
        if self._altered >= self._requests.uncommitted and (revision > commits.last or commits.has_other_parts):
            return False  # the merge only knows the columns of this part
        # without the commit's other rows, this might be half of a move
        return revision not in commits.held_back or has_undos or not (step.creates or step.after is None)

    def _reverted_fields(self, step: Step, undos: list[Step], barrier: int, row: set[int]) -> frozenset[str] | None:
        """Return the fields of a change that the undos up to a barrier have reverted, or None if nothing is left."""
        requests = self._requests
        revision = step.revision
        then = requests.standing_at(barrier)
        if step in undos and revision not in then:
            # this write is only taken back for the sake of a commit that is no longer requested
            withdrawn = [one for one in requests.reached_by(revision) & row if one not in requests.undos]
            return frozenset() if any(one in then and one not in requests.standing for one in withdrawn) else None
        writes = [one for one in undos if one.revision <= barrier and revision in requests.reached_by(one.revision)]
        if revision not in then or not writes:
            return frozenset()
        if is_collection(step.before) or is_collection(step.after):  # the trails of its members decide
            return frozenset() if revision in requests.left else None
        fields = set()
        for one in writes:
            if one.before is None or one.after is None or one.creates or step.creates or step.after is None:
                return None
            parts = write_summaries.differences((), self._values.whole(one.before), self._values.whole(one.after))
            fields.update([".".join(path) for path, _, _ in parts])
            if one.before.expires_at != one.after.expires_at:
                fields.add(EXPIRY)
        return None if "" in fields else frozenset(fields)

    def fused_episodes(self, plan: Plan, *, until: int) -> list[Episode]:
        """Return the episodes of a head or member up to a revision. Rewound writes are reverted like the others."""
        steps = [step for step in plan.trail if step.revision <= until]
        staying = {step.revision for step in steps} - plan.rewound - plan.reverted.keys()
        last_staying = max(staying, default=0)
        found = []
        for is_staying, run in groupby(steps, lambda step: step.revision in staying):
            if not is_staying:
                first, *_ = own = list(run)
                revisions = tuple([step.revision for step in own if step.revision in self._requests.standing])
                request = max([self._requests.standing[one] for one in revisions], default=KEEPING)
                request = request if request.undo > last_staying else KEEPING
                episode = Episode(first.before, own[-1].after, first.revision - 1, own[-1].revision, first.time)
                found.append(episode._replace(request=request, revisions=revisions))
        return [episode for episode in found if not episode.is_void]


class Verdict(NamedTuple):
    """The merge of the episodes that share a choice."""

    request: Request
    episodes: list[Episode]
    now: Entry | None
    outcome: Outcome | None
    later: Later


class RowMerge:
    """Merges one row, and keeps the verdicts for the report. Raises an ``Error`` if the row doesn't fit the target."""

    def __init__(self, commits: Commits, key: str, rules: Callable[[Choice], Rules]) -> None:
        self._commits = commits
        self._key = key
        self._rules = rules
        self.verdicts: list[Verdict] = []
        self.later: Later | None = None
        """The history that the merge has looked at last."""

    async def of_episodes(self, merges: Merges, now: Entry | None, steps: list[Step] | None) -> Outcome | None:
        """Merge a row that no earlier undo has had to do with. Return None if it stays as it is."""
        request = self._commits.request
        rules = self._rules(request.choice)
        return await self._merge(request, rules, merges, now, steps, self._commits.transaction.time)

    async def of_plan(
        self, plan: Plan, base: Entry | None, merger: Callable[[Episode], Awaitable[Documents]]
    ) -> Outcome | None:
        """Merge a row with all requests. Return None if it stays at ``base``, its state before the last undos."""
        rules = self._rules(KEEPING.choice)
        requested = [one.request.undo for one in plan.reverted.values() if one.request is not None]
        ends = sorted([one for one in (*requested, *plan.rewound) if one > plan.barrier])
        segments = [list(steps) for _, steps in groupby(plan.writes, lambda step: bisect_right(ends, step.revision))]
        state = rules.values.current(plan.trail[0].before)
        replaces = False
        for number, steps in enumerate(segments, 1):
            episodes = [plan.reverted.get(step.revision) for step in steps]
            if number > 1 and (difference := self._difference(plan, state, steps[0], rules.values)):
                episodes.insert(0, difference)
            is_last = number == len(segments)
            time = self._commits.transaction.time if is_last else segments[number][0].time
            state = base if is_last else rules.values.current(steps[-1].after)
            state = None if removals.has_expired(state, time) else state
            trails = rules.trails.showing({self._key: steps}, {self._key: plan.reverted.keys()}, plan.places)
            count = len(self.verdicts)
            for _, group in groupby(_fused(episodes, rules.values.alterations)[::-1], _choice_of):
                own = list(group)[::-1]
                staying = [one for one in steps if one.revision > own[0].until and one.revision not in plan.reverted]
                merges = [(episode, await merger(episode)) for episode in own]
                is_unwritten = not staying and count == len(self.verdicts)
                outcome = await self._merge_group(trails, merges, state, None if is_unwritten else staying, time)
                if outcome is not None:
                    replaces |= is_last and outcome.replaces
                    earlier = next((episode.before for episode in own if episode.before), None)
                    state = entry_after(outcome, earlier, state)
        if state is base or not segments:
            return None
        return Outcome(GONE) if state is None else Outcome(state.value, state.expires_at, replaces=replaces)

    def _difference(self, plan: Plan, merged: Entry | None, step: Step, values: Documents) -> Episode | None:
        """Return the episode from the row that a write should have found to the one that it did find."""
        found = step.before
        sides = merged, values.current(found)
        if is_same_state(*sides) or all(one is None or removals.has_expired(one, step.time) for one in sides):
            return None
        requests = self._commits.requests
        earlier = [one.revision for one in plan.trail if one.revision < step.revision]
        causes = {one: requests.standing[one] for one in earlier if one in requests.standing}
        request = max([one for one in causes.values() if one.undo > step.revision], default=KEEPING)
        revisions = [one for one, cause in causes.items() if cause == request] or list(causes)
        if merged is not None:
            # an undo that has brought a row back has created it anew, but it is the same row
            is_same_row = found is not None and any(one.creates for one in plan.trail if one.revision in plan.rewound)
            model = found if found is not None and (is_same_row or found.created_at == merged.created_at) else merged
            revision = requests.uncommitted  # the value already has today's columns
            merged = WholeEntry(
                merged.value, revision, model.version - 1, model.created_at, 0, "", "", merged.expires_at
            )
        since = step.revision - 1
        return Episode(merged, found, since, since, step.time, request=request, revisions=tuple(revisions))

    async def _merge_group(
        self, trails: Trails, merges: Merges, now: Entry | None, steps: list[Step] | None, time: int
    ) -> Outcome | None:
        request = max([episode.request or KEEPING for episode, _ in merges])
        rules = self._rules(request.choice)._replace(trails=trails)
        outcome = await self._merge(request, rules, merges, now, steps, time)
        may_fail = request.undo == self._commits.requests.own and not self._commits.skips
        last = self.verdicts[-1].outcome
        if request.choice.action == _ON.FAIL and last is not None and last.conflict and not may_fail:
            self.verdicts.pop()  # the user has not chosen anything for this conflict
            request = request._replace(choice=request.choice._replace(action=_ON.MERGE))
            rules = self._rules(request.choice)._replace(trails=trails)
            return await self._merge(request, rules, merges, now, steps, time)
        return outcome

    async def _merge(
        self, request: Request, rules: Rules, merges: Merges, now: Entry | None, steps: list[Step] | None, time: int
    ) -> Outcome | None:
        merge = PairMerge(rules, time)
        merges = await merge.with_late_expiry(self._key, merges, now)
        episodes = [episode for episode, _ in merges]
        later = self.later = Later(PairHistory(rules, self._key, episodes, now, steps))
        outcome = await merge.outcome(self._key, merges, now, later)
        self.verdicts.append(Verdict(request, episodes, now, outcome, later))
        if outcome is None or (outcome.conflict and request.choice.action in (_ON.FAIL, _ON.DO_NOTHING)):
            return None
        return None if outcome.stays and rules.values.changes_all else outcome


def _choice_of(episode: Episode) -> Choice:
    return (episode.request or KEEPING).choice


def _fused(changes: list[Episode | None], alterations: Iterable[int]) -> list[Episode]:
    """Join the changes that follow each other. None stands for a write that stays."""
    runs = [list(filter(None, run)) for _, run in groupby(changes, bool)]
    found: list[Episode] = []
    for run in filter(None, runs):
        # updates keep their own choices, unless these can't matter
        is_one = run is runs[-1] or run[0]._replace(after=run[-1].after).is_void
        found.append(run[0]._replace(revisions=run[0].revisions or (run[0].until,)))
        for change in run[1:]:
            last = found[-1]
            is_alike = is_one or _choice_of(last) == _choice_of(change) or not (last.is_update and change.is_update)
            is_altered = any(last.until <= revision < change.until for revision in alterations)
            if is_alike and not is_altered and last.reverted_fields == change.reverted_fields:
                request = max(last.request or KEEPING, change.request or KEEPING)
                revisions = (*last.revisions, change.until)
                found[-1] = last._replace(after=change.after, until=change.until, request=request, revisions=revisions)
            else:
                found.append(change._replace(revisions=(change.until,)))
    return [episode for episode in found if episode.before or episode.after]
