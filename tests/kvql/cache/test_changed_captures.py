"""A memoized function never returns a result for an earlier state of the data that it has captured."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

import pytest

import kvql


@dataclass
class Tariff:
    rate: int
    calls: int = 0

    def price(self, count):
        self.calls += 1
        return self.rate * count


@pytest.fixture(params=[{}, {"name": "price"}, {"key": lambda count: count}], ids=["plain", "name", "key"])
def memoize(request):
    with kvql.Cache(":memory:") as cache:
        yield cache.memoize(**request.param)


def test_a_dict_that_is_changed_in_place(memoize):
    rates = {"tea": [2]}
    calls = []

    @memoize
    def price(count):
        calls.append(count)
        return sum(rate * count for rate in rates["tea"])

    for rate in (2, 3, 3, 2):
        rates["tea"][0] = rate
        assert price(10) == rate * 10
    assert len(calls) == 2


@pytest.mark.parametrize("bind", [lambda one: one.price, lambda one: lambda count: one.rate * count])
def test_an_object_that_is_changed_in_place(memoize, bind):
    tariff = Tariff(2)
    price = memoize(bind(tariff))
    for rate in (2, 3):
        tariff.rate = rate
        assert [price(10), price(10)] == [rate * 10] * 2
    assert tariff.calls <= 2


def test_the_argument_of_a_partial():
    rates = [2]
    with kvql.Cache(":memory:") as cache:
        price = cache.memoize(name="price")(partial(lambda rates, count: sum(rates) * count, rates))
        assert price(10) == 20
        rates.append(1)
        assert price(10) == 30


def test_a_function_that_also_writes_to_its_data(memoize):
    state = {"rate": 2, "calls": 0}

    @memoize
    def price(count):
        state["calls"] += 1
        return state["rate"] * count

    assert [price(1), price(2), price(1), state["calls"]] == [2, 4, 2, 2]
    state["rate"] = 3
    assert [price(1), price(1), state["calls"]] == [3, 3, 3]


async def test_a_change_during_the_call(memoize):
    rates = {"tea": 2}
    started = asyncio.Event()

    @memoize
    async def price(count):
        started.set()
        await asyncio.sleep(0)
        return rates["tea"] * count

    task = asyncio.create_task(price(10))
    while not started.is_set():
        await asyncio.sleep(0)
    rates["tea"] = 3
    await task
    rates["tea"] = 2
    assert await price(10) == 20


def change_in_thread(count):
    """Let another thread change the rate, while the call for a count of 2 is running."""
    if count == 2:
        with ThreadPoolExecutor(1) as executor:
            executor.submit(CHANGES.pop()).result()


CHANGES = []


def price_with_counter(state, count):
    state["calls"] += 1
    change_in_thread(count)
    return state["rate"] * count


def price_without_counter(state, count):
    change_in_thread(count)
    return state["rate"] * count


def closure_over(state):
    def price(count):
        state["calls"] += 1
        change_in_thread(count)
        return state["rate"] * count

    return price


@pytest.mark.parametrize(
    "bind", [closure_over, partial(partial, price_with_counter), partial(partial, price_without_counter)]
)
def test_another_thread_changes_a_field_during_the_call(bind):
    state = {"rate": 2, "calls": 0}
    CHANGES.append(lambda: state.update(rate=3))
    with kvql.Cache(":memory:") as cache:
        price = cache.memoize(name="price")(bind(state))
        assert [price(1), price(2), price(1), price(1)] == [2, 6, 3, 3]
        assert cache.stats()["hits"] == 1


async def test_another_task_changes_the_function_s_own_data_during_the_call(memoize):
    rates = {"tea": 2}
    started = asyncio.Event()
    may_finish = asyncio.Event()

    @memoize
    async def price(count):
        rates.update(calls=rates.get("calls", 0) + 1)
        if count == 2:
            started.set()
            await may_finish.wait()
        return rates["tea"] * count

    assert await price(1) == 2
    task = asyncio.create_task(price(2))
    await started.wait()
    rates["tea"] = 3
    may_finish.set()
    assert [await task, await price(1), await price(1), rates["calls"]] == [6, 3, 3, 3]


async def test_a_function_with_its_own_data_can_be_cancelled(memoize):
    events = []
    started = asyncio.Event()

    @memoize
    async def price(count):
        try:
            started.set()
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            events.append(len(events))
            raise

    task = asyncio.create_task(price(1))
    await started.wait()
    task.cancel()
    await asyncio.wait([task])
    assert (task.cancelled(), events) == (True, [0])


def test_a_dict_that_gains_a_value_of_another_type(memoize):
    rates = {"tea": 2}
    price = memoize(lambda count: repr(rates["tea"]))
    for rate in (2, 2.0, Tariff(2), 2):
        rates["tea"] = rate
        assert price(1) == repr(rate)
