"""ROW=turns: measure how long a GET of one client takes while other clients send long requests."""

from __future__ import annotations

import asyncio
import statistics
import threading
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import kvql
import kvql.aio
from bench import beside
from bench.measure import Figure
from kvql.v1 import kvql_pb2 as pb
from tests.server.support import Wire
from tests.servers import PASSWORD, Server

DOCUMENTS = 200_000
DELETED = 500_000
SECONDS = 5.0
ROUNDS = 3
WRITERS = 64
GROUP_BY = "SELECT city, count(*), avg(age) FROM documents GROUP BY city"
TEXT = "; ".join(f"SELECT a{n}, b{n} FROM documents WHERE c{n} > {n} AND d{n} = 'x{n}'" for n in range(4_000))
"""A long text that the server only parses, because the benchmark adds a syntax error at its end."""

Load = Callable[[Server], None]


def _alone(_: Server) -> None:
    time.sleep(SECONDS)


def _repeat(times: int, work: Callable[[Server, Any], None]) -> Load:
    """Return a function that repeats ``work`` with several clients at once. Each keeps its connection: to connect takes
    more time than a GROUP BY, and would delay the GETs more."""

    def load(server: Server) -> None:
        end = time.monotonic() + SECONDS

        def client() -> None:
            with server.connect("documents") as connection:
                while time.monotonic() < end:
                    work(server, connection)

        threads = [threading.Thread(target=client) for _ in range(times)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    return load


def _group(_: Server, connection: Any) -> None:
    assert len(connection.execute(GROUP_BY).fetchall()) == 50


async def _write(server: Server, until_s: float) -> None:
    """Change documents in 64 tasks, one at a time in each."""
    url = f"{server.url}/documents"
    async with kvql.aio.connect(url, password=PASSWORD, ca=str(server.ca), autocommit=True) as connection:

        async def task(number: int) -> None:
            while time.monotonic() < until_s:
                await connection.execute(
                    "UPSERT ? ?", [f"d{number % DOCUMENTS}", {"city": f"c{number % 50}", "age": 7}]
                )
                number += WRITERS

        await asyncio.gather(*[task(number) for number in range(WRITERS)])


def _only_write(server: Server) -> None:
    asyncio.run(_write(server, time.monotonic() + SECONDS))


def _group_and_write(server: Server) -> None:
    writers = threading.Thread(target=_only_write, args=(server,))
    writers.start()
    _repeat(1, _group)(server)
    writers.join()


def _parse(server: Server, _: Any) -> None:
    wire = Wire(server)
    try:
        wire.refusal(pb.Request(text=pb.TextCommand(text=TEXT + "; SELECT")))
    finally:
        wire.close()


def _delete(server: Server) -> None:
    with server.connect("many") as connection:
        connection.execute("DELETE FROM many WHERE value >= 0")


def _fill(server: Server) -> None:
    with server.connect("many") as connection:
        connection.executemany("PUT ? ?", ((f"k{n}", n) for n in range(DELETED)))


CASES: dict[str, Load] = {
    "nothing else": _alone,
    "a GROUP BY": _repeat(1, _group),
    "four GROUP BY": _repeat(4, _group),
    "64 tasks that write": _only_write,
    "a GROUP BY, and 64 tasks that write": _group_and_write,
    "four long texts being parsed": _repeat(4, _parse),
    f"a DELETE of {DELETED:,} pairs": _delete,
}


def measure() -> list[Figure]:
    figures = []
    with TemporaryDirectory() as name:
        server = Server(Path(name)).start()
        try:
            with server.connect("documents") as connection:
                documents = ((f"d{n}", {"city": f"c{n % 50}", "age": n % 90}) for n in range(DOCUMENTS))
                connection.executemany("PUT ? ?", documents)
            with beside.gets(server) as reader:
                for what, load in CASES.items():
                    rounds = [_round(server, reader, load) for _ in range(ROUNDS)]
                    figures += _figures(what, rounds)
        finally:
            server.stop()
    return figures


def _round(server: Server, reader: Connection, load: Load) -> list[float]:
    if load is _delete:
        _fill(server)
    return beside.during(reader, lambda: load(server))


def _figures(what: str, rounds: list[list[float]]) -> list[Figure]:
    def of(worst: Callable[[list[float]], float]) -> float:
        return statistics.median(map(worst, rounds))

    return [
        Figure(f"GET beside {what}, p50", of(statistics.median), "ms"),
        Figure("… p99", of(beside.p99), "ms"),
        Figure("… max", of(max), "ms"),
    ]
