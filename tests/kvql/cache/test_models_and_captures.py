"""pydantic models as arguments, and the warning about captured data that changes with every run."""

import functools
import time
import warnings
from datetime import datetime

import pydantic
import pytest

import kvql


class Query(pydantic.BaseModel, extra="allow"):
    text: str
    size: int = 10
    token: pydantic.SecretStr | None = None
    hidden: int = pydantic.Field(0, exclude=True)
    at: datetime | None = None
    url: pydantic.HttpUrl | None = None
    _seen: int = 0


class Settings(pydantic.BaseModel, frozen=True):
    n: int = 1


def test_models_are_arguments():
    def queries():
        private = Query(text="a")
        private._seen = 1
        changes = [{}, {"size": 10}, {"size": 11}, {"token": "secret1"}, {"token": "secret2"}, {"hidden": 1}]
        changes += [{"more": 1}, {"at": "2026-01-02T12:00:00+02:00"}, {"url": "https://u:secret@example.com"}]
        return [private, [Settings()], *[Query(text="a", **one) for one in changes]]

    with kvql.Cache(":memory:") as cache:
        calls = []
        search = cache.memoize(name="search")(lambda query: calls.append(query) or len(calls))
        assert [search(one) for one in queries()] == [search(query=one) for one in queries()] == list(range(1, 12))
        assert not any("secret1" in key or "u:secret" in key for key in cache)


def test_a_captured_model_is_plain_data(tmp_path):
    def result_with(settings):
        def search(text, query=Query(text="a")):  # noqa: B008 - the default is the point
            return settings.n

        with kvql.Cache(tmp_path) as cache, warnings.catch_warnings(action="ignore", category=kvql.ResultWarning):
            return cache.memoize()(search)("a"), cache.stats()["hits"]

    assert [result_with(Settings(n=n)) for n in (1, 2, 1)] == [(1, 0), (2, 0), (1, 1)]


def limited_by_state(function, now):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        nonlocal now
        now += 1
        return function(*args, **kwargs)

    return wrapper


def limited_by_constant(function, now):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs) if now else None

    return wrapper


def price(item):
    return 3


def edited_price(item):
    return 4


edited_price.__qualname__ = price.__qualname__


def run(folder, *functions, **options):
    """Act like one run of a program, and return its warnings."""
    with kvql.Cache(folder) as cache, warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", kvql.ResultWarning)
        for function in functions:
            memoized = cache.memoize(**options)(function)
            assert memoized("tea") == memoized("tea")
    return [str(one.message) for one in caught if one.category is kvql.ResultWarning]


@pytest.mark.parametrize("limited", [limited_by_state, limited_by_constant])
def test_a_change_of_only_the_captured_data_warns(tmp_path, limited):
    assert not run(tmp_path, limited(price, 1.5), limited(price, 7.5))
    assert not run(tmp_path, limited(price, 1.5))
    [message] = run(tmp_path, limited(price, 2.5))
    assert "differs from the previous run" in message
    assert "name=" in message
    assert not run(tmp_path, limited(price, 1.5))  # these results are still there
    assert not run(tmp_path, limited(edited_price, 3.5))
    assert not run(tmp_path, limited(price, 4.5), name="price")


@pytest.mark.parametrize("limited", [limited_by_state, limited_by_constant])
def test_a_name_ignores_a_clock(tmp_path, limited):
    def hits_with(now):
        with kvql.Cache(tmp_path) as cache:
            cache.memoize(name="price")(limited(price, now))("tea")
            return cache.stats()["hits"]

    assert not hits_with(int(time.time()) + 0.12345)
    assert hits_with(int(time.time()) + 0.54321)
    assert not hits_with(1.5)  # other data may change the results
