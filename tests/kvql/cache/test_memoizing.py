"""Functions and coroutine functions are memoized by the same rules."""

import asyncio
import functools
import pickle
from contextlib import nullcontext
from datetime import timedelta
from decimal import Decimal

import pytest

import kvql


@pytest.fixture(params=["blocking", "awaiting"])
def memoize(request, cache):
    """Return a decorator. Its result blocks in both cases."""

    def awaiting(function):
        @cache.memoize(name="f")
        @functools.wraps(function)
        async def call(*args, **kwargs):
            return function(*args, **kwargs)

        return functools.update_wrapper(lambda *args, **kwargs: asyncio.run(call(*args, **kwargs)), call)

    return awaiting if request.param == "awaiting" else cache.memoize(name="f")


@pytest.mark.parametrize("in_transaction", [False, True])
def test_each_call_is_computed_once(cache, memoize, in_transaction):
    calls = []
    add = memoize(lambda a, b=0: calls.append(b) or a + b)
    with cache.transaction() if in_transaction else nullcontext():
        assert [add(1, b=2), add(1, b=2), add(1, b=3)] == [3, 3, 4]
    assert calls == [2, 3]
    assert cache.stats() == {"hits": 1, "misses": 2, "evictions": 0}
    assert {key.partition("/")[0]: value for key, value in cache.items()} == {"f(1, 2)": 3, "f(1, 3)": 4}


def test_a_result_that_arrives_just_before_the_claim_is_used(cache, sql, memoize, monkeypatch):
    try_take = cache._claims.try_take

    def after_another_caller(claim):
        cache[function.cache_key()] = "theirs"
        return try_take(claim)

    monkeypatch.setattr(cache._claims, "try_take", after_another_caller)
    function = memoize(lambda: "ours")
    assert function() == "theirs"
    assert sql("SELECT key FROM cache_claims") == []


def test_a_waiter_takes_the_result_although_the_claim_remains(cache, memoize, monkeypatch):
    def held_by_another(claim):
        assert not cache, "it still waits for the claim"
        cache[function.cache_key()] = "theirs"
        return False

    monkeypatch.setattr(cache._claims, "try_take", held_by_another)
    function = memoize(lambda: "ours")
    assert function() == "theirs"


def test_nobody_must_wait_for_a_result_that_was_refused_last_time(cache, sql, memoize):
    claims = []

    @memoize
    def function():
        claims.append(len(sql("SELECT key FROM cache_claims")))
        return () if len(claims) == 1 else 1

    with pytest.warns(
        kvql.CacheWarning, match="a result of f was not cached: this tuple would be read back with different types"
    ):
        function()
    function()
    del cache["f()"]
    function()
    assert claims == [1, 0, 1]


def test_a_refused_result_does_not_abort_a_transaction(cache, sql):
    sql("ALTER NAMESPACE cache SET (values = 'word')")
    with cache.transaction(), pytest.warns(kvql.CacheWarning):
        assert cache.memoize()(lambda: "two words")() == "two words"
        cache["after"] = 1
    assert dict(cache) == {"after": 1}


@pytest.mark.parametrize(
    ("result", "decoded"),
    [("a", "b"), (0.0, -0.0), (Decimal("1.0"), Decimal(1)), ([1], [1, 1]), ({"a": [1]}, {"a": [2]}), ({1: 1}, {2: 1})],
)
def test_a_result_that_the_decoder_changes_is_not_kept(result, decoded):
    with kvql.Cache(":memory:", encoder=repr, decoder=lambda _: decoded) as cache:
        with pytest.warns(
            kvql.CacheWarning, match=f"this {type(result).__name__} would be read back with different types"
        ):
            assert cache.memoize()(lambda: result)() is result
        assert not cache


def test_pickle_keeps_results_that_are_not_plain_data():
    circle = []
    circle.append(circle)
    results = [circle, object(), Decimal(2**70), float("nan")]
    with kvql.Cache(":memory:", encoder=pickle.dumps, decoder=pickle.loads) as cache:
        function = cache.memoize(key=lambda at: at)(lambda at: results[at])
        assert [type(function(at % 4)) for at in range(8)] == list(map(type, results * 2))
        assert cache.stats()["hits"] == 4


def test_one_ignored_parameter_needs_no_list(cache):
    function = cache.memoize(timedelta(milliseconds=1), name="f", ignore="self")(lambda self, x: x)
    assert function.cache_key(1, 2) == function.cache_key(3, x=2)
    assert function.cache_key(1, 2).startswith("f(_, 2)/")


def test_a_wrong_use_is_named(cache):
    async def stream():
        yield

    for generator in (stream, lambda: (yield)):
        with pytest.raises(TypeError, match="cannot memoize the generator f"):
            cache.memoize(name="f")(generator)
    with pytest.raises(TypeError, match="memoize requires parentheses"):
        cache.memoize(len)
    with pytest.raises(TypeError, match="cannot ignore self: f has no such parameter"):
        cache.memoize(name="f", ignore="self")(len)
    with pytest.raises(TypeError, match="a partial has no name; specify one"):
        cache.memoize()(functools.partial(len))
    with pytest.raises(kvql.DataError, match="invalid ttl=0") as caught:
        cache.memoize(0)
    assert "at least a millisecond" in caught.value.hint


@pytest.mark.parametrize("limit", [0, -1, 1.5, True])
def test_an_invalid_limit_is_refused(limit):
    with pytest.raises(kvql.DataError, match=f"invalid max_bytes={limit}") as caught:
        kvql.Cache(":memory:", limit)
    assert '"100MB"' in caught.value.hint
