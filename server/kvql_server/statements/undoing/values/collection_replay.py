"""Merge a collection with all requests, as ``replay`` does for a row.

The merge of a collection works on the members that the transaction sees. So the undos at the end of its trail are
rewound by writing. If the merge then ends where it began, all these writes are taken back.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import pairwise
from typing import Any, Final

from kvql_server.collections import heads, layout
from kvql_server.collections.heads import Head
from kvql_server.collections.member_pairs import PAGE, MemberPairs
from kvql_server.engines.base import Entry, members_storage
from kvql_server.model.validation import is_head
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.findings import Findings
from kvql_server.statements.undoing.values.member_merge import is_same
from kvql_server.statements.undoing.values.members import CollectionUndo, Merge, Replayed
from kvql_server.statements.undoing.values.replay import Plan, Planner
from kvql_server.statements.undoing.values.trails import Episode, Place, Step, Trails, is_collection

_MEMBERS_PER_COMMIT: Final = 100
"""Reading the changes of one commit costs about as much as scanning the history of so many members."""
_STEP_BYTES: Final = 300


class CollectionReplay:
    """Call ``read`` before anything writes the collection, and then ``run``."""

    def __init__(self, commits: Commits, table: Relation, planner: Planner, key: str, plan: Plan) -> None:
        self._commits = commits
        self._transaction = commits.transaction
        self._work = commits.work
        self._table = table
        self._planner = planner
        self._key = key
        self._plan = plan
        self._since = plan.trail[0].revision - 1
        self._members: dict[str, list[Step]] = {}
        """The trails of the members that have changed, by their places in the collection."""

    async def read(self) -> None:
        plan = self._plan
        if not plan.places:
            self._members = await self._read_members((self._table.storage, self._key))
            return
        changes = defaultdict[tuple[Place, int], dict[str, Step]](dict)
        for place in set(plan.places.values()):
            for member, steps in (await self._read_members(place)).items():
                for step in steps:
                    changes[place, step.revision][member] = step
        ends = {revision: (old, new) for (_, old), (revision, new) in pairwise(plan.places.items())}
        for head in plan.trail:
            old, new = ends[head.revision]
            befores = changes[old, head.revision] if is_collection(head.before) else {}
            afters = changes[new, head.revision] if is_collection(head.after) else {}
            async for piece in self._work.pieces(list(befores | afters)):
                for member in piece:
                    before = befores[member].before if member in befores else None
                    after = afters[member].after if member in afters else None
                    if (before or after) and (old == new or not is_same(before, after)):
                        self._members.setdefault(member, []).append(Step(head.revision, head.time, before, after))

    async def _read_members(self, place: Place) -> dict[str, list[Step]]:
        storage = members_storage(place[0])
        start, end = layout.key_range(place[1])
        trails = Trails(self._commits, storage, self._since)
        steps = [step for step in self._plan.trail if step.revision <= trails.newest]
        size = max([Head.of(one.value).size for step in steps for one in step[2:4] if is_collection(one)], default=0)
        is_large = size > _MEMBERS_PER_COMMIT * len(steps)
        found = {}
        async for key, own in trails.of_commits(steps, start, end) if is_large else trails.of_range(start, end):
            if own:
                self._work.take(len(key) + _STEP_BYTES * len(own))
                found[key] = own
        if len(steps) < len(self._plan.trail):
            for key in {*found, *[key for key in self._transaction.writes.of(storage) if start <= key < end]}:
                await self._work.turn()
                found[key] = await trails.with_own_write(key, found.get(key, []))
        return {key.removeprefix(start): own for key, own in found.items() if own}

    async def run(self, collections: CollectionUndo, heads: Trails, *, is_merged: bool, is_new: bool) -> Merge:
        """A collection ``is_new`` if the key had another pair. Unless it ``is_merged``, it is only rewound."""
        writes = self._transaction.writes
        pairs = MemberPairs(self._transaction, self._work, self._table.storage, self._key)
        if is_new and not is_collection(self._plan.trail[-1].after):
            await self._replace(pairs, self._plan.trail[-1].after)
        if self._plan.trail[-1].revision not in self._plan.rewound and not is_new:
            return await self._merge(collections, heads) if is_merged else Merge(False, Findings())
        before = await self._content(pairs)
        returned = collections.returned
        mark = writes.mark()
        try:
            await self._rewind(pairs)
            merge = await self._merge(collections, heads) if is_merged else Merge(False, Findings())
            if is_new or await self._content(pairs) != before:
                return merge._replace(is_changed=True)
            for _ in writes.back_to(mark):
                await self._work.pause()
            collections.returned = returned
            return merge._replace(is_changed=False, has_later_writes=False)
        finally:
            writes.forget()

    async def _content(self, pairs: MemberPairs) -> Any:
        entry = await self._transaction.get(self._table.name, self._key)
        if entry is None:
            return None
        members = await pairs.get(list(self._members)) if is_head(entry.value) else []
        return repr(heads.summary(entry.value)), entry.expires_at, [hash(repr(value)) for value in members]

    async def _rewind(self, pairs: MemberPairs) -> None:
        plan = self._plan
        last = plan.writes[-1].revision if plan.writes else 0
        if last == plan.trail[-1].revision:
            return
        base = plan.base
        if base is None or not is_head(base.value):
            await self._replace(pairs, base)
            return
        if not is_collection(plan.trail[-1].after):
            await self._replace(pairs, None)
        for number, (place, steps) in enumerate(self._members.items(), 1):
            if (first := next((one for one in steps if one.revision > last), None)) is None:
                continue
            if first.before is None:
                pairs.delete(place)
            else:
                pairs.put(place, first.before.value)
            if not number % PAGE:
                await pairs.make_room()
        head = Head.of(base.value)
        if plan.places:  # the size of each member includes the key
            _, old_key = plan.places[max([one for one in plan.places if one <= (last or self._since)])]
            head.bytes += head.pair_count * (len(self._key) - len(old_key))
        self._transaction.writing.put_head(self._table.name, self._key, head.value, base.expires_at)
        await pairs.set_expiry(base.expires_at)

    async def _replace(self, pairs: MemberPairs, plain: Entry | None) -> None:
        """Remove whatever has the key, and store a plain pair in its place."""
        await pairs.delete_all()
        await pairs.set_expiry(None)
        self._transaction.writing.put_head(self._table.name, self._key, None, None)
        if plain is not None:
            self._transaction.put(self._table.name, self._key, plain.value, plain.expires_at, effect=None)

    async def _merge(self, collections: CollectionUndo, heads: Trails) -> Merge:
        plan = self._plan
        key = self._key
        last = plan.writes[-1].revision if plan.writes else 0
        trails = {}
        reverted = {}
        changed: list[tuple[str, list[Episode]]] = []
        for place, steps in sorted(self._members.items()):
            await self._work.turn()
            member = key + layout.SEPARATOR + place
            if own := self._planner.plan([one for one in steps if one.revision <= last], head=plan):
                trails[member] = own.trail
                reverted[member] = {*own.reverted, *own.rewound}
                if episodes := self._planner.fused_episodes(own, until=last):
                    changed.append((member, episodes))
        episodes = self._planner.fused_episodes(plan, until=last)
        if not changed and all(map(_is_only_move, episodes)):
            return Merge(False, Findings())
        own_steps = [step for step in plan.trail if step.revision <= last]
        heads = heads.showing({key: own_steps}, {key: {*plan.reverted, *plan.rewound}}, plan.places)
        members = Trails(self._commits, members_storage(self._table.storage), self._since)
        replayed = Replayed(heads, members.showing(trails, reverted, plan.places), changed)
        now = await self._transaction.get(self._table.name, key)
        return await collections.merge(key, episodes, now, replayed) if episodes else Merge(False, Findings())


def _is_only_move(episode: Episode) -> bool:
    """Return whether an episode has left a head as it was, provided that no member has changed."""
    before, after, *_ = episode
    if before is None or after is None or episode.changes_expiry:
        return False
    return bool(heads.summary(before.value) == heads.summary(after.value))
