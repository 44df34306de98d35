"""Scans pass over removed keys only once, and never miss a pair because of that."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import closing, nullcontext
from typing import Any

import pytest
from kvql_server.engines.base import Delete, Put
from kvql_server.engines.hashtable import order as key_order
from kvql_server.engines.hashtable import table

from tests.folders import add_layer, as_server
from tests.hash_tables import commit, step
from tests.repetitions import enough
from tests.server.engines.fake_disk import Disk

pytestmark = pytest.mark.long
KEYS = [f"k{n:04}" for n in range(1500)]
WAYS = ["scan", "page", "short_page"]


@pytest.fixture(params=["loaded", "in layers"])
def engine(request: pytest.FixtureRequest) -> Iterator[Any]:
    made = as_server("/store", files=Disk())
    commit(made, *[Put("a", key, 0) for key in KEYS])
    if request.param == "in layers":
        made._saver.resident.budget = 1
        add_layer(made)
        assert made._store.tables["a"].in_layers is not None
    yield made
    made.close_now()


async def first_keys(snapshot: Any, way: str, start: str, end: str | None, order: str, count: int) -> list[str]:
    found: list[str] = []
    if way == "scan":
        async for page in snapshot.scan("a", start, end, order):
            found += page.keys
            if len(found) >= count:
                break
        return found[:count]
    limit = 4
    while len(found) < count:
        keys, _, following = getattr(snapshot.direct(nullcontext()), way)("a", start, end, order, limit)
        found += keys
        if following is None:
            break
        start, end = (start, following) if order == "reverse" else (following, end)
        limit *= 4
    return found[:count]


@pytest.mark.parametrize(
    ("way", "end", "order"), [("scan", None, "key"), ("page", None, "reverse"), ("short_page", "l", "key")]
)
def test_removed_keys_are_read_once(
    engine: Any, way: str, end: str | None, order: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept = KEYS[0] if order == "reverse" else KEYS[-1]
    commit(engine, *[Delete("a", key) for key in KEYS if key != kept])
    read = []
    visible = table.visible
    with closing(engine.snapshot()) as snapshot:
        for _ in range(2):
            assert step(first_keys(snapshot, way, "", end, order, 1)) == [kept]
        monkeypatch.setattr(table, "visible", lambda *given: read.append(given) or visible(*given))
        assert step(first_keys(snapshot, way, "", end, order, 1)) == [kept]
    assert len(read) < 300


def test_one_short_page_has_the_few_pairs_between_many_gaps(engine: Any) -> None:
    kept = KEYS[100::200]
    commit(engine, *[Delete("a", key) for key in KEYS if key not in kept])
    with closing(engine.snapshot()) as snapshot:
        for _ in range(2):
            assert step(first_keys(snapshot, "short_page", "", "l", "key", 99)) == kept
        assert snapshot.direct(nullcontext()).short_page("a", "", "l", "key", 16)[0] == kept


@pytest.mark.parametrize("seed", range(enough(1, soak=50)))
def test_each_snapshot_finds_its_pairs(engine: Any, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_order, "REMOVED_MIN", 2)
    monkeypatch.setattr(key_order, "GAPS_MAX", 16)
    rng = random.Random(seed)
    present = set(KEYS)
    opened = []
    for turn in range(150):
        at = rng.randrange(len(KEYS))
        if rng.random() < 0.5:
            keys = present & set(KEYS[at : at + 300])
            writes = [Delete("a", key) for key in sorted(keys)]
        else:
            near = KEYS[at : at + rng.choice([1, 1, 30, 300]) : rng.choice([1, 9])]
            suffix = rng.choice(["", "", str(turn)])
            keys = {key + suffix for key in near} - present
            writes = [Put("a", key, 1) for key in sorted(keys)]
        if writes:
            commit(engine, *writes)
        present ^= keys
        if turn % 40 == 39:
            add_layer(engine)
        opened.append((engine.snapshot(), sorted(present)))
        for snapshot, expected in opened[::-1] * 2:
            start = KEYS[max(0, at - rng.randrange(99))]
            end = rng.choice([None, "l", f"k{at + rng.randrange(1, 400):04}"])
            order = rng.choice(["key", "reverse"])
            inside = sorted([key for key in expected if start <= key < (end or "l")], reverse=order == "reverse")
            assert step(first_keys(snapshot, rng.choice(WAYS), start, end, order, 40)) == inside[:40]
        while opened and rng.random() < 0.7:
            opened.pop(0)[0].close()
    assert engine._store.tables["a"].gaps.bounds
