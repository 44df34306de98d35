"""The rows of a frame are the pairs of a snapshot, also while commits and the upkeep go on between the steps."""

from __future__ import annotations

import random
import types
from collections.abc import Generator, Iterator
from itertools import chain, islice

import pytest
from kvql_server.engines.base import Delete, Put, PutRun, Write, at_once
from kvql_server.engines.column_cache import frame
from kvql_server.engines.entries import Meta, visible
from kvql_server.engines.hashtable.commit_applier import Backlog
from kvql_server.engines.hashtable.snapshots import Snapshot
from kvql_server.engines.hashtable.store import Store
from kvql_server.executor import step

from tests.repetitions import enough
from tests.soak import columns

META = Meta(0, "", "")
EXPIRES = 50


@types.coroutine
def _pause() -> Iterator[None]:
    yield


def _view(snapshot: Snapshot, rows: frame.Frame) -> Generator[None, None, frame.View | None]:
    return (yield from snapshot.view(rows, {}, _pause).__await__())


def _pairs(view: frame.View) -> list[tuple[str, int]]:
    return [(view.frame.keys[row], view.frame.entries[row].value) for chunk in view.chunks for row in chunk]


class Random:
    """Makes random commits, and reads snapshots through the frame, in random steps."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self._store = Store()
        self._count = 0
        self.compared = 0
        for _ in range(100):
            self.commit()

    def _writes(self, count: int) -> list[Write]:
        r, writes = self._random, list[Write]()
        for _ in range(count):
            self._count += 1
            key = f"k{r.randrange(60)}"
            expires = r.choice([None, None, None, EXPIRES])
            writes.append(Put("t", key, self._count, expires) if r.random() < 0.75 else Delete("t", key))
        return writes

    def commit(self) -> None:
        store, chance = self._store, self._random.random()
        if store.backlog is None and chance < 0.1:
            commit = Backlog(store, large=True)
            commit.add(self._writes(20))
            store.begin(commit, META, store.revision + 1)
        elif store.backlog is not None and chance < 0.5:
            store.backlog.carry_out(3)
        elif store.backlog is None and chance < 0.2:
            keys = [f"n{self._count}-{number}" for number in range(5)]
            store.apply_puts(PutRun("t", keys, [0] * 5, "", ""), META, store.revision + 1)
            self._count += 1
        else:
            store.apply(self._writes(self._random.choice([1, 1, 2, 5])), META, store.revision + 1)

    def reader(self) -> Iterator[None]:
        if self._store.backlog is not None:
            return
        time = self._random.choice([0, 2 * EXPIRES])
        snapshot = self._store.newest(time)
        table = self._store.tables["t"]
        found = [(key, visible(entry, snapshot.revision, time)) for key, entry in table.entries.items()]
        expected = {key: entry.value for key, entry in found if entry is not None}
        for _ in range(self._random.randrange(3)):
            yield
        rows = snapshot.frame("t")
        view = None if rows is None else (yield from _view(snapshot, rows))
        if view is not None:
            yield
            assert _pairs(view) == sorted(expected.items())
            self.compared += 1
        snapshot.close()

    def run(self, steps: int) -> None:
        readers: list[Iterator[None]] = []
        upkeep: Iterator[None] = iter(())
        for _ in range(steps):
            chance = self._random.random()
            if chance < 0.4:
                self.commit()
            elif chance < 0.5 and len(readers) < 4:
                readers.append(self.reader())
            elif chance < 0.6:
                upkeep = upkeep if next(upkeep, self) is None else self._store.frames.tidy(0)
            elif readers:
                one = self._random.choice(readers)
                if one in islice(chain(one, [one]), self._random.randrange(1, 10)):  # it has ended
                    readers.remove(one)
        for one in readers:
            for _ in one:
                pass


@pytest.mark.parametrize("seeds", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, enough(4, soak=10)))])
def test_rows_are_the_pairs_of_a_snapshot(seeds: int) -> None:
    compared = 0
    with columns.forced({frame: {"CHANGES": 5, "STEP": 9, "CHUNK_ROWS": 8}}):
        for seed in range(10 * seeds, 10 * seeds + 10):
            steps = Random(seed)
            steps.run(400)
            compared += steps.compared
    assert compared > 50


def test_a_frame_with_many_dead_rows_is_dropped() -> None:
    """Otherwise a pair that changes all the time would need more and more memory."""
    store = Store()
    store.apply([Put("t", "k", 0, None)], META, 1)
    with columns.forced({frame: {"_STALE": 100}}):
        rows = store.frames.of(store.tables["t"], store.revision, "", None)
        for number in range(2, 200):
            store.apply([Put("t", "k", number, None)], META, number)
            for _ in rows.catch_up():
                pass
        assert len(rows.keys) > 100
        assert store.frames.of(store.tables["t"], store.revision, "", None) is not rows


def test_a_pair_is_created_and_removed_before_the_first_rows_are_made() -> None:
    store = Store()
    store.apply([Put("t", f"k{number}", number, None) for number in range(3)], META, 1)
    with columns.forced({}):
        snapshot = store.newest(0)
        rows = snapshot.frame("t")
        store.apply([Put("t", "new", 3, None)], META, 2)
        store.apply([Delete("t", "new")], META, 3)
        for one in (snapshot, store.newest(0)):
            assert _pairs(step(one.view(rows, {}, at_once))) == [("k0", 0), ("k1", 1), ("k2", 2)]
            one.close()
