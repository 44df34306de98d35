"""Clients of a cluster that write and read, and compare everything with what was confirmed."""

from __future__ import annotations

import asyncio
import random
import time
from base64 import b85encode
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final

import kvql
import kvql.aio
from tests.servers import PASSWORD

LARGE_PAIRS: Final = 1_500
LARGE_VALUES: Final = [b85encode(random.Random(n).randbytes(720)).decode() for n in range(LARGE_PAIRS)]
"""A statement with these values has more than 1 MB, so that the log needs two writes to etcd for it. They can hardly be
compressed, so that they can fill etcd."""
MANY: Final = 600
"""The number of writes in a bulk write. A server carries out only some hundred of them at once."""
IMPATIENT_S: Final = 2.0
CONNECT_S: Final = 30.0
"""The time in which the patient clients connect. It is shared by the addresses, and one of them may hang."""
FULL: Final = "53100"
UNCLEAR: Final = ("40003", "08006", "08001", "57014", "57P01")
"""The errors that a client may get while servers end. The write may have been carried out."""


class Clients:
    """Clients that write and read until ``ended``, and remember what was confirmed."""

    def __init__(self, places: list[str], ca: Path, *, may_be_full: bool) -> None:
        """``may_be_full`` is whether writes may be refused because etcd is full."""
        self._url, self._ca = f"kvql://admin@{','.join(places)}/shop", str(ca)
        self._may_be_full = may_be_full
        self.ended = False
        self.tried: Counter[str] = Counter()
        self.confirmed: Counter[str] = Counter()
        """For each counter, the number of times that it was increased."""
        self.sent: set[str] = set()
        self.made: list[str] = []
        """The keys whose PUT was sent, and those whose PUT was confirmed."""
        self.steps: Counter[str] = Counter()
        self.errors: Counter[str] = Counter()
        self.outage_s = 0.0
        """The longest time in which no write was confirmed."""
        self._confirmed_s = time.monotonic()

    def connect(self, timeout_s: float = CONNECT_S) -> Any:
        return kvql.aio.connect(self._url, password=PASSWORD, ca=self._ca, timeout=timeout_s)

    def start(self) -> list[asyncio.Task[None]]:
        works: list[tuple[str, Callable[[kvql.aio.Connection, str], Awaitable[None]]]] = [
            *((f"count{number}", self._count) for number in range(4)),
            *((f"read{number}", self._read) for number in range(4)),
            ("large", self._write_large),
            ("many", self._write_many),
        ]
        tasks = [self._repeat(name, work) for name, work in works]
        return [asyncio.create_task(task) for task in (*tasks, *(self._put(f"put{number}") for number in range(3)))]

    async def _repeat(self, name: str, work: Callable[[kvql.aio.Connection, str], Awaitable[None]]) -> None:
        async with await self.connect() as connection:
            while not self.ended:
                try:
                    await work(connection, name)
                except kvql.Error as e:
                    self._note(e)
                self.steps[name] += 1
                await asyncio.sleep(0.01)

    def _note(self, error: kvql.Error) -> None:
        if error.sqlstate not in UNCLEAR:
            raise error
        self.errors[error.sqlstate] += 1

    async def _write(self, connection: kvql.aio.Connection, text: str, parameters: list[Any]) -> bool:
        """Carry out a write. Return False if it was refused because etcd is full."""
        try:
            await connection.execute(text, parameters)
        except kvql.Error as e:
            if e.sqlstate != FULL or not self._may_be_full:
                raise
            self.errors[FULL] += 1
            return False
        now_s = time.monotonic()
        self.outage_s, self._confirmed_s = max(self.outage_s, now_s - self._confirmed_s), now_s
        return True

    async def _count(self, connection: kvql.aio.Connection, name: str) -> None:
        self.tried[name] += 1
        if await self._write(connection, "UPSERT ? (coalesce(value, 0) + 1)", [name]):
            self.confirmed[name] += 1
        else:
            self.tried[name] -= 1

    async def _write_large(self, connection: kvql.aio.Connection, name: str) -> None:
        self.tried[name] += 1
        values = [f"{self.tried[name]} {value}" for value in LARGE_VALUES]
        pairs = [part for number, value in enumerate(values) for part in (f"{name}{number}", value)]
        if await self._write(connection, "UPSERT " + ", ".join(["? ?"] * LARGE_PAIRS), pairs):
            self.confirmed[name] = self.tried[name]
        else:
            self.tried[name] -= 1

    async def _write_many(self, connection: kvql.aio.Connection, name: str) -> None:
        """Write the same keys again, in one message. Their versions count how often this was carried out."""
        self.tried[name] += 1
        try:
            await connection.executemany("UPSERT ? ?", [(f"{name}{n}", self.tried[name]) for n in range(MANY)])
        except kvql.Error as e:
            if e.sqlstate != FULL or not self._may_be_full:
                raise
        else:
            self.confirmed[name] += 1

    async def _put(self, name: str) -> None:
        """Write new keys, and connect again if an answer takes long. So the next leader gets writes while clients still
        wait for the one before."""
        while not self.ended:
            try:
                async with await self.connect(3 * IMPATIENT_S) as connection:
                    while not self.ended:
                        key = f"{name}-{self.steps[name]}"
                        self.steps[name] += 1
                        self.sent.add(key)
                        async with asyncio.timeout(IMPATIENT_S):
                            if await self._write(connection, "PUT ? 1", [key]):
                                self.made.append(key)
                            else:
                                self.sent.remove(key)
                        await asyncio.sleep(0.01)
            except TimeoutError:
                self.errors["timeout"] += 1
            except kvql.Error as e:
                self._note(e)

    async def _read(self, connection: kvql.aio.Connection, name: str) -> None:
        """Read the newest key, a counter, and the pairs of large statements."""
        if self.made:
            key = self.made[-1]
            assert await _value(connection, key) == 1, f"{key} was confirmed, and is not there"
        await self._check_counter(connection, f"count{name[-1]}")
        await self._check_large(connection, (0, LARGE_PAIRS - 1)[len(self.made) % 2])

    async def _check_counter(self, connection: kvql.aio.Connection, name: str) -> None:
        before = self.confirmed[name]
        value = await _value(connection, name) or 0
        assert before <= value <= self.tried[name], f"{name}: {before} were confirmed, {value} found"

    async def _check_large(self, connection: kvql.aio.Connection, number: int) -> int:
        before = self.confirmed["large"]
        value = int((await _value(connection, f"large{number}") or "0").split()[0])
        assert before <= value <= self.tried["large"], f"large{number}: {before} was confirmed, {value} found"
        return value

    async def check(self) -> None:
        """Look for each confirmed write."""
        async with await self.connect() as connection:
            for name in [name for name in self.tried if name.startswith("count")]:
                await self._check_counter(connection, name)
            await self._check_large(connection, 0)
            rows = await (await connection.execute("SELECT value WHERE key LIKE 'large%'")).fetchall()
            numbers = {value.split()[0] for (value,) in rows}
            assert len(rows) == LARGE_PAIRS and len(numbers) == 1, "half of a large statement is there"
            rows = await (await connection.execute("SELECT key.version WHERE key LIKE 'many%'")).fetchall()
            low, high = self.confirmed["many"], self.tried["many"]
            assert len(rows) == MANY and all(low <= version <= high for (version,) in rows), f"not {low}: {set(rows)}"
            rows = await (await connection.execute("SELECT key WHERE key LIKE 'put%'")).fetchall()
            found = {key for (key,) in rows}
            assert found >= set(self.made), f"lost: {set(self.made) - found}"
            assert found <= self.sent, f"refused, but there: {found - self.sent}"


async def _value(connection: kvql.aio.Connection, key: str) -> Any:
    try:
        row = await (await connection.execute("GET ?", [key])).fetchone()
    except kvql.KeyNotFound:
        return None
    assert row is not None
    return row[1]
