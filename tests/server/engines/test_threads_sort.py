"""A thread sorts in small steps, with the same result as one call of ``sorted``."""

import random
from operator import itemgetter

import pytest
from kvql_server.engines import threads


@pytest.mark.parametrize("count", [0, 1024, 1025, 5000, 70_000])
@pytest.mark.parametrize("distinct", [1, 10, 10**9])
def test_sorting_in_steps_is_stable(monkeypatch, count, distinct):
    monkeypatch.setattr(threads._own, "threads", threads.Threads())
    rng = random.Random(count)
    items = [(rng.randrange(distinct), rng.random()) for _ in range(count)]
    assert threads.sort(list(items), itemgetter(0)) == sorted(items, key=itemgetter(0))
    assert threads.sort([number for number, _ in items]) == sorted(number for number, _ in items)
