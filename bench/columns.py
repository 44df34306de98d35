"""ROW=queries: ask a server about the fields of a million JSON documents, while others change them."""

from __future__ import annotations

import asyncio
import json
import multiprocessing
import random
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import kvql
import kvql.aio
from bench.measure import Figure, compare, seconds
from kvql.values import Json
from tests.servers import PASSWORD, Server

METHOD = "time until the answer, over TLS, on a million JSON documents without an index. The first query runs once."
DOCUMENTS = 1_000_000
WRITERS = 64
_WARM_S = 3.0
ROUNDS = 5
_CITIES = ["Berlin", "Paris", "London", "Madrid", "Rome", "Wien", "Praha", "Oslo", "Lisboa", "Dublin", "Sofia", "Riga"]
_QUESTIONS = {
    "GROUP BY city": "SELECT city, count(*), sum(total) FROM orders WHERE status = 'paid' GROUP BY city",
    "count by status": "SELECT count(*) FROM orders WHERE status = 'paid'",
    "count by total": "SELECT count(*) FROM orders WHERE total > 500",
    "one row by email": "SELECT * FROM orders WHERE email = 'user777@example.com'",
    "top 10 by total": "SELECT key, total FROM orders ORDER BY total DESC LIMIT 10",
    "LIKE": "SELECT count(*) FROM orders WHERE email LIKE 'user9%7@%'",
    "regex": "SELECT count(*) FROM orders WHERE email ~ 'user9.*7@'",
}


def document(number: int, choices: random.Random) -> str:
    """Return the text of a JSON document. Its email depends on ``number``, and the other fields are random."""
    return json.dumps({
        "id": number,
        "customer": f"c{choices.randrange(20_000):05d}",
        "email": f"user{number}@example.com",
        "city": choices.choice(_CITIES),
        "status": choices.choice(["paid", "open", "shipped", "cancelled", "returned"]),
        "total": round(choices.random() * 1000, 2),
        "address": {"street": f"Street {choices.randrange(1000)}", "zip": f"{choices.randrange(100_000):05d}"},
    })  # fmt: skip


def _changes() -> Callable[[], tuple[str, Json]]:
    """Return a function that returns a random key with a new document. To make each document anew would take more time
    than to write it, on the same cores as the server."""
    choices = random.Random(5)
    texts = [document(-1, choices) for _ in range(20_000)]

    def change() -> tuple[str, Json]:
        number = choices.randrange(DOCUMENTS)
        return f"order{number:07d}", Json(choices.choice(texts).replace("-1", str(number)))

    return change


async def _write(url: str, ca: str) -> None:
    """Change documents in 64 tasks, one at a time in each, until the process is killed."""
    change = _changes()
    async with kvql.aio.connect(url, password=PASSWORD, ca=ca, autocommit=True) as connection:

        async def task() -> None:
            while True:
                await connection.execute("UPSERT ? ?", change())

        await asyncio.gather(*[task() for _ in range(WRITERS)])


def _begin_to_write(url: str, ca: str) -> None:
    asyncio.run(_write(url, ca))


@contextmanager
def _writers(server: Server) -> Iterator[None]:
    process = multiprocessing.get_context("spawn").Process(
        target=_begin_to_write, args=(f"{server.url}/orders", str(server.ca))
    )
    process.start()
    try:
        time.sleep(_WARM_S)
        yield
    finally:
        process.kill()
        process.join()


def _ms(connection: Any, question: str) -> float:
    return seconds(lambda: connection.execute(question).fetchall()) * 1000


def _medians(connection: Any) -> dict[str, float]:
    return {name: statistics.median(_ms(connection, text) for _ in range(ROUNDS)) for name, text in _QUESTIONS.items()}


def measure() -> list[Figure]:
    choices = random.Random(1)
    pairs = ((f"order{number:07d}", Json.parse(document(number, choices))) for number in range(DOCUMENTS))
    with tempfile.TemporaryDirectory() as folder:
        server = Server(Path(folder)).start()
        try:
            with server.connect("orders") as connection:
                connection.executemany("PUT ? ?", pairs)
                first = _ms(connection, _QUESTIONS["GROUP BY city"])
                alone = _medians(connection)
                with _writers(server):
                    busy = _medians(connection)
        finally:
            server.stop()
    figures = [Figure("GROUP BY city, the first query after the load", first, "ms")]
    for name in _QUESTIONS:
        times = {"kvql": busy[name], "without them": alone[name]}
        figures.append(compare(f"{name}, warm, beside {WRITERS} writers", "ms", [times], more_is_better=False))
    return figures
