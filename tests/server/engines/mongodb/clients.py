"""The clients of the fault run. They compare all that they read with what was confirmed before."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path

import kvql
import kvql.aio
from tests.cluster import clients
from tests.servers import PASSWORD, WAIT_S

ACCOUNTS = [f"{side}{number}" for side in ("account", "zaccount") for number in range(3)]
"""Half of them are on each shard."""
TOTAL = 100 * len(ACCOUNTS)


class Clients(clients.Clients):
    def __init__(self, places: list[str], ca: Path, rng: random.Random, pause_s: float) -> None:
        super().__init__(places, ca, may_be_full=False)
        self._places, self._rng, self._pause_s = places, rng, pause_s
        self.transfers = 0
        self._watched: dict[str, int] = {}
        self._watching = asyncio.Event()

    async def prepare(self) -> None:
        async with await self.connect() as connection:
            await connection.execute("CREATE NAMESPACE shop")
            await connection.execute("CREATE UNIQUE INDEX ON shop (seat)")
            await connection.executemany("PUT ? ?", [(name, {"money": 100}) for name in ACCOUNTS])
            await self._write_large(connection, "large")

    def start(self) -> list[asyncio.Task[None]]:
        """Readers and transfers use one server each. The others know all addresses."""
        works = [self._paced(f"count{n}", self._count, 1) for n in range(2)]
        works += [self._paced(f"read{n % 2}", self._read, 1, place) for n, place in enumerate(self._places)]
        works += [self._paced("transfer", self._transfer, 1, place) for place in self._places[:2]]
        works += [self._paced("seat", self._take_seat, 2, place) for place in self._places[-2:]]
        works += [self._paced("put", self._put_one, 1), self._paced("sum", self._sum, 2)]
        works += [self._paced("many", self._write_many, 200), self._paced("large", self._write_large, 800)]
        self.working = len(works)
        return [asyncio.create_task(work) for work in (*works, self._watch())]

    async def _paced(self, name, work, pauses, place=None) -> None:
        await self._watching.wait()
        url = self._url if place is None else f"kvql://admin@{place}/shop"
        while not self.ended:
            try:
                async with await kvql.aio.connect(url, password=PASSWORD, ca=self._ca, timeout=30) as connection:
                    while not self.ended:
                        await work(connection, name)
                        self.steps[f"{name} {place}"] += 1
                        for _ in range(pauses):
                            await asyncio.sleep(0 if self.ended else self._pause_s * 2 * self._rng.random())
                            self.steps[f"{name} {place}"] += pauses > 2  # the run does not wait for rare work
            except kvql.Error as e:
                self._note(e)
                await asyncio.sleep(0.2)

    def _note(self, error: kvql.Error) -> None:
        if error.sqlstate == "57P03":  # the server cannot reach MongoDB
            self.errors[error.sqlstate] += 1
        else:
            super()._note(error)

    async def _put_one(self, connection, name) -> None:
        self.sent.add(key := f"{name}-{len(self.sent)}")
        await self._write(connection, "PUT ? 1", [key])
        self.made.append(key)
        old = self._rng.choice(self.made)
        assert await clients._value(connection, old) == 1, f"{old} was confirmed, and is not there"

    async def _transfer(self, connection, name) -> None:
        keys = self._rng.choice(ACCOUNTS[:3]), self._rng.choice(ACCOUNTS[3:])
        amount = self._rng.randint(-9, 9)
        try:
            async with connection.transaction() as inside:
                for key, change in zip(keys, (amount, -amount), strict=True):
                    money = (await clients._value(inside, key))["money"]
                    await inside.execute("UPDATE ? ?", [key, {"money": money + change}])
            self.transfers += 1
        except kvql.Error as e:
            if e.sqlstate != "40001":
                raise

    async def _take_seat(self, connection, name) -> None:
        try:
            pair = [f"{self._rng.choice('bz')}guest{self._rng.randrange(4)}", {"seat": self._rng.randrange(6)}]
            await connection.execute("UPSERT ? ? TTL 3s", pair)
        except kvql.Error as e:
            if e.sqlstate != "23505":
                raise

    async def _sum(self, connection, name) -> None:
        [(total,)] = await (
            await connection.execute("SELECT sum(money) WHERE key IN (?, ?, ?, ?, ?, ?)", ACCOUNTS)
        ).fetchall()
        assert total == TOTAL, f"the accounts have {total}, not {TOTAL}"
        seats = await (await connection.execute("SELECT seat WHERE seat >= 0")).fetchall()
        assert len(set(seats)) == len(seats), f"two guests have the same seat: {seats}"

    async def _watch(self) -> None:
        """Each counter must take every value once, in order."""
        position = None
        while True:
            try:
                async with await self.connect() as connection:
                    watch = connection.watch("WATCH WHERE key LIKE 'count%'", after=position)
                    async with watch:
                        position = position or watch.position
                        self._watching.set()
                        async for event in watch:
                            last = self._watched.get(event.key, 0)
                            assert event.value == last + 1, f"the watch has a gap: {event.value} follows {last}"
                            self._watched[event.key], position = event.value, watch.position
            except kvql.Error as e:
                self._note(e)
                await asyncio.sleep(0.2)

    async def check(self) -> None:
        await super().check()
        async with await self.connect() as connection:
            await self._sum(connection, "")
            [(counted,)] = await (
                await connection.execute("SELECT count(*) WHERE key.version > 0 AND key < 'b'")
            ).fetchall()
            assert counted == 3, f"{counted} accounts"
            last = {name: await clients._value(connection, name) for name in ("count0", "count1")}
        async with asyncio.timeout(WAIT_S):
            while self._watched != last:
                await asyncio.sleep(0.05)
