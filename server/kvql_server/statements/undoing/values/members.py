"""Undo the changes of collections. ``member_merge`` merges each member, and the head follows from the members.

So after ``RPUSH q a b; DEL q; RPUSH q c``, the undo of the DEL gives ``a b c``. There are two kinds of conflict: a
member has got another value or score later, or the key has got another type. Each member gets its own finding.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import AsyncIterator, Sequence
from operator import attrgetter
from typing import Any, NamedTuple

from kvql.values.json_text import is_object
from kvql_server.collections import heads, layout
from kvql_server.collections.base import Collection
from kvql_server.collections.hashes import Hash
from kvql_server.collections.heads import Head
from kvql_server.collections.kinds import CLASSES
from kvql_server.collections.member_pairs import PAGE
from kvql_server.collections.restoring import returned_notice
from kvql_server.engines.base import MEMBERS, Entry, members_storage
from kvql_server.model.redis_texts import bytes_of_field, field_of
from kvql_server.model.validation import is_head
from kvql_server.sql.history.recorded import statements_of
from kvql_server.statements.undoing import findings
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Conflict, Report
from kvql_server.statements.undoing.findings import Finding, Findings
from kvql_server.statements.undoing.values import removals
from kvql_server.statements.undoing.values.member_merge import MemberMerge, is_same
from kvql_server.statements.undoing.values.removals import Loss
from kvql_server.statements.undoing.values.trails import Episode, Step, Trails, is_collection
from kvql_server.transaction.statement_writes import DELETED, INSERTED, UPDATED

_Changed = tuple[str, list[Episode]]


class _Life(NamedTuple):
    """The history of a head since the undone commits."""

    is_written: bool = False
    changes: Sequence[Step] = ()
    """Its changes that stay."""
    removed_at: int = 0
    """The last revision at which somebody has removed the whole collection."""
    loss: Loss | None = None


def _kind_of(entry: Entry | None) -> str:
    return Head.of(entry.value).kind if is_collection(entry) else ""


def _is_small_hash(value: Any) -> bool:
    """Return whether a value is an object as Redis's commands write it, which a large hash can hold without loss."""
    if not is_object(value) or is_head(value):
        return False
    return all(field_of(bytes_of_field(field)) == field for field in value.load().values())


def meets_head(episodes: Sequence[Episode], now: Entry | None) -> bool:
    entries = [now, *[one.before for one in episodes], *[one.after for one in episodes]]
    return any(map(is_collection, entries))


class Replayed(NamedTuple):
    """The trails and the episodes of a collection that is merged with all requests (``collection_replay``)."""

    heads: Trails
    members: Trails
    episodes: Sequence[_Changed]


class Merge(NamedTuple):
    """What the merge of a collection has done."""

    is_changed: bool
    findings: Findings
    has_later_writes: bool = False
    is_skipped: bool = False


class CollectionUndo:
    """Undoes the collections of one namespace. Call ``merge`` and ``report`` with ascending keys, then ``finish``."""

    def __init__(self, commits: Commits, report: Report, relation: Relation) -> None:
        self._commits = commits
        self._transaction = commits.transaction
        self._report = report
        self._name = relation.name
        self._record = relation.record
        self._storage = members_storage(relation.storage)
        self._pages = Trails(commits, self._storage).episodes()
        since = commits.before if commits.is_mixed else commits.last
        later = [Trails(commits, self._storage, since) for _ in range(2)]
        self._plain = Trails(commits, relation.storage), *later
        # the third reads the same trails for expired members, so that each reader gets ascending keys
        self._heads, self._later, self._of_lost = self._plain
        self._waiting = deque[_Changed]()
        self._replayed: Replayed | None = None
        self._merges = report.merges
        self.returned = 0
        self._has_taken = False
        """Whether a member comes back that has left without its collection, or after a RENAME under another key."""
        self.removes = False

    async def merge(
        self, key: str, episodes: Sequence[Episode], now: Entry | None, replayed: Replayed | None = None
    ) -> Merge:
        """Undo the episodes of a head, from the oldest on, and those of its members."""
        self._replayed = replayed
        trails = self._plain if replayed is None else (replayed.heads, replayed.members, replayed.members)
        self._heads, self._later, self._of_lost = trails
        self._merges = self._report.merges_for(episodes[-1].request)
        before = episodes[0].before
        kinds = [_kind_of(side) for one in episodes for side in (one.before, one.after)]
        kind = _kind_of(before) if before is not None else next(filter(None, kinds), "")
        life = await self._life(key, episodes, now)
        found = Findings()
        is_merged = False
        present = now
        has_ended = episodes[-1].after is None or (life.loss is not None and not life.removed_at)
        if kind == heads.HASH and has_ended and now is not None and _is_small_hash(now.value):
            present = await self._as_collection(key, now.value, now.expires_at)
        elif not kind or (now is not None and _kind_of(now) != kind):
            if not self._may_replace(key, kind, episodes, now):
                self._leave(key, episodes)
                return Merge(False, found, is_skipped=True)
            self._transaction.delete(self._name, key, effect=None)
            self.removes = True
            present = None
            is_intact = is_same(episodes[-1].after, now)
            until = episodes[-1].until if is_intact else 0  # the changes after this end with the present value
            if is_intact and any(step.revision > until and not step.is_expiry for step in life.changes):
                found.add(findings.written_later())
            changes = [step for step in life.changes if step.revision <= until]
            life = life._replace(changes=changes, removed_at=life.removed_at if life.removed_at <= until else 0)
        is_changed = present is not now
        if kind:
            collection = CLASSES[kind](self._transaction, self._commits.call, self._name, key, self._record, present)
            members = MemberMerge(self._commits, self._report, self._storage, self._later, collection)
            is_changed |= await self._merge(members, episodes, life)
            self.removes |= members.removes
            members.findings.add_all(found)
            found = members.findings
            is_merged = members.has_later_writes
        elif before is not None and self._has_passed(before.expires_at):
            self._report.expired += 1
        elif before is not None:
            self._transaction.put(self._name, key, before.value, before.expires_at, effect=None)
            is_changed = True
        # the changes before a removal aren't undone, even if those after it are
        removed = [one for one in episodes if self._merges and one.until < life.removed_at]
        is_skipped = any(one.before is not None for one in removed)
        if is_skipped and len(removed) < len(episodes):
            found.add(findings.REMOVED_LATER)
            self._leave(key, removed)
        return Merge(is_changed, found, is_merged, is_skipped)

    async def report(self, key: str, now: Entry | None, merge: Merge) -> None:
        found = merge.findings
        if merge.is_changed:
            await self._count(key, now, found)
        elif found and not merge.has_later_writes:
            summary = now and heads.summary(now.value)
            self._report.show("SKIP", self._name, key, summary, summary, found.remark())
        if found or (merge.has_later_writes and self._merges):
            self._report.add_pair(Conflict(self._name, "", key), found)

    def _leave(self, key: str, episodes: Sequence[Episode]) -> None:
        self._report.unreverted.add_row(self._storage.removesuffix(MEMBERS), key, episodes)

    async def _life(self, key: str, episodes: Sequence[Episode], now: Entry | None) -> _Life:
        first = episodes[0]
        if first.is_update and now is not None and first.after is not None and now.revision == first.after.revision:
            return _Life()
        turn = self._commits.work.turn
        trail = await self._heads.of(key)
        loss = removals.lost_by_expiry(self._commits, self._heads, key, trail)
        others = [step for step in trail if not self._heads.reverts(key, step.revision)]
        steps = await removals.standing(self._heads, others, first.until, turn)
        removed_at = await removals.last_intended(self._heads, steps, self._transaction.time, turn, loss)
        is_written = any(step.revision > first.until and not step.is_expiry for step in trail)
        return _Life(is_written, steps, removed_at, loss)

    async def _as_collection(self, key: str, document: Any, expires_at: int | None) -> Entry | None:
        """Convert a small hash that was begun after the end of a large one, so that both can be merged."""
        self._transaction.delete(self._name, key, effect=None)
        made = Hash(self._transaction, self._commits.call, self._name, key, self._record, None)
        await made.set({name.encode(): bytes_of_field(field) for name, field in document.load().items()})
        await made.expire_at(expires_at)
        return await self._transaction.get(self._name, key)

    def _may_replace(self, key: str, kind: str, episodes: Sequence[Episode], now: Entry | None) -> bool:
        """Decide about a key whose type changes. Nothing of its present value can stay."""
        after = episodes[-1].after
        # equal heads can have different members; the revision 0 is that of a newer part of this undo
        has_other_members = now is not None and is_head(now.value) and now.revision > episodes[-1].until
        is_last_replacement = len(episodes) == 1 or (bool(kind) and _kind_of(episodes[-1].before) == kind)
        if is_last_replacement and is_same(after, now) and not has_other_members:
            return True
        revisions = [] if now is None else [now.revision]
        conflict = Conflict(self._name, "it was written later, and its type has changed", key, revisions=revisions)
        return self._report.overwrites(conflict, now and heads.summary(now.value), episodes[-1].request)

    def _has_passed(self, time: int | None) -> bool:
        return time is not None and time <= self._transaction.time

    async def _count(self, key: str, old: Entry | None, found: Findings) -> None:
        new = await self._transaction.get(self._name, key)
        if old is None:
            change, effect = "INSERT", INSERTED
        elif new is None:
            change, effect = "DELETE", DELETED
        else:
            change, effect = "UPDATE", UPDATED
        if self._transaction.statement_writes is not None:
            self._transaction.statement_writes.add(self._name, key, effect)
        self._report.pairs += 1
        self._report.show(
            change, self._name, key, old and heads.summary(old.value), new and heads.summary(new.value), found.remark()
        )

    # ── one collection ────────────────────────────────────────────────────────────────────────────────────────

    async def _merge(self, members: MemberMerge, episodes: Sequence[Episode], life: _Life) -> bool:
        """Return whether the collection has changed."""
        collection = members.collection
        existed = collection.exists
        expires_at = _expiry(collection, episodes)
        if self._has_passed(expires_at):
            self._report.expired += 1
            if any(not step.is_expiry for step in life.changes):
                members.findings.add(findings.OUTLIVED)
            if existed:
                self._transaction.delete(self._name, collection.key, effect=None)
            return existed
        self._report.expired += any(map(self._has_expired, episodes))
        if self._merges and life.removed_at > episodes[-1].until:
            members.findings.add(findings.REMOVED_LATER)
            self._leave(collection.key, episodes)
            return False
        is_changed = existed and expires_at != collection.expires_at
        loss = life.loss
        if loss is not None and life.removed_at <= loss.head.revision and self._may_revive(collection, loss, episodes):
            await self._revive(members, loss, life)
        shifts = await self._merge_members(members, episodes, life)
        await self._judge_head(members, life, shifts=shifts or loss is not None)
        members.findings.add(_of_expiry(episodes, life, expires_at))
        is_changed |= members.is_changed
        if collection.kind == heads.STREAM:
            is_changed |= await _merge_ids(collection, episodes)
        if is_changed and collection.exists:
            await collection.save()
            await collection.expire_at(expires_at)
        return is_changed

    async def _merge_members(self, members: MemberMerge, episodes: Sequence[Episode], life: _Life) -> bool:
        """Return whether the undone commits have changed the number or the order of the members."""
        collection = members.collection
        since = life.removed_at if self._merges else 0
        shifts = False
        async for page in self._changed_members(collection):
            present = await collection.entries_at([place for place, _ in page])
            for (place, recorded), now in zip(page, present, strict=True):
                changes = [self._as_seen(collection, one, episodes) for one in recorded if one.until > since]
                changes = [one for one in changes if not is_same(one.before, one.after)]
                if not changes:
                    continue
                shifts = shifts or collection.kind == heads.ZSET or not all(one.is_update for one in changes)
                steps: list[Step] = []
                if life.is_written and not (now and now.revision == changes[0].until):
                    steps = await self._steps(self._later, collection, place, changes[0].until, life.loss)
                self._has_taken |= bool(steps) and now is None and changes[0].before is None
                if await members.undo(place, changes, now, steps) and collection.kind not in (heads.HASH, heads.STREAM):
                    self.returned += 1
                    self._has_taken |= bool(steps) or _has_stayed(_head_during(changes[-1], episodes))
        return shifts

    async def _steps(
        self, trails: Trails, collection: Collection, place: str, since: int, loss: Loss | None
    ) -> list[Step]:
        """Return the changes of a member after a revision that stay. Its removal after a ``loss`` does not."""
        steps = []
        key = collection.key + layout.SEPARATOR + place
        for step in await trails.of(key):
            if step.revision <= since or trails.reverts(key, step.revision):
                continue
            if not (loss and step.before and step.before.revision <= loss.head.revision < step.revision):
                steps.append(step)
            elif step.after is not None:
                steps.append(step._replace(before=None))
        return steps

    def _may_revive(self, collection: Collection, loss: Loss, episodes: Sequence[Episode]) -> bool:
        before = episodes[0].before
        head = loss.head if loss.revision == loss.head.revision else before
        return _kind_of(head) == collection.kind and not removals.has_expired(before, self._transaction.time)

    async def _revive(self, members: MemberMerge, loss: Loss, life: _Life) -> None:
        """Undo the expiry of a collection, as if one commit had deleted its members."""
        collection = members.collection
        until = loss.head.revision
        # an expiry among the undone commits may be in the members' changes too, and must not count twice
        merges = self._merges and until == loss.revision
        async for page in self._members_at(collection, loss.revision):
            present = await collection.entries_at([place for place, _ in page])
            for (place, old), now in zip(page, present, strict=True):
                steps = await self._steps(self._of_lost, collection, place, until, loss) if life.is_written else []
                if (merges and steps) or (now is None and not steps):
                    await members.undo(place, [Episode(old, None, loss.revision, until, 0)], now, steps)
                elif steps or not is_same(old, now):
                    members.findings.add(findings.member_expired(members.title(place, old)))
        if collection.kind == heads.STREAM:
            members.is_changed |= not collection.exists
            await collection.begin()
            collection.head.last_id = max(collection.head.last_id, Head.of(loss.head.value).last_id)

    async def _members_at(self, collection: Collection, revision: int) -> AsyncIterator[list[tuple[str, Entry]]]:
        work = self._commits.work
        storage, owner = self._later.place_at(collection.key, revision)
        prefix, _ = layout.key_range(owner)
        start = prefix + _tag_of(collection)
        with self._commits.snapshot(revision) as earlier:
            async for page in earlier.scan(storage, start, start + layout.AFTER):
                async for piece in work.pieces([(key.removeprefix(prefix), entry) for key, entry in page]):
                    await work.turn()
                    await self._transaction.writing.spill_ahead(len(piece), work)
                    yield piece

    async def _judge_head(self, members: MemberMerge, life: _Life, *, shifts: bool) -> None:
        """Doubt each later write that may have had another effect on the right members."""
        kind = members.collection.kind
        for step in life.changes:
            await self._commits.work.turn()
            before = step.before
            if life.loss and before and before.revision == life.loss.head.revision:
                before = None
                if step.after is None:
                    continue
            if _kind_of(step.after) != kind or (before and (step.creates or _kind_of(before) != kind)):
                members.findings.add(findings.COLLECTION_REPLACED)
                return
            if shifts and before and await self._may_count_members(kind, step):
                members.findings.add(findings.OTHER_MEMBERS)
                return

    async def _may_count_members(self, kind: str, step: Step) -> bool:
        """Return whether a write may depend on the number or order of the members, as a pop or LSET does."""
        assert step.before is not None and step.after is not None
        statements = await self._heads.statements(step.revision)
        growth = Head.of(step.after.value).size - Head.of(step.before.value).size
        if kind in (heads.SET, heads.HASH):  # the time to live ends with the last member
            return growth < 0 and (statements.pops or step.after.expires_at is not None)
        if kind == heads.ZSET or step.before.expires_at != step.after.expires_at:
            return growth < 0 or statements.drains
        return growth <= 0 or statements.drains

    def _has_expired(self, head: Episode) -> bool:
        """Return whether a collection that an episode has ended would be gone by now anyway."""
        return head.before is not None and not head.is_update and self._has_passed(head.before.expires_at)

    async def _changed_members(self, collection: Collection) -> AsyncIterator[list[_Changed]]:
        """Yield places with their episodes."""
        prefix, end = layout.key_range(collection.key)
        wanted = prefix + _tag_of(collection)
        if self._replayed is not None:
            own = [(key.removeprefix(prefix), one) for key, one in self._replayed.episodes if key.startswith(wanted)]
            for start in range(0, len(own), PAGE):
                await self._commits.work.turn()
                await self._transaction.writing.spill_ahead(min(PAGE, len(own) - start), self._commits.work)
                yield own[start : start + PAGE]
            return
        waiting = self._waiting
        while self._commits.has_written(self._storage) and (not waiting or waiting[0][0] < end):
            if not waiting:
                if (more := await anext(self._pages, None)) is None:
                    return
                waiting += more
            page: list[_Changed] = []
            while waiting and waiting[0][0] < end and len(page) < PAGE:
                key, episodes = waiting.popleft()
                if key.startswith(wanted):
                    page.append((key.removeprefix(prefix), episodes))
            await self._transaction.writing.spill_ahead(len(page), self._commits.work)
            yield page

    def _as_seen(self, collection: Collection, change: Episode, of_head: Sequence[Episode]) -> Episode:
        """A pair without its head is not a member, but only left of a collection that had expired."""
        head = _head_during(change, of_head)
        is_member = _kind_of(head.before) == collection.kind and not self._has_expired(head)
        return change if is_member else change._replace(before=None)

    # ── the notice ────────────────────────────────────────────────────────────────────────────────────────────

    async def finish(self) -> None:
        if self.returned and (self._has_taken or await self._has_pops()):
            self._report.notices.append(returned_notice(self._name, self.returned))

    async def _has_pops(self) -> bool:
        commits = self._commits
        summaries = commits.summaries(self._storage, commits.before, commits.last)
        texts = {one.meta.statements async for one in summaries if one.deleted and commits.is_chosen(one.revision)}
        return any(write.pops for lines in texts for write in statements_of(lines))


def _head_during(change: Episode, of_head: Sequence[Episode]) -> Episode:
    return of_head[max(0, bisect_right(of_head, change.since, key=attrgetter("since")) - 1)]


def _has_stayed(head: Episode) -> bool:
    return head.is_update and _kind_of(head.after) == _kind_of(head.before)


def _tag_of(collection: Collection) -> str:
    """For a sorted set, choose the pairs that stay in place if a score changes."""
    return layout.SCORE if collection.kind == heads.ZSET else layout.TAGS[collection.kind]


def _of_expiry(episodes: Sequence[Episode], life: _Life, expires_at: int | None) -> Finding | None:
    """Judge the time at which a collection expires after the undo."""
    before = episodes[0].before
    old = None if before is None else before.expires_at
    if before is not None and all((one.after and one.after.expires_at) == old for one in episodes):
        return None
    if life.changes and expires_at != old:
        return findings.EXPIRY_CHANGED
    if any(is_same(step.before, step.after) for step in life.changes):  # it may have set the same time again
        return findings.EXPIRY_SAVED
    return None


def _expiry(collection: Collection, episodes: Sequence[Episode]) -> int | None:
    """Return the time of expiry after the undo. One that was set later stays."""
    exists = collection.exists
    time = collection.expires_at
    for before, after, *_ in reversed(episodes):
        if before is not None and (not exists or (after is not None and after.expires_at == time)):
            exists = True
            time = before.expires_at
    return time


async def _merge_ids(stream: Collection, episodes: Sequence[Episode]) -> bool:
    """Undo the creation or deletion of a stream itself, and return whether there was one. Its last id never falls."""
    was_missing = not stream.exists
    if episodes[0].before is None and not stream.size:
        if stream.exists:
            stream.transaction.delete(stream.namespace, stream.key, effect=None)
            stream.exists = False
        return not was_missing
    if was_missing and _kind_of(episodes[-1].after) == heads.STREAM:  # a later commit has deleted it
        return False
    await stream.begin()
    head = stream.head
    for before in [Head.of(one.before.value) for one in episodes if one.before and is_head(one.before.value)]:
        head.last_id = max(head.last_id, before.last_id)
        head.added = max(head.added, before.added, head.size)
    return was_missing
