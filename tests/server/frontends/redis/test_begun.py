"""``begin`` runs a coroutine as a task would."""

from __future__ import annotations

import asyncio

import pytest
from kvql_server.frontends.redis.eager import begin


async def test_a_coroutine_that_does_not_wait_needs_no_task() -> None:
    done: list[bool] = []

    async def work(waits: bool) -> None:
        if waits:
            await asyncio.sleep(0)
        done.append(waits)

    assert begin(work(False)) is None
    assert done == [False]
    task = begin(work(True))
    assert task is not None
    await task
    assert done == [False, True]


async def test_results_and_errors_arrive() -> None:
    loop = asyncio.get_running_loop()
    futures = [loop.create_future() for _ in range(3)]
    got: list[object] = []

    async def work() -> None:
        got.append(await futures[0])
        try:
            await futures[1]
        except ValueError as e:
            got.append(str(e))
        await asyncio.sleep(0)
        got.append(await futures[2])

    task = begin(work())
    assert task is not None
    futures[0].set_result(1)
    futures[1].set_exception(ValueError("no"))
    futures[2].set_result(3)
    await task
    assert got == [1, "no", 3]


@pytest.mark.parametrize("rounds", [0, 3])
async def test_cancelling(rounds: int) -> None:
    ended: list[str] = []

    async def work() -> None:
        try:
            await asyncio.get_running_loop().create_future()
        except asyncio.CancelledError:
            ended.append("cancelled")
            raise

    task = begin(work())
    assert task is not None
    for _ in range(rounds):
        await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert ended == ["cancelled"]


async def test_an_exception_before_the_first_wait_is_raised_at_once() -> None:
    async def work() -> None:
        raise ValueError("no")

    with pytest.raises(ValueError, match="no"):
        begin(work())
