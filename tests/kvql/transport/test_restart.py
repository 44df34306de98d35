"""A single server restarts while programs use it. No statement outside a transaction fails, and none runs twice."""

from __future__ import annotations

import asyncio
import random
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

import kvql
import kvql.aio
from kvql.transport import repeats
from tests.servers import PASSWORD, WAIT_S, Server

pytestmark = pytest.mark.long


TASKS = 64


@pytest.fixture
def target(server: Server, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    monkeypatch.setattr(repeats, "RETURN_S", WAIT_S)  # on a busy machine, the server starts slowly
    server.keeps_port = True
    return {"target": f"{server.url}/main", "password": PASSWORD, "ca": str(server.ca)}


class Restarts:
    """Ends and starts the server in another thread, once in each way, while the ``with`` block runs."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._thread = threading.Thread(target=self._restart)

    def _restart(self) -> None:
        chance = random.Random(1)
        for end in chance.sample([self._server.kill, self._server.stop], 2):
            time.sleep(chance.uniform(0.1, 0.5))
            end()
            self._server.start()

    def __enter__(self) -> Callable[[], bool]:
        """Return a function that tells whether the restarts go on."""
        self._thread.start()
        return self._thread.is_alive

    def __exit__(self, *_: object) -> None:
        self._thread.join()


@pytest.mark.guarantee("retries")
def test_threads(server: Server, target: dict[str, Any]) -> None:
    """The pool also opens new connections while the server is away."""

    def add(number: int) -> int:
        rounds = 0
        while go_on():
            rounds += 1
            with pool.connection() as con:
                con.autocommit = True
                con.execute("UPDATE n (value + 1)")
                assert con.execute("SELECT * FROM main WHERE value >= 0").fetchall()
                con.transaction(retries=100).run(lambda con: con.execute("UPDATE m ?", [con.get("m") + 1]))
            time.sleep(0.01 * number)
        return rounds

    with kvql.ConnectionPool(**target, max_size=4, timeout=WAIT_S) as pool:
        with pool.connection() as con:
            con.execute("PUT n 0, m 0")
        with Restarts(server) as go_on, ThreadPoolExecutor(4) as threads:
            rounds = sum(threads.map(add, range(4)))
        with pool.connection() as con:
            assert (con.get("n"), con.get("m")) == (rounds, rounds)


@pytest.mark.guarantee("retries")
def test_many_tasks(server: Server, target: dict[str, Any]) -> None:
    async def main() -> None:
        async with kvql.aio.connect(**target) as con:
            await con.execute("PUT n 0")

            async def work(number: int) -> int:
                rounds = 0
                while go_on():
                    await con.execute("PUT ? ?", [f"k{number}-{rounds}", rounds])
                    assert await con.get(f"k{number}-{rounds}") == rounds
                    if number < 4:
                        await con.execute("UPDATE n (value + 1)")
                    rounds += 1
                return rounds

            with Restarts(server) as go_on:
                rounds = await asyncio.gather(*map(work, range(TASKS)))
            assert await con.get("n") == sum(rounds[:4])
            assert (await con.execute("COUNT")).rows == [(sum(rounds) + 1,)]

    asyncio.run(main())


@pytest.mark.guarantee("retries")
def test_a_load(server: Server, target: dict[str, Any]) -> None:
    def rows() -> Iterator[tuple[str, int]]:
        while go_on():
            for _ in range(100):
                sent.append(len(sent))
                yield f"k{sent[-1]}", sent[-1]

    sent: list[int] = []
    with kvql.connect(**target, autocommit=True) as con:
        con.execute("CREATE NAMESPACE load")
        con.execute("USE load")
        with Restarts(server) as go_on:
            con.executemany("PUT ? ?", rows())
        assert con.execute("COUNT").fetchone() == (len(sent),)
