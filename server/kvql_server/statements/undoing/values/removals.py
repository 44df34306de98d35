"""Find the later removals that the end states of a pair do not show, and those that the mistake has caused."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from itertools import zip_longest
from typing import NamedTuple

from kvql_server.engines.base import Entry, Pause
from kvql_server.model.sameness import is_same_value
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.values.trails import Step, Trails, Undone


class Loss(NamedTuple):
    """A collection that has expired by mistake. Its members come back as they were at ``revision``."""

    head: Entry
    revision: int


def has_expired(entry: Entry | None, time: int) -> bool:
    return entry is not None and entry.expires_at is not None and entry.expires_at <= time


async def standing(trails: Trails, steps: Sequence[Step], since: int, turn: Pause) -> list[Step]:
    """Filter the steps that stay: keep those after a revision, without earlier undos and what these reverted."""
    found: list[Step] = []
    undos: list[Undone] = []
    for step in reversed(steps):
        await turn()
        if step.revision <= since:
            continue
        while undos and undos[-1].revisions.start > step.revision:
            undos.pop()
        if any(one.covers(step.revision) for one in undos):
            continue
        undone = None if step.is_expiry else (await trails.statements(step.revision)).undone
        if undone is not None and undone.is_whole and undone.revisions.start > since:
            undos.append(undone)
        else:
            found.append(step)
    return found[::-1]


async def last_intended(trails: Trails, steps: Sequence[Step], time: int, turn: Pause, loss: Loss | None = None) -> int:
    """Return the last revision at which somebody has removed a whole key, or given it the time to live that has ended
    it, or 0. A key that has only lost its last member, or was evicted, might still exist without the mistake."""
    revision = 0
    removed: Entry | None = None
    # the engine may not have removed an expired pair yet
    unswept = [Step(one.revision, time, one.after, None, True) for one in steps[-1:] if has_expired(one.after, time)]
    for step in [*steps, *unswept]:
        await turn()
        before = step.before
        if before is None or not (step.after is None or step.creates):
            is_back = removed and step.after and is_same_value(removed.value, step.after.value)
            if is_back and (await trails.statements(step.revision)).restores:
                revision = 0
            continue
        if has_expired(before, step.time):
            is_intended = loss is None or before.revision != loss.head.revision
        else:
            is_intended = not step.is_expiry and not (await trails.statements(step.revision)).drains
        if is_intended:
            revision = step.revision
            removed = before
    return revision


def lost_by_expiry(commits: Commits, trails: Trails, key: str, trail: Sequence[Step]) -> Loss | None:
    """Find the first end of a key at a time that the undone commits have set."""
    wrong: set[int | None] = set()
    for step, following in zip_longest(trail, trail[1:]):
        head = step.after
        if head is None:
            continue
        is_undone = step.revision <= commits.last and trails.reverts(key, step.revision)
        if is_undone and head.expires_at != (step.before and step.before.expires_at):
            wrong.add(head.expires_at)
        if head.expires_at in wrong and has_expired(head, following.time if following else commits.transaction.time):
            # the members' own changes lead back to the start of a range, if it has the expiry too
            is_inside = following is not None and following.revision <= commits.last and trails.is_range
            return Loss(head, commits.before if is_inside else step.revision)
    return None


async def may_have_come_and_gone(commits: Commits, table: Relation) -> bool:
    """Return False if the counts of the later commits show that no absent key has existed in between."""
    inserts = False
    removes = not table.record.fields  # a key can have expired without a commit
    async for commit in commits.summaries(table.storage, commits.last):
        inserts |= commit.inserted > 0
        removes |= commit.deleted > 0
        if inserts and removes:
            return True
    return False


async def evicted(commits: Commits, table: Relation) -> AsyncIterator[str]:
    """Yield the keys that a cache has evicted since the undone commits began, apart from those that these have made."""
    records = [one.record for catalog in commits.catalogs if (one := catalog.stored(table.id))]
    if not any(record.options.get("evict") for record in records):
        return
    async for key, steps in Trails(commits, table.storage).written_by(lambda commit: commit.expired):
        if any(_is_eviction(step, commits) for step in steps):
            yield key


def _is_eviction(step: Step, commits: Commits) -> bool:
    before = step.before
    if not step.is_expiry or before is None or has_expired(before, step.time):
        return False
    # the merge decides about a pair that the undone commits have written or removed
    return not (commits.is_chosen(before.revision) or commits.is_chosen(step.revision))
