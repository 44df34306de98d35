"""Commits with many range guards. A transaction has one for each range that it has read."""

from __future__ import annotations

import random
from typing import Any

import pytest
from kvql_server.engines.base import Conflict, Delete, Put, RangeUnchanged, Transaction
from kvql_server.engines.hashtable import HashTableEngine
from kvql_server.engines.hashtable.table import Table
from kvql_server.engines.journal import Journal

from tests.folders import as_server
from tests.hash_tables import commit, step
from tests.server.engines.fake_disk import Disk

KEYS = [f"k{n:03}" for n in range(300)]


def store(rng: random.Random, *, journaled: bool) -> tuple[HashTableEngine, int, set[str]]:
    """Make a store, and return it with a revision and the keys that changed since.

    With ``journaled``, its journal contains these changes.
    """
    engine = as_server("/store", files=Disk())
    if not journaled:
        engine.keep_history("a", 0, 0)
    commit(engine, *[Put("a", key, 0) for key in KEYS[::2]])
    snapshot = engine.snapshot()
    changed = set(rng.sample(KEYS, 20))
    for key in changed:
        there = key in KEYS[::2]
        commit(engine, Delete("a", key) if there and rng.random() < 0.5 else Put("a", key, 1))
        if not there and rng.random() < 0.3:
            commit(engine, Delete("a", key))
    if not journaled:
        engine._store.forget_unkept(engine._store.revision)
    assert engine._store.guards._is_known(engine._store.journals["a"], snapshot.revision) is journaled
    return engine, snapshot.revision, changed


@pytest.mark.parametrize("journaled", [True, False])
@pytest.mark.parametrize("seed", range(5))
def test_each_range_notices_its_changes(seed: int, journaled: bool) -> None:
    rng = random.Random(seed)
    engine, revision, changed = store(rng, journaled=journaled)
    held: list[RangeUnchanged] = []
    broken: list[RangeUnchanged] = []
    for _ in range(300):
        start, end = rng.choice(["", *KEYS]), rng.choice([*KEYS, "k1", "l", None])
        guard = RangeUnchanged("a", start, end, revision)
        hit = any(key >= start and (end is None or key < end) for key in changed)
        (broken if hit else held).append(guard)
    assert broken and len(held) > 30
    for guard in broken:
        (outcome,) = step(engine.commit_many([Transaction([*held[:3], guard], ())]))
        assert outcome == Conflict(guard, 3)
        (outcome,) = step(engine.commit_many([Transaction([guard], ())]))
        assert outcome == Conflict(guard, 0)
    (outcome,) = step(engine.commit_many([Transaction(held, ())]))
    assert isinstance(outcome, int)
    engine.close_now()


@pytest.mark.parametrize("journaled", [True, False])
def test_many_ranges_read_the_changes_once(journaled: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Guards are checked while no other commit can run, so this must be fast."""
    engine, revision, _ = store(random.Random(0), journaled=journaled)
    looks = 0

    class Counted(dict[str, Any]):
        def items(self) -> Any:
            nonlocal looks
            looks += 1
            return super().items()

    records = Journal.between

    def counted(journal: Journal, after: int, until: int) -> Any:
        nonlocal looks
        looks += 1
        return records(journal, after, until)

    monkeypatch.setattr(Journal, "between", counted)
    table: Table = engine._store.tables["a"]
    table.entries = Counted(table.entries)
    guards = [RangeUnchanged("a", f"x{n}", f"x{n}x", revision) for n in range(100)]
    (outcome,) = step(engine.commit_many([Transaction(guards, ())]))
    assert isinstance(outcome, int) and 1 <= looks <= 2
    engine.close_now()
