"""``kvql.Cache`` and ``memoize``."""

from __future__ import annotations

import asyncio
import dataclasses
import enum
import functools
import json
import pickle
import threading
import warnings
from collections import OrderedDict
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import PurePosixPath

import pytest

import kvql
from kvql.cache import claims
from tests.servers import WAIT_S, wait_until


@dataclasses.dataclass
class Point:
    x: int


class Colour(enum.IntEnum):
    RED = 1


@pytest.fixture
def cache():
    with kvql.Cache(":memory:", max_bytes=100_000) as made:
        yield made


def test_a_cache_keeps_its_limit_until_another_is_passed(tmp_path):
    for given, kept in ((3700, 3), (None, 3), ("5kB", 4)):
        with kvql.Cache(tmp_path, given) as cache, pickle.loads(pickle.dumps(cache)) as copy:  # noqa: S301 - its own
            for key in "abcdef":
                copy[key] = bytes(1000)
            assert list(cache) == list("abcdef")[-kept:]


def test_opening_a_cache_with_its_present_limit_writes_nothing(tmp_path):
    revisions = set()
    for limit in (5120, "5kB", "5 KB", 5120):
        with kvql.Cache(tmp_path, limit) as cache:
            revisions.add(cache.revision)
    assert len(revisions) == 1


def test_a_namespace_that_does_not_evict_is_refused(tmp_path):
    with kvql.open(tmp_path, namespace="cache") as store:
        store["order"] = 1
        with pytest.raises(kvql.DataError, match="namespace cache exists, but does not have eviction enabled"):
            kvql.Cache(tmp_path)
        assert dict(store) == {"order": 1}


def test_a_namespace_that_is_meant_as_a_cache_gets_no_warning(tmp_path):
    url = f"kvql+file:{tmp_path}?ns="
    with warnings.catch_warnings(action="error", category=kvql.ResultWarning):
        kvql.Cache(url + "sessions", namespace="sessions").close()
        kvql.Cache(url + "sessions").close()  # it is already a cache
        kvql.Cache(url + "pagecache").close()


def test_the_hint_for_the_namespace_in_the_url_suggests_a_separate_one(tmp_path):
    url = f"kvql+file:{tmp_path}?ns=shop"
    with kvql.open(url), pytest.raises(kvql.DataError, match='HINT: pass another namespace, such as namespace="cache"'):
        kvql.Cache(url)


def test_equal_calls_have_one_key(cache):
    @cache.memoize(60, name="price", ignore=["session"])
    def price(item, count=1, *, session=None, **more):
        return None

    assert price("tea") is price("tea", 1) is price(count=1, item="tea", session=object()) is None
    assert cache.stats() == {"hits": 2, "misses": 1, "evictions": 0}
    assert [key.partition("/")[0] for key in cache] == ["price('tea', 1, _, {})"]
    assert cache.ttl(price.cache_key("tea")) <= timedelta(minutes=1)
    assert price.cache_key({"a": {0, 8}, "b": 2}, x=1, y=2) == price.cache_key({"a": {8, 0}, "b": 2}, x=1, y=2)


def test_different_arguments_have_different_keys(cache):
    arguments = [
        1, 1.0, True, "1", b"1", Decimal(1), Colour.RED, Point(1), (1,), [1], {1}, {1: 1}, OrderedDict({1: 1}), 0.0,
        -0.0, None, "None", ("a", "b"), ("a', 'b",), "\n\0\ud800 ", "x" * 900, "x" * 901, 10**5000, date(2030, 1, 1),
        datetime(2030, 1, 1), datetime(2030, 1, 1, tzinfo=UTC), PurePosixPath("1"), int,
    ]  # fmt: skip
    numbers = list(range(100))
    number = cache.memoize()(lambda argument: numbers.pop(0))
    assert [*map(number, arguments)] == [number(argument=one) for one in arguments] == [*range(len(arguments))]


def test_an_argument_without_a_lasting_value_is_refused(cache):
    circle = []
    circle.append(circle)
    for argument in (object(), [len], circle, type("Text", (str,), {})("a")):
        with pytest.raises(TypeError, match=r"argument x of .* cannot be part of a key"):
            cache.memoize()(lambda x: 1)(argument)


def test_functions_of_one_name_do_not_share_results(cache):
    def times(factor):
        @cache.memoize()
        def product(x):
            return x * factor

        return product

    assert [times(factor)(2) for factor in (2, 3, [1], [2])] == [4, 6, [1, 1], [2, 2]]
    assert times(2).cache_key(1) == times(2).cache_key(1)
    assert [cache.memoize()(one)(5) for one in (lambda x: x + 1, lambda x: x - 1, "a".ljust, "b".ljust)] == [
        6, 4, "a    ", "b    ",
    ]  # fmt: skip


def test_plain_results_come_back_as_they_were(cache):
    results = [
        None,
        1.0,
        float("inf"),
        "n + 1",
        b"",
        Decimal("1.50"),
        {"b": [1.0, True], "a": 2**70},
        datetime.now(UTC),
    ]
    result = cache.memoize()(lambda at: results[at])
    for _ in range(2):
        assert repr([*map(result, range(len(results)))]) == repr(results)
    assert len(cache) == len(results)


@pytest.mark.parametrize(
    "result", [(1,), {1: 2}, [Decimal(1)], {1}, date.min, Colour.RED, timedelta(1), 10**1000, bytes(200_000)], ids=type
)
def test_other_results_are_returned_with_one_warning(cache, result):
    function = cache.memoize()(lambda: result)
    with pytest.warns(kvql.CacheWarning, match="encoder") as caught:
        assert function() is function() is result
    assert len(caught) == 1 and not cache


def test_an_encoder_decides_what_comes_back():
    with kvql.Cache(":memory:", encoder=pickle.dumps, decoder=pickle.loads) as cache:
        pair = cache.memoize()(lambda: (Point(1), bytes(2_000_000)))
        assert pair() == pair() and cache.stats()["hits"] == 1
    with kvql.Cache(":memory:", encoder=json.dumps, decoder=json.loads) as cache, pytest.warns(kvql.CacheWarning):
        assert cache.memoize()(lambda: (1, 2))() == (1, 2)


def test_an_exception_is_not_kept_and_a_function_may_call_itself(cache):
    outcomes = [1, None, 0]

    @cache.memoize()
    def attempt():
        outcome = outcomes.pop()
        return attempt() if outcome is None else 1 / outcome

    with pytest.raises(ZeroDivisionError):
        attempt()
    assert attempt() == attempt() == 1
    with cache.transaction() as con:
        inside = cache.memoize(name="inside")(lambda: 2)
        assert inside() == 2
        assert con.execute("SELECT count(*) FROM cache_claims").fetchall() == [(0,)]
    assert cache[inside.cache_key()] == 2


@pytest.mark.long
def test_threads_wait_for_a_claim_that_is_renewed(cache, monkeypatch):
    monkeypatch.setattr(claims, "RENEW_S", 0.02)
    calls = []
    together = threading.Barrier(4, timeout=WAIT_S)

    def is_renewed():
        with cache.connection() as con:
            return con.execute("SELECT key FROM cache_claims WHERE key.version > 2").fetchall()

    @cache.memoize()
    def slow():
        calls.append(1)
        wait_until(is_renewed)
        return 7

    with ThreadPoolExecutor(4) as threads:
        assert [*threads.map(lambda _: (together.wait(), slow())[1], range(4))] == [7] * 4
    assert len(calls) == 1


@pytest.mark.long
async def test_one_task_takes_over_from_a_cancelled_one(cache):
    calls = []
    begun = asyncio.Event()

    @cache.memoize()
    async def slow():
        calls.append(1)
        begun.set()
        await asyncio.sleep(WAIT_S if len(calls) == 1 else 0)
        return 7

    first = asyncio.create_task(slow())
    await begun.wait()
    others = asyncio.gather(*[slow() for _ in range(8)])
    first.cancel()
    assert await others == [7] * 8 and len(calls) == 2


def test_a_result_above_64_bits_is_cached_with_its_type(cache):
    calls = []

    @cache.memoize()
    def same(number):
        calls.append(number)
        return number

    numbers = [2**63, -(10**100), Decimal(5), Decimal("1" * 30 + ".0")]
    assert [repr(same(number)) for number in numbers * 2] == list(map(repr, numbers * 2))
    assert calls == numbers
    with pytest.warns(kvql.CacheWarning):
        assert [type(same(Decimal(2**63))) for _ in range(2)] == [Decimal, Decimal]


def test_the_state_of_a_dataclass_beside_its_fields_is_part_of_the_key(cache):
    @dataclasses.dataclass
    class Rate:
        percent: dataclasses.InitVar[int]

        def __post_init__(self, percent):
            self.factor = percent / 100

        @functools.cached_property
        def lock(self):
            return threading.Lock()

    @cache.memoize()
    def tax(rate):
        return rate.factor

    assert [tax(Rate(7)), tax(Rate(19))] == [0.07, 0.19]
    used = Rate(7)
    with used.lock:
        assert tax.cache_key(used) == tax.cache_key(Rate(7))


def test_a_loop_holds_few_large_values_at_a_time(monkeypatch):
    monkeypatch.setattr("kvql.mapping.pairs._PAGE_BYTES", 5000)
    pairs = {f"{number:02}": 1000 * "x" for number in range(30)}
    pages = []
    with kvql.Cache(":memory:") as cache:
        cache.update(pairs)
        read = cache._rows
        monkeypatch.setattr(cache, "_rows", lambda *given, **more: pages.append(read(*given, **more)) or pages[-1])
        assert list(cache.items()) == list(pairs.items())
    assert max(map(len, pages)) <= 8


def test_a_ttl_of_another_type_is_named(cache):
    with pytest.raises(TypeError, match="ttl must be a number of seconds, a timedelta or None, not str"):
        cache.memoize(ttl="5m")
