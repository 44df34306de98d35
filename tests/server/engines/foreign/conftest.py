from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.server.engines.foreign.redis_process import Redis


@pytest.fixture(scope="session")
def redis_process() -> Iterator[Redis]:
    made = Redis()
    try:
        yield made
        made.check()
    finally:
        made.stop()


@pytest.fixture
def store(redis_process: Redis) -> Redis:
    """Return an empty Redis."""
    redis_process.client().flushall()
    return redis_process


@pytest.fixture
def start() -> Iterator[Callable[..., Redis]]:
    """Return a function that starts a server of the test's own, with the arguments of ``Redis``."""
    started: list[Redis] = []

    def make(*options: str, **named: Any) -> Redis:
        started.append(Redis(*options, monitor=False, **named))
        return started[-1]

    yield make
    for one in started:
        one.stop()
