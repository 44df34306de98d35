"""Subclasses that were written for 0.7.0 may use any private name that this release didn't have."""

import asyncio

import kvql.aio
import kvql.django

NAMES = (
    "_adapt_to", "_backend", "_coding_for", "_creation", "_first", "_key_column", "_listing", "_name_columns",
    "_pair_columns", "_parts", "_prepare_on", "_sorted", "_value_column", "_was_plain",
)  # fmt: skip


def test_a_cache_leaves_them_alone():
    own = dict.fromkeys(NAMES, "mine")
    with type("Mine", (kvql.Cache,), own)(":memory:") as cache:
        cache["a"] = 1
        cache.on_change(lambda _: None)
        assert list(cache.items()) == list(cache.find(order_by="value")) == [("a", 1)]
        assert cache.memoize(name="double")(lambda n: 2 * n)(2) == 4
        assert cache.open("other").setdefault("b", 2) == 2
        assert cache.queue("jobs").push("job") == 1
        assert {name: getattr(cache, name) for name in own} == own


def test_an_asyncio_dict_leaves_them_alone():
    async def main():
        async with kvql.aio.open(":memory:") as store:
            vars(store).update(dict.fromkeys(NAMES, "mine"))
            await store.set("a", 1)
            return [item async for item in store.items()]

    assert asyncio.run(main()) == [("a", 1)]


def test_the_django_backend_leaves_them_alone():
    own = dict.fromkeys(("_delete_many", "_delete_stale", "_open", "_overrides", "_replace", "_stale"), "mine")
    backend = type("Mine", (kvql.django.Cache,), own)(":memory:", {})
    backend.set_many({"a": 1, "b": 2})
    backend.delete_many("a")
    assert backend.get_many("ab") == {"b": 2}
    assert {name: getattr(backend, name) for name in own} == own
    kvql.django._close(backend._settings)
