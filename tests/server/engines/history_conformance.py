"""Tests for engines that keep history: a mixin for :class:`tests.server.engines.conformance.Conformance`."""

from __future__ import annotations

import asyncio
import random
from contextlib import closing
from typing import Any

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Clear, Delete, Put, PutRun, Removed, Transaction
from kvql_server.engines.sizes import pair_bytes
from kvql_server.system.clock import ManualClock

from kvql.values import Json
from tests.servers import WAIT_S

SECOND = 1_000_000
Model = dict[str, tuple[Any, int, int]]
"""For each key: value, revision, version."""


async def state_of(snapshot: Any, namespace: str = "a", **named: Any) -> Model:
    """Read a namespace by scanning a snapshot."""
    out: Model = {}
    async for page in snapshot.scan(namespace, **named):
        for key, entry in page:
            assert key not in out
            out[key] = (entry.value, entry.revision, entry.version)
    return out


async def state_at(engine: Any, revision: int | None, namespace: str = "a", **named: Any) -> Model:
    snapshot = engine.snapshot(revision)
    try:
        return await state_of(snapshot, namespace, **named)
    finally:
        snapshot.close()


async def history_of(engine: Any, namespace: str = "a", start: str = "", end: str | None = None) -> list[Any]:
    """Read ``history`` as (key, revision, value). For removed pairs the value is 'deleted' or 'expired'."""
    snapshot = engine.snapshot()
    try:
        return [
            (key, s.revision, ("expired" if s.expired else "deleted") if isinstance(s, Removed) else s.value)
            async for page in snapshot.history(namespace, start, end)
            for key, s in page
        ]
    finally:
        snapshot.close()


async def counted(engine: Any, namespace: str = "a") -> int:
    """Compute the size that the engine should report for the pairs of a namespace."""
    return sum(pair_bytes(key, value) for key, (value, _, _) in (await state_at(engine, None, namespace)).items())


async def commits_of(engine: Any, after: int, until: int, namespace: str = "a") -> list[tuple[int, ...]]:
    """Read ``commits`` as (revision, inserted, updated, deleted)."""
    with closing(engine.snapshot()) as snapshot:
        pages = snapshot.commits(namespace, after, until)
        return [(one.revision, one.inserted, one.updated, one.deleted) async for page in pages for one in page]


async def changes_of(engine: Any, after: int, until: int, namespace: str = "a") -> list[tuple[Any, ...]]:
    """Read ``changes`` as (key, before, after), with the states of a ``Model``."""
    with closing(engine.snapshot()) as snapshot:
        return [
            (one.key, *[entry and (entry.value, entry.revision, entry.version) for entry in (one.previous, one.entry)])
            async for page in snapshot.changes(namespace, after, until)
            for one in page
        ]


def difference(old: Model, new: Model) -> list[tuple[Any, ...]]:
    return [(key, old.get(key), new.get(key)) for key in sorted(old | new) if old.get(key) != new.get(key)]


class RandomStore:
    """Makes random commits, and remembers the namespace after each of them."""

    def __init__(self, engine: Any, clock: ManualClock, seed: int) -> None:
        self.engine = engine
        self.clock = clock
        self.random = random.Random(seed)
        self.states: dict[int, Model] = {}
        self.times: dict[int, int] = {}
        print(f"seed {seed}")

    async def step(self) -> None:
        keys = [f"k{n}" for n in range(12)]
        writes: list[Any] = []
        for _ in range(self.random.choice((1, 1, 1, 2, 5))):
            what = self.random.random()
            key = self.random.choice(keys)
            if what < 0.65:
                expires = self.clock.now() + 3 * SECOND if self.random.random() < 0.2 else None
                writes.append(Put("a", key, self.random.randrange(100), expires))
            elif what < 0.97:
                writes.append(Delete("a", key))
            else:
                writes.append(Clear("a"))
        self.clock.advance(self.random.random())
        self.engine.tick()
        await self.note()
        (revision,) = await self.engine.commit_many([Transaction((), writes, f"user{self.random.randrange(3)}")])
        await self.engine.synced(revision)
        await self.note()

    async def note(self) -> None:
        snapshot = self.engine.snapshot()
        self.states[snapshot.revision] = await state_of(snapshot)
        self.times.setdefault(snapshot.revision, self.clock.now())
        snapshot.close()

    async def check(self) -> None:
        """Compare every revision that can be read with the remembered state, using each way of reading."""
        oldest = (await self.engine.find_oldest("a"))[0]
        for revision, model in self.states.items():
            if revision < oldest:
                with pytest.raises(base.Compacted):
                    await state_at(self.engine, revision)
                continue
            assert await state_at(self.engine, revision) == model
            assert list((await state_at(self.engine, revision, order="reverse")).items()) == sorted(
                model.items(), reverse=True
            )
            assert await state_at(self.engine, revision, order="any") == model
            part = {key: state for key, state in model.items() if "k2" <= key < "k6"}
            assert list((await state_at(self.engine, revision, start="k2", end="k6")).items()) == sorted(part.items())
            snapshot = self.engine.snapshot(revision)
            asked = [f"k{n}" for n in range(14)]
            found = await snapshot.get_many("a", asked)
            assert [e is not None and e.value for e in found] == [k in model and model[k][0] for k in asked]
            assert await snapshot.count("a") == len(model)
            snapshot.close()


class HistoryConformance:
    """Needs ``commit`` and the fixtures of ``Conformance``."""

    async def test_commits_and_changes_agree_with_the_states(self, engine: Any, clock: ManualClock) -> None:
        store = RandomStore(engine, clock, 1)
        for n in range(40):
            await store.step()
            if n % 16 == 3:
                await engine.commit_puts(PutRun("a", [f"run{n}-{at}" for at in range(40)], [n] * 40))
        revisions = range(min(store.states), max(store.states) + 1)
        states = {revision: await state_at(engine, revision) for revision in revisions}
        commits = []
        for revision in reversed(revisions[1:]):
            if changed := difference(states[revision - 1], states[revision]):
                _, olds, news = zip(*changed, strict=True)
                inserted, deleted = olds.count(None), news.count(None)
                commits.append((revision, inserted, len(changed) - inserted - deleted, deleted))
        for _ in range(12):
            after, until = sorted(store.random.sample(revisions, 2))
            assert await changes_of(engine, after, until) == difference(states[after], states[until])
            assert await commits_of(engine, after, until) == [one for one in commits if after < one[0] <= until]

    async def test_history_after_a_revision_begins_with_its_state(self, engine: Any) -> None:
        revisions = await engine.commit_many([Transaction((), [Put("a", "k", n)]) for n in range(4)])
        with closing(engine.snapshot()) as snapshot:
            pages = snapshot.history("a", "k", "k\0", revisions[2])
            assert [entry.value async for page in pages for _, entry in page] == [2, 3]

    @pytest.mark.guarantee("time-travel")
    @pytest.mark.parametrize("seed", range(6))
    async def test_every_revision_can_be_read(self, engine: Any, clock: ManualClock, seed: int) -> None:
        store = RandomStore(engine, clock, seed)
        for _ in range(60):
            await store.step()
        await store.check()

    @pytest.mark.parametrize("seed", range(3))
    async def test_applying_watched_changes_gives_every_state(self, engine: Any, clock: ManualClock, seed: int) -> None:
        store = RandomStore(engine, clock, seed)
        start = engine.snapshot().revision
        for _ in range(60):
            await store.step()
        newest = max(store.states)
        watching = engine.watch("a", start)
        folded: dict[str, Any] = {}
        revision = start
        while revision < max(r for r, s in store.states.items() if s != store.states.get(r - 1)):
            commit = await asyncio.wait_for(anext(watching), WAIT_S)
            assert commit.revision > revision
            revision = commit.revision
            for change in commit.changes:
                before = folded.pop(change.key, None)
                assert (before is None) == (change.previous is None)
                assert before is None or before.revision == change.previous.revision
                if change.entry is not None:
                    folded[change.key] = change.entry
            assert {k: e.value for k, e in folded.items()} == {k: s[0] for k, s in store.states[revision].items()}
        assert revision <= newest
        await watching.aclose()

    async def test_history_has_every_state_of_each_key(self, engine: Any, clock: ManualClock) -> None:
        first = (await engine.commit_many([Transaction((), [Put("a", "k", 1)], "ann", "why")]))[0]
        await engine.commit_many([Transaction((), [Put("a", "k", 2), Put("a", "b", "x", clock.now() + SECOND)])])
        await engine.commit_many([Transaction((), [Delete("a", "k")], "bob", "old")])
        await engine.commit_many([Transaction((), [Put("a", "k", 3), Put("a", "z", 1)])])
        clock.advance(2)
        engine.tick()
        await engine.commit_many([Transaction((), [Put("a", "n", 1), Delete("a", "n")])])
        assert await history_of(engine) == [
            ("b", first + 1, "x"),
            ("b", first + 4, "expired"),
            ("k", first, 1),
            ("k", first + 1, 2),
            ("k", first + 2, "deleted"),
            ("k", first + 3, 3),
            ("z", first + 3, 1),
        ]
        assert [row[0] for row in await history_of(engine, start="c", end="l")] == ["k"] * 4
        snapshot = engine.snapshot()
        deleted = [s async for page in snapshot.history("a", "k", "k\0") for _, s in page][2]
        assert (deleted.updated_by, deleted.comment, deleted.value, deleted.expired) == ("bob", "old", None, False)
        snapshot.close()
        assert await history_of(engine, "nothing") == []

    async def test_revisions_are_found_by_time(self, engine: Any, clock: ManualClock) -> None:
        at: list[tuple[int, int]] = []
        for n in range(5):
            (revision,) = await engine.commit_many([Transaction((), [Put("a", "k", n)])])
            at.append((clock.now(), revision))
            await engine.commit_many([Transaction((), [Put("b", "k", n)])])
            clock.advance(10)
        for time, revision in at:
            assert await engine.find_revision("a", time) == revision
            assert await engine.find_revision("a", time + 9 * SECOND) == revision
        earlier = await engine.find_revision("a", at[0][0] - 10 * SECOND)
        assert earlier < at[0][1] and await state_at(engine, earlier) == {}, "there was nothing before the first change"

    async def test_a_namespace_is_readable_before_its_first_change(self, engine: Any, clock: ManualClock) -> None:
        (first,) = await engine.commit_many([Transaction((), [Put("b", "k", 1)])])
        engine.keep_history("a", 3600 * SECOND, 1 << 20)
        watching = engine.watch("a", first)
        waiting = asyncio.ensure_future(anext(watching))
        await asyncio.sleep(0)
        (second,) = await engine.commit_many([Transaction((), [Put("b", "k", 2)])])
        assert await state_at(engine, first) == await state_at(engine, second) == {}
        (third,) = await engine.commit_many([Transaction((), [Put("a", "k", 1)])])
        await engine.synced(third)
        assert await state_at(engine, first) == await state_at(engine, second) == {}
        assert (await asyncio.wait_for(waiting, WAIT_S)).revision == third
        await watching.aclose()

    @pytest.mark.guarantee("time-travel")
    async def test_history_is_deleted_when_its_time_ends(self, engine: Any, clock: ManualClock) -> None:
        engine.keep_history("a", 60 * SECOND, 1 << 20)
        store = RandomStore(engine, clock, 1)
        for _ in range(20):
            await store.step()
        middle = max(store.states)
        clock.advance(30)
        for _ in range(20):
            await store.step()
        clock.advance(59.5 - (clock.now() - store.times[middle]) / SECOND)
        engine.tick()
        await store.note()
        assert 0 < (await engine.find_oldest("a"))[0] <= middle
        await store.check()
        assert all(row[1] <= max(store.states) for row in await history_of(engine))
        clock.advance(120)
        engine.tick()
        await store.note()
        assert (await engine.find_oldest("a"))[0] >= max(
            r for r, t in store.times.items() if t < clock.now() - 60 * SECOND
        )
        newest = await state_at(engine, max(store.states))
        assert {row[0]: row[2] for row in await history_of(engine)} == {key: state[0] for key, state in newest.items()}

    @pytest.mark.guarantee("time-travel")
    async def test_history_is_bounded_by_bytes(self, engine: Any, clock: ManualClock) -> None:
        engine.keep_history("a", 3600 * SECOND, 2 << 20)
        for n in range(400):
            await engine.commit_many([Transaction((), [Put("a", f"k{n % 7}", "x" * 20_000)])])
        assert engine.status()["history"]["a"]["bytes"] < 2.1 * (1 << 20)
        newest = engine.snapshot().revision
        assert newest - 120 < (await engine.find_oldest("a"))[0] < newest - 80
        assert len(await state_at(engine, (await engine.find_oldest("a"))[0])) == 7

    async def test_no_history(self, engine: Any, clock: ManualClock) -> None:
        engine.keep_history("a", 0, 1 << 20)
        (first,) = await engine.commit_many([Transaction((), [Put("a", "k", 1)])])
        (second,) = await engine.commit_many([Transaction((), [Put("a", "k", 2)])])
        assert (await engine.find_oldest("a"))[0] == second
        with pytest.raises(base.Compacted):
            await state_at(engine, first)
        assert await history_of(engine) == [("k", second, 2)]
        assert {k: s[0] for k, s in (await state_at(engine, second)).items()} == {"k": 2}

    async def test_a_forgotten_namespace(self, engine: Any, clock: ManualClock) -> None:
        def upkeep() -> set[str]:
            checkpoint = getattr(engine, "checkpoint", None)
            if checkpoint is not None:
                checkpoint()
            engine.tick()
            return set(engine.status()["history"])

        await engine.commit_many([Transaction((), [Put("a", f"k{n}", n) for n in range(5)])])
        reader = engine.snapshot()
        engine.forget("a")
        await engine.commit_many([Transaction((), [Clear("a"), Put("b", "k", 1)])])
        assert "a" not in upkeep()
        assert await reader.count("a") == 5  # an open snapshot stays readable
        reader.close()
        await engine.commit_many([Transaction((), [Put("b", "k", 2)])])
        assert "a" not in upkeep()
        # a new namespace of this name has a new history
        engine.keep_history("a", 60 * SECOND, 1 << 20)
        (second,) = await engine.commit_many([Transaction((), [Put("a", "new", 1)])])
        await engine.commit_many([Transaction((), [Delete("a", "new")])])
        assert "a" in upkeep()
        assert {k: s[0] for k, s in (await state_at(engine, second)).items()} == {"new": 1}

    async def test_reading_before_the_kept_history_fails(self, engine: Any, clock: ManualClock) -> None:
        for n in range(5):
            clock.advance(1)
            (revision,) = await engine.commit_many([Transaction((), [Put("a", "k", n)])])
        engine.keep_history("a", 3 * SECOND // 2, 1 << 20)
        assert (await state_at(engine, revision - 1))["k"][0] == 3
        with pytest.raises(base.Compacted):
            await state_at(engine, revision - 3)
        with pytest.raises(base.Compacted):
            await anext(engine.watch("a", revision - 3))

    async def test_a_snapshot_of_an_earlier_revision_does_not_change(self, engine: Any, clock: ManualClock) -> None:
        (first,) = await engine.commit_many([Transaction((), [Put("a", f"k{n}", n) for n in range(10)])])
        (second,) = await engine.commit_many([Transaction((), [Put("a", "k1", "new"), Delete("a", "k2")])])
        old = engine.snapshot(first)
        assert len(await state_of(old)) == 10
        await engine.commit_many([Transaction((), [Clear("a"), Put("a", "k1", "newer")])])
        assert {k: s[0] for k, s in (await state_of(old)).items()} == {f"k{n}": n for n in range(10)}
        assert (await state_at(engine, second))["k1"][0] == "new"
        old.close()

    @pytest.mark.long
    async def test_truncating_many(self, engine: Any, clock: ManualClock) -> None:
        """There are more pairs than an engine records singly."""
        engine.keep_history("a", 3600 * SECOND, 1 << 30)
        (first,) = await engine.commit_many([Transaction((), [Put("a", f"k{n}", n) for n in range(self.many)])])
        (second,) = await engine.commit_many([Transaction((), [Clear("a"), Put("a", "k5", "five"), Put("a", "x", 1)])])
        await engine.synced(second)
        assert len(await state_at(engine, first)) == self.many
        assert {k: s[0] for k, s in (await state_at(engine, second)).items()} == {"k5": "five", "x": 1}
        watching = engine.watch("a", first)
        changes = {change.key: change for change in (await asyncio.wait_for(anext(watching), WAIT_S)).changes}
        assert len(changes) == self.many + 1 and changes["k7"].entry is None and changes["k7"].previous.value == 7
        assert changes["k5"].previous.value == 5 and changes["k5"].entry.value == "five"
        await watching.aclose()
        assert await history_of(engine, start="k5", end="k50") == [("k5", first, 5), ("k5", second, "five")]
        engine.keep_history("a", 0, 0)
        for _ in range(10):
            engine.tick()
        assert {k: s[0] for k, s in (await state_at(engine, second)).items()} == {"k5": "five", "x": 1}

    @pytest.mark.long
    async def test_two_truncations_in_one_commit(self, engine: Any, clock: ManualClock) -> None:
        (first,) = await engine.commit_many([Transaction((), [Put("a", f"k{n}", n) for n in range(self.many)])])
        between = [Put("a", f"n{n}", n) for n in range(self.many)]
        writes = [Clear("a"), *between, Clear("a"), Put("a", "last", 1)]
        (second,) = await engine.commit_many([Transaction((), writes)])
        assert await state_at(engine, first) == {f"k{n}": (n, first, 1) for n in range(self.many)}
        assert await state_at(engine, second) == {"last": (1, second, 1)}
        assert await commits_of(engine, first, second) == [(second, 1, 0, self.many)]
        assert len(await changes_of(engine, first, second)) == self.many + 1

    @pytest.mark.long
    async def test_a_slow_watcher_never_gets_half_a_commit(self, engine: Any, clock: ManualClock) -> None:
        """The history is deleted while a watch is behind. The watch must deliver whole commits or fail."""
        (first,) = await engine.commit_many([Transaction((), [Put("a", f"k{n}", n) for n in range(self.many)])])
        watching = engine.watch("a", first)
        puts = Transaction((), [Put("a", "k", 1)])
        second, third = await engine.commit_many([puts, Transaction((), [Clear("a")])])
        await engine.synced(third)
        assert (await anext(watching)).revision == second
        engine.trim_history("a")
        for _ in range(10):
            engine.tick()
        try:
            assert len(list((await anext(watching)).changes)) == self.many + 1
        except base.Compacted as e:
            assert e.oldest == third
        await watching.aclose()

    async def test_changed_grows_with_each_commit_that_changes_the_namespace(
        self, engine: Any, clock: ManualClock
    ) -> None:
        def changed(namespace: str) -> Any:
            snapshot = engine.snapshot()
            try:
                return snapshot.changed(namespace)
            finally:
                snapshot.close()

        async def commit(*writes: Any) -> None:
            await engine.commit_many([Transaction((), writes)])

        await commit(Put("other", "k", 1), Put("a", "k", 1))
        other, last = changed("other"), changed("a")
        old = engine.snapshot()
        for writes in (
            [Put("a", "k", 2)], [Delete("a", "k")], [Put("a", "k", 3, clock.now() + SECOND)], [Clear("a")],
            [Put("a", "k", 4)], [Clear("a"), Put("a", "k", 5)],
        ):  # fmt: skip
            await commit(*writes)
            assert last < changed("a")
            last = changed("a")
        if await engine.commit_puts(PutRun("a", ["new"], [1])) is not None:
            assert last < changed("a")
        assert changed("other") == other
        assert old.changed("a") is None
        old.close()

    # ── space ─────────────────────────────────────────────────────────────────────────────────────────────────

    async def test_bytes_are_counted(self, engine: Any, clock: ManualClock) -> None:
        async def commit(*writes: Any) -> None:
            await engine.commit_many([Transaction((), writes)])
            assert {name: pairs for name, pairs, _ in engine.usage()}["a"] == await counted(engine)
            snapshot = engine.snapshot()
            assert engine.size("a") == (await snapshot.count("a"), await counted(engine))
            snapshot.close()
            assert engine.pair_bytes == await counted(engine) + await counted(engine, "b")

        await commit(Put("a", "k", "x" * 1000), Put("a", "l", "𝄞" * 1000), Put("b", "k", 1))
        assert engine.pair_bytes > 5000, "characters beyond ASCII take more memory"
        await commit(Put("a", "k", "y"), Put("a", "k", "y" * 50), Put("a", "m", Json("[1, 2]")), Delete("a", "m"))
        await commit(Put("a", "l", b"123", clock.now() + SECOND))
        clock.advance(1)
        await commit(Put("a", "n", None))
        if await engine.commit_puts(PutRun("a", ["r1", "r2"], ["x" * 70, 2])) is not None:
            await commit(Delete("a", "r1"))
        await commit(Clear("a"), Put("a", "k", "new"))
        await commit(Clear("a"))
        assert engine.pair_bytes == await counted(engine, "b")

    async def test_history_is_deleted_when_space_is_needed(self, engine: Any) -> None:
        for n in range(20):
            await engine.commit_many([Transaction((), [Put("a", "k", f"{n}" * 1000), Put("b", "k", n)])])
        await engine.commit_many([Transaction((), [Delete("a", "k")])])
        while {name: history for name, _, history in engine.usage()}["a"]:
            engine.trim_history("a")
        assert await history_of(engine) == []
        assert len(await history_of(engine, "b")) == 20
        await engine.commit_many([Transaction((), [Put("a", "k", 1)])])
        assert [value for _, _, value in await history_of(engine)] == [1]

    async def test_the_facts_of_puts_are_read_by_key_and_revision(self, engine):
        first = await self.commit(engine, Put("a", "k", 1, None, "+"), Put("a", "m", 1), Put("b", "k", 1, None, "~"))
        second = await self.commit(engine, Put("a", "k", 2, None, "~"), Put("a", "j", 1, None, "-\nm"))
        snapshot = engine.snapshot()

        async def facts(*limits):
            return [(one.key, one.revision, one.text) async for page in snapshot.facts("a", *limits) for one in page]

        assert await facts(0, second) == [("j", second, "-\nm"), ("k", first, "+"), ("k", second, "~")]
        assert await facts(0, first) == [("k", first, "+")]
        assert await facts(first, second, "k", "l") == [("k", second, "~")]
        snapshot.close()
