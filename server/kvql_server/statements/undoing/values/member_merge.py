"""Merge the members of one collection. Each goes through ``paths``, as the value of a pair does."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kvql.language.names import short
from kvql.values.differences import HIDDEN
from kvql_server.collections import heads, layout
from kvql_server.collections.base import Collection
from kvql_server.collections.member_pairs import Placed
from kvql_server.engines.base import Entry
from kvql_server.model.redis_texts import bytes_of, value_of
from kvql_server.model.sameness import is_same_value
from kvql_server.statements.show_history.undone import Request
from kvql_server.statements.undoing import findings
from kvql_server.statements.undoing.catalog.catalogs import Sides
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Conflict, Report
from kvql_server.statements.undoing.findings import Certainty, Findings
from kvql_server.statements.undoing.values import cells, json_texts, paths
from kvql_server.statements.undoing.values.later import Later
from kvql_server.statements.undoing.values.merge_rules import Rules
from kvql_server.statements.undoing.values.pair_history import PairHistory
from kvql_server.statements.undoing.values.trails import Episode, Step, Trails
from kvql_server.statements.undoing.values.value_merge import Documents


class _Values(Documents):
    """Reads the part of a member that can change: its score, the value of its field, or the item."""

    def __init__(self, kind: str, *, has_texts: bool = False) -> None:
        """``has_texts`` means documents that are stored as texts, as the jobs of Redis clients are."""
        self._kind = kind
        self._has_texts = has_texts

    def whole(self, entry: Entry | None) -> Any:
        if entry is None:
            return None
        value: Any = entry.value
        if self._kind == heads.ZSET:
            return layout.score_at(value)
        if self._kind == heads.HASH:
            value = value_of(layout.unpack(value)[1])
        return (self._has_texts and json_texts.object_in(value)) or cells.as_part(value)


def _is_document_text(value: Any) -> bool:
    return type(value) is str and json_texts.object_in(value) is not None


class MemberMerge:
    """Writes the members, and collects their findings. The caller saves the head."""

    def __init__(self, commits: Commits, report: Report, storage: str, trails: Trails, collection: Collection) -> None:
        self._commits = commits
        self._report = report
        self._storage = storage
        self.collection = collection
        self._values = _Values(collection.kind)
        self._rules = Rules(
            trails,
            self._values,
            (),
            commits.work.turn,
            keeps=False,
            merges=False,
            is_deep=False,
            follows_writes=commits.follows_writes,
        )
        self.findings = Findings()
        self.is_changed = False
        self.removes = False
        self.has_later_writes = False

    async def undo(self, place: str, changes: Sequence[Episode], now: Entry | None, steps: list[Step]) -> bool:
        """Undo the changes of one member, whose later ``steps`` stay. Return whether it has come back."""
        first = changes[0]
        if not steps and len(changes) == 1 and (is_same(now, first.after) or is_same(now, first.before)):
            target = first.before
        else:
            states = [now, *[change.before for change in changes], *[change.after for change in changes]]
            values = self._values
            if self._report.merges_for(changes[-1].request) and all(
                _is_document_text(values.whole(state)) for state in states
            ):
                values = _Values(self.collection.kind, has_texts=True)
            part = await self._merged(place, changes, now, steps, values)
            known = [state for state in states if is_same_value(values.whole(state), part)]
            if not known:
                value = cells.as_value(part)
                if values is not self._values:
                    current, *earlier = map(self._values.whole, states)
                    value = await json_texts.edited(current, part, earlier, self._rules.turn)
                await self._write_computed(place, now, next(filter(None, states)), value)
                return now is None
            target = known[0]
        if not is_same(target, now):
            new = None if target is None else await self._placed(place, target, is_present=False)
            await self._exchange(place, now, new)
        return now is None and target is not None

    async def _merged(
        self, place: str, changes: Sequence[Episode], now: Entry | None, steps: list[Step], values: _Values
    ) -> Any:
        key = self.collection.key
        request = changes[-1].request
        merges = self._report.merges_for(request)
        rules = self._rules._replace(values=values, keeps=merges, merges=merges, is_deep=merges)
        whole = values.whole
        later = Later(PairHistory(rules, key + layout.SEPARATOR + place, changes, now, steps))
        title = self.title(place, now or changes[0].before or changes[0].after)
        self.has_later_writes |= bool(steps)
        part = whole(now)
        for change in reversed(changes):
            later.episode = change
            sides = Sides(whole(change.before), whole(change.after), part)
            # only MERGE looks into an item, and only into one that exists on all sides
            merge = paths.merged if merges and None not in sides else paths.as_one
            value, clashes = await merge((), sides, later)
            if clashes and is_same_value(sides.before, part):
                later.findings.add(findings.changed_later(cells.VALUE) if steps else None)
            elif clashes and not merges and not self._overwrites(title, now, request):
                self._leave(place, [one for one in changes if one.until <= change.until])
                return part
            elif clashes and merges and is_same_value(value, part):
                self._leave(place, [change])
            part = value
        own = Findings()
        for finding in later.findings:
            if finding.certainty is Certainty.KEPT and finding.column == cells.VALUE:
                own.add(findings.member_kept(title, is_removed=part is None))
            else:
                own.add(findings.in_member(title, finding))
        self.findings.add_all(own)
        if own and is_same_value(part, whole(now)):
            self._report.show("SKIP", self.collection.namespace, key, None, None, own.remark())
        return part

    def _leave(self, place: str, changes: Sequence[Episode]) -> None:
        """Note changes that stay, so that a later undo retries them."""
        key = self.collection.key
        self._report.unreverted.add_row(self._storage, key + layout.SEPARATOR + place, changes)

    def title(self, place: str, entry: Entry | None) -> str:
        assert entry is not None
        if self.collection.namespace in self._commits.transaction.names.secrets:
            return f"member {HIDDEN}"
        return f"member {short(str(_member_in(self.collection.key, place, entry.value)))}"

    def _overwrites(self, title: str, now: Entry | None, request: Request | None) -> bool:
        conflict = Conflict(self.collection.namespace, "a member was removed later", self.collection.key)
        if now is not None:
            conflict = conflict._replace(reason=f"{title} was changed later", revisions=[now.revision])
        return self._report.overwrites(conflict, None, request)

    async def _write_computed(self, place: str, now: Entry | None, model: Entry, part: Any) -> None:
        """Give a member a part that none of its states has. ``model`` is any of these."""
        _, value = await self._placed(place, model, is_present=model is now)
        if self.collection.kind == heads.ZSET:
            new = layout.ranked_place(float(part), bytes_of(value)), value
        elif self.collection.kind == heads.HASH:
            new = place, layout.pack([layout.unpack(value)[0], bytes_of(part)])
        else:
            new = place, part
            await self.collection.begin([part])
        await self._exchange(place, now, new)

    async def _exchange(self, place: str, now: Entry | None, new: Placed | None) -> None:
        old = None if now is None else await self._placed(place, now, is_present=True)
        await self.collection.exchange(old, new)
        self.is_changed = True
        self.removes |= new is None

    async def _placed(self, place: str, entry: Entry, *, is_present: bool) -> Placed:
        """Return the first pair of a member."""
        key = self.collection.key
        if place[0] != layout.SCORE:
            return place, entry.value
        ranked = str(entry.value)
        if layout.CUT not in ranked:
            return ranked, _member_in(key, place, ranked)
        if is_present:
            [found] = await self.collection.entries_at([ranked])
        else:
            revision = max(entry.revision, min(self._commits.before, self._rules.trails.since))
            with self._commits.snapshot(revision) as earlier:
                found = await earlier.get(*self._rules.trails.place_at(key + layout.SEPARATOR + ranked, revision))
        assert found is not None
        return ranked, found.value


def is_same(one: Entry | None, other: Entry | None) -> bool:
    if one is None or other is None:
        return one is other
    return is_same_value(one.value, other.value)


def _member_in(key: str, place: str, value: Any) -> Any:
    """Return the position, field or member that a pair has; of a long member of a sorted set, only its start."""
    if place[0] == layout.SCORE:
        return value_of(bytes.fromhex(value[layout.SCORE_END :].partition(layout.CUT)[0]))
    member = layout.decode(key + layout.SEPARATOR + place, value)
    assert member is not None
    return member.member
