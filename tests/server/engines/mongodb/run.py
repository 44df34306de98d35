"""Write to a store in a sharded MongoDB and read from it, while its processes are killed, stopped and cut off.

Three servers, whose clocks are hours apart, use two routers and two shards of three members each. Each server reaches
the routers, and is reached by the others, through relays that the run can cut.

    python -m tools.soak --only shards --seconds 1800
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from itertools import product
from pathlib import Path

import pymongo
from kvql_server.engines.mongodb.records import as_record
from kvql_server.system import certs

import kvql
from tests.cluster.run import CLOCKS
from tests.server.engines.mongodb.clients import Clients
from tests.server.engines.mongodb.mongodb import running
from tests.server.engines.mongodb.relay import Relay
from tests.servers import ADMIN, PASSWORD, USERS, WAIT_S
from tools import processes, shards

FAULTS = (
    *product(("the sequencer", "another server", "config", "second", "a router"), ("SIGKILL", "SIGSTOP")),
    ("the sequencer", "SIGTERM"), ("a range", "moves"), *product(("the sequencer", "another server"), ("is cut off",)),
    ("the sequencer", "is cut off from the servers"), ("the sequencer", "is cut off from MongoDB"),
)  # fmt: skip
"""``config`` and ``second`` stand for the primaries of the two shards."""


class Run:
    def __init__(self, folder: Path, mongodb: shards.MongoDB, seed: int, *, servers=3, pause_s=0.15, planted="none"):
        self.folder, self.mongodb, self.rng, self._planted = folder, mongodb, random.Random(seed), planted
        self.database = f"shop{seed}"
        routers = [*(mongodb.routers or mongodb.sets["single"]).values()]
        free = iter(processes.free_ports(servers * (2 + len(routers))))
        self.ports = [next(free) for _ in range(servers)]
        self.inward = [Relay(next(free), port) for port in self.ports]
        self.outward = [[Relay(next(free), router) for router in routers] for _ in self.ports]
        certs.make(folder / "certs", ["localhost"])
        (folder / "users.json").write_text(json.dumps(USERS))
        self.clients = Clients(
            [f"localhost:{port}" for port in self.ports], folder / "certs" / "ca.pem", self.rng, pause_s
        )
        self.tasks: list[asyncio.Task[None]] = []

    async def _start(self, number: int) -> None:
        hosts = ",".join(f"127.0.0.1:{relay.port}" for relay in self.outward[number])
        # a replica set tells its clients its own address, so that a relay would be of no use
        store = f"mongodb://{hosts}/{self.database}" if self.mongodb.routers else self.mongodb.url(self.database)
        command = [
            sys.executable, "-m", "tests.server.engines.mongodb.server", *map(str, CLOCKS[number]), self._planted,
            "start",
            "--data", str(self.folder), "--certs", str(self.folder / "certs"), "--engine", store, "--print-port",
            "--listen", f"localhost:{self.ports[number]}", "--advertise", f"localhost:{self.inward[number].port}",
        ]  # fmt: skip
        log = processes.run(self.folder, f"server-{number}", command)
        await self._until(lambda: f"\n{self.ports[number]}\n" in log.read_text())

    async def run(self, faults: Sequence[tuple[str, str]], seconds: float) -> str:
        """Cause each fault once, in a random order, and begin again until the time is over."""
        async with AsyncExitStack() as stack:
            stack.callback(processes.stop, self.folder, ("",))
            for relay in (*self.inward, *[relay for some in self.outward for relay in some]):
                stack.callback((await relay.start()).close)
            for number in range(len(self.ports)):
                await self._start(number)
            await self.clients.prepare()
            await asyncio.to_thread(self._read_through_another)
            if self.mongodb.routers:
                self._away = self.mongodb.shard_of(self.database)
                await self._move()
            self.tasks = self.clients.start()
            stack.push_async_callback(self._end_clients)
            await self._all_go_on()
            ends_s, count, waiting = time.monotonic() + seconds, 0, []
            while count < len(faults) or time.monotonic() < ends_s:
                waiting = waiting or self.rng.sample(faults, len(faults))
                began_s, self.clients.outage_s = time.monotonic(), 0.0
                if waiting:
                    await self._cause(*(fault := waiting.pop()))
                await self._all_go_on()
                if faults:
                    count += 1
                    took = f"{time.monotonic() - began_s:.0f} s, {self.clients.outage_s:.1f} s without a write"
                    print(f"{': '.join(fault)}; {took}", flush=True)
            self.clients.ended = True
            await asyncio.gather(*self.tasks[:-1])
            checking = asyncio.create_task(self.clients.check())
            await asyncio.wait([checking, self.tasks[-1]], return_when=asyncio.FIRST_COMPLETED)
            (checking if checking.done() else self.tasks[-1]).result()
            self._check_logs()
        clients, head = self.clients, await asyncio.to_thread(self._head)
        writes = clients.confirmed["count0"] + clients.confirmed["count1"] + len(clients.made) + clients.transfers
        revisions = f"revision {head.last:,}, deleted up to {head.swept:,}"
        return f"{count} faults, {writes:,} confirmed writes, {revisions}, errors: {dict(clients.errors)}"

    def _read_through_another(self) -> None:
        """Read each write at once through an idle server. A busy one learns of it by its own commits."""
        options = {"password": PASSWORD, "ca": str(self.folder / "certs" / "ca.pem"), "autocommit": True}
        first, second = (kvql.connect(f"kvql://{ADMIN}@localhost:{port}/quiet", **options) for port in self.ports[:2])
        with first, second:
            for number in range(10):
                first.execute("UPSERT n ?", [number])
                assert second.get("n") == number, f"{number} was confirmed, and another server does not show it"

    async def _end_clients(self) -> None:
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)

    def _check_logs(self) -> None:
        for log in self.folder.glob("server-*.log"):
            assert "Traceback" not in log.read_text(), f"{log} has an exception"

    def _head(self):
        with pymongo.MongoClient(self.mongodb.url(""), timeoutMS=int(WAIT_S * 1000)) as client:
            return as_record(client[self.database].log.find_one(sort=[("_id", -1)])["b"])

    async def _move(self) -> None:
        self._away = next(name for name in shards.SHARDS if name != self._away)
        await asyncio.to_thread(self.mongodb.move, self.database, "shop\0m", self._away)

    async def _cause(self, what: str, how: str) -> None:
        if what == "a range":
            await self._move()
        elif what == "a router":
            await self._signal(self.mongodb.folder, self.rng.choice([*self.mongodb.routers]), how)
        elif what in shards.SHARDS:
            await self._until(lambda: self.mongodb.primary(what) is not None)
            primary = await asyncio.to_thread(self.mongodb.primary, what) or next(iter(self.mongodb.sets[what]))
            await self._signal(
                self.mongodb.folder, primary, how, lambda: self.mongodb.primary(what) not in (None, primary)
            )
        else:
            by = (await asyncio.to_thread(self._head)).by
            leads = what == "the sequencer"
            number = self.rng.choice(
                [n for n, relay in enumerate(self.inward) if by.endswith(f":{relay.port}") == leads]
            )
            if how.startswith("SIG"):
                self._check_logs()
                await self._signal(self.folder, f"server-{number}", how)
            else:
                await self._cut(number, how)

    async def _signal(self, folder: Path, name: str, how: str, is_replaced: Callable[[], bool] = lambda: True) -> None:
        process = int((folder / f"{name}.pid").read_text())
        os.kill(process, getattr(signal, how))
        await self._until(is_replaced)
        await asyncio.sleep(self.rng.uniform(1, 10 if how == "SIGSTOP" else 3))
        if how == "SIGSTOP":
            os.kill(process, signal.SIGCONT)
        else:
            await self._until(lambda: name in processes.revive(folder))
        if name in self.mongodb.routers or name.startswith("mongod"):
            ports = self.mongodb.routers | {
                name: port for some in self.mongodb.sets.values() for name, port in some.items()
            }
            await asyncio.to_thread(shards.command, ports[name], "ping")

    async def _cut(self, number: int, how: str) -> None:
        relays = [] if how.endswith("MongoDB") else [self.inward[number]]
        relays += [] if how.endswith("servers") else self.outward[number]
        for relay in relays:
            relay.is_open.clear()
        await asyncio.sleep(self.rng.choice((5, 12, 40)) if len(self.ports) > 2 else 5)
        for relay in relays:
            relay.is_open.set()

    async def _all_go_on(self) -> None:
        """Wait until each client has had two more answers."""
        steps = self.clients.steps
        before = steps.copy()
        await self._until(
            lambda: len(steps) == self.clients.working and all(steps[n] > before[n] + 1 for n in [*steps])
        )

    async def _until(self, condition: Callable[[], bool]) -> None:
        ends_s = time.monotonic() + WAIT_S
        while not await asyncio.to_thread(condition):
            for task in self.tasks:
                if task.done():
                    task.result()
            assert time.monotonic() < ends_s, f"nobody goes on: {self.clients.steps}"
            await asyncio.sleep(0.1)


def soak(seconds: float, seed: int) -> str:
    if not shards.is_installed():
        return f"SKIPPED: {shards.MISSING}"
    folder = Path(tempfile.mkdtemp(prefix="kvql-shards-"))
    try:
        with running(folder / "mongodb", members=3, routers=2) as mongodb:
            faults = FAULTS if seconds >= 300 else random.Random(seed).sample(FAULTS, max(1, int(seconds) // 20))
            counts = asyncio.run(Run(folder, mongodb, seed).run(faults, seconds))
    except BaseException:
        print(f"the logs are in {folder}", flush=True)
        raise
    shutil.rmtree(folder)
    return counts
