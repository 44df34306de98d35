"""Large commits are applied page by page, but others see all of them or nothing.

The engine in memory, which applies each commit at once, is the model.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Sequence
from typing import Any

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import (
    Absent,
    Clear,
    Conflict,
    Delete,
    IndexUnchanged,
    Put,
    RangeUnchanged,
    Transaction,
    Unchanged,
)
from kvql_server.engines.hashtable import store as tables
from kvql_server.engines.hashtable import wal
from kvql_server.engines.index_entries import Definition, Search, entries_of
from kvql_server.system.clock import ManualClock

from tests.folders import Opener, as_server
from tests.openers import seeds
from tests.repetitions import enough
from tests.server.engines.fake_disk import Disk
from tests.server.engines.oracle import Oracle
from tests.servers import WAIT_S

KEYS = [f"k{n:02}" for n in range(40)]
NAMESPACES = ("a", "b")


async def others() -> None:
    """Let other tasks run; a large commit awaits this between pages."""
    await asyncio.sleep(0)


async def in_pages(writes: Sequence[base.Write], size: int) -> AsyncIterator[Sequence[base.Write]]:
    for at in range(0, len(writes), size):
        await others()
        yield writes[at : at + size]


def some_writes(rng: random.Random, now: int, count: int) -> list[base.Write]:
    """Choose random writes as a transaction makes them: one for each key, or a delete and a put."""
    out: list[base.Write] = [Clear(rng.choice(NAMESPACES))] if rng.random() < 0.2 else []
    for namespace, key in rng.sample([(namespace, key) for namespace in NAMESPACES for key in KEYS], count):
        ends = now + rng.randrange(1, 5) * 1_000_000 if rng.random() < 0.2 else None
        kind = rng.randrange(10)
        if kind < 5:
            out.append(Delete(namespace, key))
        if kind > 3:
            out.append(Put(namespace, key, rng.randrange(99), ends))
    return out


class Both:
    """Runs every operation on both engines, and compares the results."""

    def __init__(self, open_folder: Opener, rng: random.Random) -> None:
        self.rng = rng
        self.clock = ManualClock()
        self.disk = Disk()
        self.engine = open_folder("/store", files=self.disk, clock=self.clock)
        self.model = Oracle(self.clock)
        self.snapshots: list[tuple[Any, Any]] = []
        self.seen: tuple[list[Any], list[Any]] = ([], [])
        """For each engine, the changes that a watch of the first namespace delivered."""
        self.under_way: asyncio.Task[Any] | None = None
        self.refused = 0
        """The number of large commits that a unique index has refused."""
        self.met = 0
        """The number of comparisons that were made during a large commit."""

    @staticmethod
    async def watch(engine: Any, seen: list[Any]) -> None:
        async for commit in engine.watch(NAMESPACES[0], 0):
            changes = [(c.key, content(c.entry), content(c.previous), c.expired) for c in commit.changes]
            seen.append((commit.revision, commit.time, commit.user, sorted(changes, key=str)))

    async def start_large(self) -> None:
        if self.under_way is not None:
            await self.under_way
        writes = some_writes(self.rng, self.clock.now(), 60)
        pages = in_pages(writes, 7)
        self.under_way = asyncio.ensure_future(
            self.engine.commit_large(Transaction((), (), "ann", "why"), pages, others)
        )
        while self.engine._store.backlog is None and not self.under_way.done():
            await asyncio.sleep(0)
        (outcome,) = await self.model.commit_many([Transaction((), writes, "ann", "why")])
        refused = self.under_way.done() and not isinstance(self.under_way.result(), int)
        self.refused += refused
        assert refused is not isinstance(outcome, int)
        self.same_revision()

    def same_revision(self) -> None:
        assert self.engine._store.revision == self.model.revision

    async def commit(self) -> None:
        snapshot = self.rng.choice(self.snapshots)[1] if self.snapshots else None
        since = self.model.revision if snapshot is None else snapshot.revision
        namespace, key = self.rng.choice(NAMESPACES), self.rng.choice(KEYS)
        start = self.rng.choice(KEYS)
        now = await self.read(self.model, namespace, key)
        guards: list[base.Guard] = [
            Absent(namespace, key, since) if now is None else Unchanged(namespace, key, now.revision)
        ]
        if self.rng.random() < 0.5:
            guards.append(RangeUnchanged(namespace, start, start + "~", since))
        writes = some_writes(self.rng, self.clock.now(), self.rng.choice((1, 1, 3)))
        transaction = Transaction(guards, writes, "bob")
        (mine,) = await self.engine.commit_many([transaction])
        if isinstance(mine, Conflict) and self.engine._store.backlog is not None and self.under_way is not None:
            # the engine may treat a range of a large commit as changed while its earlier state is unknown
            await self.under_way
            (mine,) = await self.engine.commit_many([transaction])
        (theirs,) = await self.model.commit_many([transaction])
        assert mine == theirs
        self.same_revision()

    @staticmethod
    async def read(engine: Any, namespace: str, key: str) -> Any:
        snapshot = engine.snapshot()
        try:
            return await snapshot.get(namespace, key)
        finally:
            snapshot.close()

    async def look(self) -> None:
        """Compare one namespace in new snapshots, old snapshots and earlier revisions."""
        revision = self.rng.randrange(1, self.model.revision + 1) if self.rng.random() < 0.3 else None
        mine, theirs = self.engine.snapshot(revision), self.model.snapshot(revision)
        assert mine.revision == theirs.revision
        self.snapshots.append((mine, theirs))
        for pair in self.rng.sample(self.snapshots, min(3, len(self.snapshots))):
            question = self.rng.randrange(6)
            namespace, key = self.rng.choice(NAMESPACES), self.rng.choice(KEYS)
            content = [await ask(snapshot, question, namespace, key) for snapshot in pair]
            assert content[0] == content[1], (question, namespace, key, revision)
        while len(self.snapshots) > 4:
            for snapshot in self.snapshots.pop(self.rng.randrange(4)):
                snapshot.close()

    async def run(self, steps: int) -> None:
        watchers = [
            asyncio.ensure_future(self.watch(self.engine, self.seen[0])),
            asyncio.ensure_future(self.watch(self.model, self.seen[1])),
        ]
        await self.start_large()
        # a large commit can end while a read waits for files, so a server may need more steps to meet enough of them
        for step in range(3 * steps):
            if step >= steps and self.met > 100:
                break
            if self.under_way is not None and not self.under_way.done():
                self.met += 1
            action = self.rng.random()
            if action < 0.1:
                await self.start_large()
            elif action < 0.4:
                await self.commit()
            elif action < 0.9:
                await self.look()
            elif action < 0.95:
                self.clock.advance(self.rng.randrange(3))
                for engine in (self.engine, self.model):
                    while engine.expire_due():
                        pass
                self.same_revision()
            else:
                self.engine.tick()
                if self.rng.random() < 0.3:
                    self.engine.checkpoint()
        if self.under_way is not None:
            await self.under_way
        await self.engine.synced(self.model.revision)
        async with asyncio.timeout(WAIT_S):
            while len(self.seen[0]) < len(self.seen[1]):
                await asyncio.sleep(0)
        assert self.seen[0] == self.seen[1]
        for watcher in watchers:
            watcher.cancel()


async def ask(snapshot: Any, question: int, namespace: str, key: str) -> Any:
    if question == 0:
        return content(await snapshot.get(namespace, key))
    if question == 1:
        return [content(entry) for entry in await snapshot.get_many(namespace, KEYS)]
    if question == 2:
        return await snapshot.count(namespace)
    if question == 3:
        return [(k, content(entry)) async for page in snapshot.scan(namespace, key) for k, entry in page]
    if question == 4:
        return sorted(
            [(k, content(entry)) async for page in snapshot.scan(namespace, order="any") for k, entry in page]
        )
    return [(k, content(entry)) async for page in snapshot.history(namespace) for k, entry in page]


def content(entry: Any) -> Any:
    if entry is None:
        return None
    return entry.value, entry.revision, entry.version, entry.created_at, entry.updated_by, entry.expires_at


def small(key: str, value: Any) -> str | None:
    """The term of a unique index on small numbers: few enough that most large commits are allowed."""
    return str(value) if value < 8 else None


def disagree(open_folder: Opener, seed: int, *, unique: bool = False) -> None:
    """Take a few hundred random steps. Raise an error where the engines disagree."""

    async def run(both: Both) -> None:
        for engine in (both.engine, both.model) if unique else ():
            engine.indexes.declare(NAMESPACES[0], [Definition("small", True, small, "small", str)])
            await engine.commit_many([Transaction((), [Put(NAMESPACES[1], "first", 1)])])
        await both.run(400)
        assert both.met > 100
        assert both.refused > 0 or not unique
        await both.engine.close()
        again = open_folder("/store", files=both.disk, clock=both.clock)
        assert again._store.revision == both.model.revision
        for namespace in NAMESPACES:
            mine, theirs = again.snapshot(), both.model.snapshot()
            assert await ask(mine, 3, namespace, "") == await ask(theirs, 3, namespace, "")
        await again.close()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(wal, "PAGE_WRITES", 2)
        if seed % 4 in (1, 2):
            patch.setattr(tables, "SWEEP_PAIRS", 5)
        asyncio.run(run(Both(open_folder, random.Random(seed))))


@pytest.mark.guarantee("atomicity")
@pytest.mark.long
@seeds(enough(4, soak=12), quick=1)
def test_others_never_see_a_part_of_it(open_folder: Opener, seed: int) -> None:
    disagree(open_folder, seed)


@seeds(enough(2, soak=6), quick=0)
def test_a_unique_index_meanwhile(open_folder: Opener, seed: int) -> None:
    disagree(open_folder, seed, unique=True)


@pytest.mark.guarantee("atomicity")
async def test_cancelling_never_leaves_a_part(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wal, "PAGE_WRITES", 2)
    engine = as_server("/store", files=Disk())
    writes = [Put("a", key, 1) for key in KEYS]
    commit = asyncio.ensure_future(engine.commit_large(Transaction((), ()), in_pages(writes, 7), others))
    while engine._store.backlog is None:
        await asyncio.sleep(0)
    commit.cancel()
    snapshot = engine.snapshot()
    assert await snapshot.count("a") == len(KEYS)
    snapshot.close()
    await engine.close()


async def test_a_change_before_the_commit_breaks_its_guards() -> None:
    engine = as_server("/store", files=Disk())
    (revision,) = await engine.commit_many([Transaction((), [Put("a", key, 1) for key in KEYS])])
    for guard in (Unchanged("a", KEYS[3], revision), RangeUnchanged("a", KEYS[2], KEYS[5], revision)):

        async def pages() -> AsyncIterator[Sequence[base.Write]]:
            yield [Put("a", key, 2) for key in KEYS]

        async def other() -> None:
            """Another commit changes the pair between the first check of the guards and the commit."""
            await engine.commit_many([Transaction((), [Put("a", KEYS[3], 3)])])

        guards = [Unchanged("a", KEYS[1], revision), guard]
        assert await engine.commit_large(Transaction(guards, ()), pages(), other) == Conflict(guard, 1)
        (revision,) = await engine.commit_many([Transaction((), [Put("a", key, 1) for key in KEYS])])
    await engine.close()


async def test_an_expired_pair_breaks_no_guard() -> None:
    """The pair had expired before the transaction began, but no commit has deleted it yet."""
    clock = ManualClock()
    engine = as_server("/store", files=Disk(), clock=clock)
    await engine.commit_many([Transaction((), [Put("a", "lock", 1, clock.now() + 1_000_000)])])
    clock.advance(2)
    outcome = await engine.commit_large(
        Transaction([Absent("a", "lock")], ()), in_pages([Put("a", "lock", 2)], 1), others
    )
    assert outcome == 3
    await engine.close()


async def test_a_later_change_breaks_guards_while_a_large_commit_is_applied() -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(wal, "PAGE_WRITES", 2)
        engine = as_server("/store", files=Disk())
        writes = [Put("a", key, 1) for key in KEYS]
        large = asyncio.ensure_future(engine.commit_large(Transaction((), ()), in_pages(writes, 7), others))
        while engine._store.backlog is None:
            await asyncio.sleep(0)
        seen = engine._store.revision
        await engine.commit_many([Transaction((), [Put("a", "other", 1)])])
        await large
        guard = RangeUnchanged("a", "", None, seen)
        assert await engine.commit_many([Transaction([guard], ())]) == [Conflict(guard, 0)]
        await engine.close()


async def test_an_index_has_the_changes_that_were_made_while_a_large_commit_was_applied() -> None:
    """A snapshot of the large commit must find a pair as it was before a later commit changed it."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(wal, "PAGE_WRITES", 2)
        engine = as_server("/store", files=Disk())
        engine.indexes.declare("a", [Definition("small", False, small, "small", str)])
        await engine.commit_many([Transaction((), [Put("a", "other", 1)])])
        assert len(list(engine.indexes.complete("a", "small"))) == 1
        writes = [Put("a", key, 2) for key in KEYS]
        large = asyncio.ensure_future(engine.commit_large(Transaction((), ()), in_pages(writes, 7), others))
        while engine._store.backlog is None:
            await asyncio.sleep(0)
        snapshot = engine.snapshot()
        await engine.commit_many([Transaction((), [Put("a", "other", 3)])])
        await large
        search = Search("small", (entries_of("1"),), 100)
        found = await snapshot.find("a", search)
        assert found is not None and found.changed == ["other"]
        guard = IndexUnchanged("a", "small", *entries_of("1"), snapshot.revision)
        assert await engine.commit_many([Transaction([guard], ())]) == [Conflict(guard, 0)]
        snapshot.close()
        await engine.close()
