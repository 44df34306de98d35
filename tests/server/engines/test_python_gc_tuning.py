"""Python's garbage collector has little to do at a time, and the memory of a query is freed without it."""

from __future__ import annotations

import asyncio
import gc
import sys
from collections.abc import Iterator

import pytest
from kvql_server.engines import python_gc_tuning
from kvql_server.engines.base import Put, Transaction
from kvql_server.sql.vectors.dictionary import Dictionary

from kvql.values import Json
from tests.server.here import serving
from tests.server.sql.vectors.test_columns import store as store
from tests.server.timed import TimedStore
from tests.servers import WAIT_S

pytestmark = pytest.mark.long


@pytest.fixture(scope="module", autouse=True)
def _hide_older_objects() -> None:
    """Otherwise, each collection examines all that earlier tests have left in this process."""
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def _no_automatic_collections() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


def test_the_collector_skips_the_values_of_a_large_dictionary_and_they_are_still_freed() -> None:
    strings = tuple(f"value {number}" for number in range(python_gc_tuning.LARGE))
    last = strings[-1]
    references = sys.getrefcount(last)
    dictionary = Dictionary()
    dictionary.encode(strings)
    assert not [one for one in gc.get_referrers(last) if isinstance(one, list | dict)]
    del dictionary
    assert sys.getrefcount(last) == references


async def test_documents_that_replace_others_become_old() -> None:
    """Python begins a collection only if the number of objects grows. Until then, young ones would pile up."""
    async with serving() as here:
        upkeep = asyncio.create_task(here.service.tick())
        try:
            for text in ("[1]", "[2]", "[3]"):
                value = Json(text)
                await here.engine.commit_many([Transaction((), [Put("a", "k", value)])])
                async with asyncio.timeout(WAIT_S):
                    while not any(one is value for one in gc.get_objects(2)):
                        await asyncio.sleep(0.05)
        finally:
            upkeep.cancel()


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT city, count(*), sum(n) FROM main WHERE city LIKE '%1' GROUP BY city",
        "SELECT * FROM main WHERE n = 3 AND city = 'c1'",
        "SELECT key FROM main ORDER BY n DESC LIMIT 3",
        "SELECT DISTINCT city FROM main",
        "SELECT * FROM main LIMIT 5",
        "SELECT count(*) FROM main",
        "SELECT count(*) FROM main AS a JOIN main AS b ON a.key = b.city",
        "SELECT count(*) FROM main AS a WHERE a.n = (SELECT max(b.n) FROM main AS b WHERE b.city = a.city)",
        "UPDATE main SET n = 3 WHERE n = 3 AND city = 'c1'",
    ],
)
def test_a_statement_leaves_no_cycles(store: TimedStore, statement: str) -> None:
    """The objects of a long statement become old, and a server collects old ones only every ten minutes."""
    store(statement)
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        store(statement)
        gc.collect()
        assert [kind for kind in map(type, gc.garbage) if kind.__module__.startswith("kvql")] == []
    finally:
        gc.set_debug(0)
        gc.garbage.clear()


@pytest.fixture
def hidden_json(monkeypatch):
    monkeypatch.setattr(python_gc_tuning, "_hides_young_json", False)
    thresholds = gc.get_threshold()
    gc.set_threshold(700)
    gc.enable()
    python_gc_tuning.hide_all_json()
    python_gc_tuning.settle()
    yield
    gc.set_threshold(*thresholds)


@pytest.mark.usefixtures("hidden_json")
def test_copying_the_items_of_a_dict_stays_atomic():
    """Another thread could run, and change the dict, during any call of a Python function."""
    pairs = dict.fromkeys(range(20_000))
    modules = set()
    sys.setprofile(lambda frame, *_: modules.add(frame.f_globals["__name__"]))
    try:
        list(pairs.items())
    finally:
        sys.setprofile(None)
    assert python_gc_tuning.__name__ not in modules


@pytest.mark.usefixtures("hidden_json")
def test_json_values_are_hidden_from_the_collector_and_still_freed():
    text = str([1, 2])
    references = sys.getrefcount(text)
    values = [Json(text) for _ in range(20_000)]
    python_gc_tuning.settle()
    assert not any(map(gc.is_tracked, values))
    assert gc.is_tracked(values)
    del values
    assert sys.getrefcount(text) == references
