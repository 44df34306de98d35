"""Tests of indexes that every engine must pass. ``Conformance`` has the helpers."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Sequence
from typing import Any

import pytest
from kvql_server.engines.base import (
    Absent,
    Clear,
    Conflict,
    Delete,
    Duplicate,
    IndexUnchanged,
    NoDuplicates,
    Put,
    PutRun,
    Transaction,
    at_once,
)
from kvql_server.engines.index_entries import Definition, Found, Search, entries_of
from kvql_server.system.clock import ManualClock

from tests.server.engines.conformance import Conformance


def term(key: str, value: Any) -> str | None:
    """The term of a text is its first letter, and NULL's is that of NULL. Numbers are not in the index."""
    return None if type(value) is int else "0" if value is None else value[:1]


PLAIN = Definition("plain", False, term, "plain", str, form="letter")
UNIQUE = Definition("unique", True, term, "unique", str, form="letter")
ALL = ("", None)


def declare(engine: Any, *definitions: Definition) -> None:
    """Declare indexes, and add all pairs to them, as the first query does."""
    engine.indexes.declare("a", definitions)
    for definition in definitions:
        for _ in engine.indexes.complete("a", definition.name):
            pass


class IndexConformance(Conformance):
    async def find(self, engine: Any, snapshot: Any, *ranges: Any, index: str = "plain", limit: int = 100) -> Any:
        found = await snapshot.find("a", Search(index, ranges, limit))
        return None if found is None else sorted({*found.keys, *found.changed})

    async def test_it_finds_the_pairs_of_a_range(self, engine: Any) -> None:
        await self.commit(engine, Put("a", "k1", "xa"), Put("a", "k2", "y"), Put("a", "k3", "xb"), Put("a", "k4", 7))
        declare(engine, PLAIN)
        await self.commit(engine, Put("a", "k5", "x"), Put("a", "k2", "z"), Delete("a", "k3"), Put("b", "k6", "x"))
        snapshot = engine.snapshot()
        assert await self.find(engine, snapshot, entries_of("x")) == ["k1", "k5"]
        assert await self.find(engine, snapshot, entries_of("y")) == []
        assert await self.find(engine, snapshot, entries_of("x"), entries_of("z")) == ["k1", "k2", "k5"]
        assert await self.find(engine, snapshot, ALL, limit=2) is None
        assert await self.find(engine, snapshot, ALL, index="unknown") is None
        snapshot.close()

    async def test_it_finds_the_first_and_the_last_pairs(self, engine: Any) -> None:
        await self.commit(engine, *[Put("a", f"k{n}", letter) for n, letter in enumerate("cabbed")])
        declare(engine, PLAIN)
        snapshot = engine.snapshot()
        first = await snapshot.find("a", Search("plain", (ALL,), 3, "first"))
        assert first == Found(["k1", "k2", "k3"], [], "b\0k3")
        assert await snapshot.find("a", Search("plain", (("b\0k3\0", None),), 4, "first")) == Found(
            ["k0", "k5", "k4"], []
        )
        last = await snapshot.find("a", Search("plain", (ALL,), 2, "last"))
        assert last == Found(["k4", "k5"], [], "d\0k5")
        assert await snapshot.find("a", Search("plain", (("", last.rest),), 9, "last")) == Found(
            ["k0", "k3", "k2", "k1"], []
        )
        await self.commit(engine, Put("a", "k1", "z"))
        assert {*(await snapshot.find("a", Search("plain", (ALL,), 2, "first"))).changed} == {"k1"}
        snapshot.close()

    async def test_an_index_is_incomplete_until_it_is_needed(self, engine: Any) -> None:
        await self.commit(engine, Put("a", "k1", "x"), Put("a", "k2", "y"), Put("a", "k3", "z"))
        engine.indexes.declare("a", [PLAIN, UNIQUE])
        snapshot = engine.snapshot()
        assert await self.find(engine, snapshot, ALL) is None
        if engine.indexes.is_lazy:  # a program builds unique indexes later, too
            list(engine.indexes.complete("a", "unique"))
        assert await self.find(engine, snapshot, ALL, index="unique") == ["k1", "k2", "k3"]
        building = engine.indexes.complete("a", "plain")
        next(building)
        assert isinstance(await self.commit(engine, Put("a", "k3", "w"), Delete("a", "k1")), int)
        assert list(building) and not list(engine.indexes.complete("a", "plain"))
        newest = engine.snapshot()
        assert await self.find(engine, newest, ALL) == ["k2", "k3"]
        assert await self.find(engine, snapshot, entries_of("x"), entries_of("z")) == ["k1", "k3"]
        snapshot.close()
        newest.close()

    async def test_an_older_snapshot_also_gets_what_has_changed_since(self, engine: Any) -> None:
        declare(engine, PLAIN)
        await self.commit(engine, Put("a", "k1", "x"), Put("a", "k2", "x"), Put("a", "k3", "y"))
        snapshot = engine.snapshot()
        await self.commit(engine, Put("a", "k1", "y"), Delete("a", "k2"))
        assert await self.find(engine, snapshot, entries_of("x")) == ["k1", "k2"]
        await self.commit(engine, Clear("a"))
        assert await self.find(engine, snapshot, entries_of("x")) in (None, ["k1", "k2"])
        newest = engine.snapshot()
        assert await self.find(engine, newest, ALL) == []
        snapshot.close()
        newest.close()

    async def test_an_index_that_is_newer_than_the_snapshot_cannot_tell(self, engine: Any) -> None:
        await self.commit(engine, Put("a", "k1", "x"))
        snapshot = engine.snapshot()
        await self.commit(engine, Put("a", "k1", "y"))
        declare(engine, PLAIN)
        assert await self.find(engine, snapshot, entries_of("x")) is None
        snapshot.close()

    @pytest.mark.parametrize(
        ("write", "holds"),
        [
            (Put("a", "k2", "y"), True), (Put("a", "k1", "xx"), False), (Put("a", "k1", "y"), False),
            (Delete("a", "k1"), False), (Put("a", "k3", "x"), False), (Put("a", "k3", 5), True),
            (Put("b", "k3", "x"), True), (Delete("a", "k2"), True), (Clear("a"), False),
            (Put("a", "hidden", "x"), True),
        ],
    )  # fmt: skip
    async def test_a_range_of_an_index_is_unchanged(self, engine: Any, write: Any, holds: bool) -> None:
        declare(engine, PLAIN)
        seen = await self.commit(engine, Put("a", "k1", "x"), Put("a", "k2", "z"))
        await self.commit(engine, write)
        guard = IndexUnchanged("a", "plain", *entries_of("x"), seen, (("k", "l"),))
        outcome = await self.commit(engine, Put("a", "other", 1), guards=[guard])
        assert isinstance(outcome, int) if holds else outcome == Conflict(guard, 0)

    async def test_a_unique_index_refuses_duplicates(self, engine: Any, clock: ManualClock) -> None:
        engine.indexes.declare("a", [UNIQUE])
        await self.commit(engine, Put("a", "k1", "x"), Put("a", "k2", "y", clock.now() + 1000))
        assert await self.commit(engine, Put("a", "k3", "xx")) == Duplicate("a", UNIQUE, "k3", "xx", "k1")
        assert isinstance(await self.commit(engine, Put("a", "k3", "z1"), Put("a", "k4", "z2")), Duplicate)
        assert await self.keys(engine) == ["k1", "k2"]
        assert isinstance(await self.commit(engine, Put("a", "k1", "x2")), int), "the pair itself may keep its value"
        assert isinstance(await self.commit(engine, Put("a", "k1", "y"), Put("a", "k2", "x")), int), "they exchange"
        assert isinstance(await self.commit(engine, Delete("a", "k1"), Put("a", "k3", "y")), int)
        assert isinstance(await self.commit(engine, Put("a", "n1", None), Put("a", "n2", None), Put("a", "i", 1)), int)
        assert isinstance(await self.commit(engine, Clear("a"), Put("a", "k9", "x")), int)
        assert isinstance(await self.commit(engine, Put("a", "k8", "x")), Duplicate)
        engine.indexes.declare("a", [])
        assert isinstance(await self.commit(engine, Put("a", "k8", "x")), int)

    async def test_expired_pairs_do_not_count(self, engine: Any, clock: ManualClock) -> None:
        engine.indexes.declare("a", [UNIQUE])
        await self.commit(engine, Put("a", "k1", "x", clock.now() + 1000))
        engine.hold_expiry("a")
        clock.advance(1)
        assert isinstance(await self.commit(engine, Put("a", "k2", "x")), int)
        engine.hold_expiry("")
        engine.tick()
        assert isinstance(await self.commit(engine, Put("a", "k3", "x")), Duplicate)

    async def test_runs_and_large_commits(self, engine: Any) -> None:
        engine.indexes.declare("a", [UNIQUE])
        assert await engine.commit_puts(PutRun("a", ["k1", "k2"], ["x", "x"])) is None
        if await engine.commit_puts(PutRun("a", ["k1", "k2"], ["x", "y"])) is None:
            await self.commit(engine, Put("a", "k1", "x"), Put("a", "k2", "y"))
        assert await engine.commit_puts(PutRun("a", ["k3", "k4"], ["z", "y"])) is None

        async def large(writes: Sequence[Any]) -> Any:
            async def pages() -> AsyncIterator[Sequence[Any]]:
                yield writes[:1]
                yield writes[1:]

            return await engine.commit_large(Transaction((), ()), pages(), at_once)

        assert isinstance(await large([Put("a", "k3", "z"), Put("a", "k4", "y")]), Duplicate)
        assert isinstance(await large([Put("a", "k3", "z"), Put("a", "k4", "z")]), Duplicate)
        assert isinstance(await large([Put("a", "k1", "y"), Put("a", "k2", "x")]), int)
        assert isinstance(await large([Put("a", "k3", "z"), Clear("a"), Put("a", "k4", "z")]), int)
        assert await self.keys(engine) == ["k4"]

    async def test_creating_a_unique_index(self, engine: Any) -> None:
        await self.commit(engine, Put("a", "k1", "x"), Put("a", "k2", "y"))
        index = await engine.indexes.build("a", UNIQUE, at_once)
        assert index.duplicates == 0
        assert isinstance(await self.commit(engine, Put("a", "k3", "x")), int), "it promises nothing yet"
        assert isinstance(await self.commit(engine, guards=[NoDuplicates("a", "unique")]), Conflict)
        await self.commit(engine, Delete("a", "k3"))
        assert isinstance(await self.commit(engine, Put("b", "k", 1), guards=[NoDuplicates("a", "unique")]), int)
        assert isinstance(await self.commit(engine, Put("a", "k3", "x")), Duplicate)
        engine.indexes.release(index)
        assert isinstance(await self.commit(engine, Put("a", "k3", "x")), int), "no catalog has it, so it is gone"

    async def test_its_memory_is_counted(self, engine: Any) -> None:
        await self.commit(engine, *[Put("a", f"k{n}", "x") for n in range(100)])
        before = engine.size("a")[1], engine.pair_bytes
        declare(engine, PLAIN)
        assert engine.size("a")[1] - before[0] == engine.pair_bytes - before[1] > 5_000
        await self.commit(engine, *[Delete("a", f"k{n}") for n in range(100)])
        assert engine.size("a") == (0, 0) and engine.pair_bytes == 0
        engine.indexes.declare("a", [])
        await self.commit(engine, Put("a", "k", "x"))
        size = engine.size("a")
        declare(engine, PLAIN)
        engine.indexes.declare("a", [])
        assert engine.size("a") == size

    @pytest.mark.parametrize("seed", range(3))
    async def test_random_writes_against_a_search(self, engine: Any, seed: int) -> None:
        chance, letters = random.Random(seed), "uvwxyz"
        await self.commit(engine, Put("a", "k0", "x"))
        declare(engine, PLAIN, UNIQUE._replace(unique=False))
        opened: list[tuple[Any, dict[str, Any]]] = []
        state: dict[str, Any] = {"k0": "x"}
        for _ in range(300):
            key = f"k{chance.randrange(20)}"
            if chance.random() < 0.02:
                await self.commit(engine, Clear("a"))
                state = {}
            elif chance.random() < 0.3:
                await self.commit(engine, Delete("a", key))
                state.pop(key, None)
            else:
                value = chance.choice([None, 3, chance.choice(letters) + chance.choice(letters)])
                await self.commit(engine, Put("a", key, value), guards=() if key in state else [Absent("a", key)])
                state[key] = value
            if chance.random() < 0.2:
                opened.append((engine.snapshot(), dict(state)))
            if opened and chance.random() < 0.1:
                opened.pop(chance.randrange(len(opened)))[0].close()
            for snapshot, seen in opened[-3:]:
                letter = chance.choice(letters)
                found = await self.find(engine, snapshot, entries_of(letter))
                wanted = {key for key, value in seen.items() if term(key, value) == letter}
                assert found is None or wanted <= set(found)
                if snapshot.revision == await engine.find_revision("a", 2**60):
                    assert found is not None and set(found) == wanted
        for snapshot, _ in opened:
            snapshot.close()
