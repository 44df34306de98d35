"""nginx asks the other gateway if the first one fails, and one namespace never takes the others down.

nginx is real. The gateways answer by HTTP as always, but their copies are made by the tests.
"""

from __future__ import annotations

import asyncio
import subprocess
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import uvicorn
from kvql_server.frontends.gateway import http
from kvql_server.frontends.gateway.answers import Answers
from kvql_server.frontends.gateway.copies import Copy, Memory, Public, ServerClock

from tests.server.frontends.gateway.parts import MISSING, Answer, get
from tests.server.frontends.gateway.test_answers import HOUR_US, LIVE, put
from tests.servers import WAIT_S
from tools import edge, processes

KEYS = 20


class Gateway:
    """A gateway in this process. It serves some namespaces, and has no complete copy of the others."""

    def __init__(self, port: int, served: str) -> None:
        self._port = port
        clock = ServerClock()
        clock.report(HOUR_US, time.monotonic())
        self.answers = Answers(clock, stale_s=3_600)
        self.answers.listed_s = time.monotonic()
        for name in ("shop", "other", "big"):
            copy = Copy(Public(name, "1", None, None), Memory(10**6))
            copy.apply([put(f"k{number}", name) for number in range(KEYS)])
            copy.time_us = HOUR_US
            if name in served.split():
                copy.apply([LIVE])
            self.answers.copies[name.encode()] = copy

    async def start(self) -> None:
        self._server: uvicorn.Server = http.server(self.answers)
        self._task = asyncio.create_task(self._server.serve([http.listening("127.0.0.1", self._port)]))
        while not self._server.started:
            await asyncio.sleep(0.01)

    async def stop(self) -> None:
        self._server.should_exit = True
        await self._task


class Two:
    """Two gateways behind nginx. Only the second one serves the namespace ``other``, and none serves ``big``."""

    def __init__(self) -> None:
        self.nginx, node, *self.ports = processes.free_ports(4)
        self.nodes = [f"127.0.0.1:{node}"]  # nothing listens there, so nginx asks a gateway for each value
        self.first, self.second = Gateway(self.ports[0], "shop"), Gateway(self.ports[1], "shop other")

    async def get(self, path: str) -> Answer:
        return await asyncio.to_thread(get, self.nginx, path)

    async def all_keys(self) -> set[int]:
        """Return the statuses of the answers for all keys of ``shop``."""
        return {(await self.get(f"/shop/k{number}")).status for number in range(KEYS)}


@pytest.fixture(params=["cache", "memcached"])
async def two(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Two]:
    if not edge.program_path("nginx"):
        pytest.skip(MISSING)
    made = Two()
    await made.first.start()
    await made.second.start()
    gateways = [f"127.0.0.1:{port}" for port in made.ports]
    configuration = edge.nginx(tmp_path / "nginx", request.param, made.nginx, gateways, made.nodes)
    process = subprocess.Popen([str(edge.program_path("nginx")), "-c", str(configuration)])
    try:
        await asyncio.to_thread(processes.wait, lambda: edge.status(made.nginx, "/none/a") == 404, "no nginx")
        yield made
    finally:
        process.terminate()
        process.wait(WAIT_S)
        await made.first.stop()
        await made.second.stop()


@pytest.mark.long
async def test_a_namespace_that_no_gateway_serves(two: Two) -> None:
    for number in range(KEYS):
        assert (await two.get(f"/big/k{number}")).status == 503
        assert (await two.get(f"/shop/k{number}")).status == 200


async def test_a_namespace_that_only_the_other_gateway_serves(two: Two) -> None:
    for number in range(KEYS):
        answer = await two.get(f"/other/k{number}")
        assert (answer.status, answer.body) == (200, b"other")


@pytest.mark.long
async def test_the_first_gateway_ends(two: Two) -> None:
    await two.first.stop()
    assert await two.all_keys() == {200}
    assert (await two.get("/big/k1")).status == 503
    await two.first.start()


@pytest.mark.long
async def test_the_first_gateway_hangs(two: Two) -> None:
    """nginx notices this once, and does not let each reader wait for it."""
    asked = 0

    async def hang(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal asked
        asked += 1
        await reader.read()
        writer.close()

    await two.first.stop()
    async with await asyncio.start_server(hang, "127.0.0.1", two.ports[0]):
        assert await two.all_keys() == {200}
        assert 0 < asked < KEYS / 2
    await two.first.start()


@pytest.mark.long
@pytest.mark.parametrize("two", ["cache"], indirect=True)
async def test_the_cache_keeps_values_that_no_gateway_serves_now(two: Two) -> None:
    assert (await two.get("/shop/k1")).status == 200
    for gateway in (two.first, two.second):
        gateway.answers.copies[b"shop"].complete = False
    async with asyncio.timeout(WAIT_S):
        while (answer := await two.get("/shop/k1")).headers["x-cache"] != "STALE":
            assert answer.status == 200
            await asyncio.sleep(0.05)
    assert (answer.status, answer.body) == (200, b"shop")


@pytest.mark.long
@pytest.mark.parametrize("two", ["cache"], indirect=True)
@pytest.mark.parametrize(("event", "last"), [("UPDATE", (200, b"new")), ("DELETE", (404, b"no such pair\n"))])
async def test_the_last_answer_is_kept_with_a_max_age_below_a_second(two: Two, event: str, last: object) -> None:
    assert (await two.get("/shop/k1")).body == b"shop"
    copy = two.first.answers.copies[b"shop"]
    copy.public = copy.public._replace(max_age_ms=500)
    copy.apply([put("k1", "new", 8, event=event)])
    async with asyncio.timeout(WAIT_S):
        while (await two.get("/shop/k1"))[:2] != last:
            await asyncio.sleep(0.05)
    answer = await two.get("/shop/k1")
    assert answer.headers["cache-control"] == "public, max-age=0" and answer.headers["x-cache"] != "HIT"
    await two.first.stop()
    await two.second.stop()
    assert (await two.get("/shop/k1"))[:2] == last


@pytest.mark.long
@pytest.mark.parametrize("two", ["cache"], indirect=True)
async def test_readers_do_not_wait_for_each_other_with_a_max_age_below_a_second(two: Two) -> None:
    """nginx lets readers wait only for a key that is not in its cache at all."""
    copy = two.first.answers.copies[b"shop"]
    copy.public = copy.public._replace(max_age_ms=500)
    assert [(await two.get("/shop/k1")).headers["x-cache"] for _ in range(3)] == ["MISS", "REVALIDATED", "REVALIDATED"]
    copy.apply([put("k1", "new", 8, event="UPDATE")])
    assert (await two.get("/shop/k1")).body == b"new"


@pytest.mark.long
async def test_a_part_of_a_value(two: Two) -> None:
    for path in ("/shop/k1", "/shop/k1", "/other/k1"):  # from a gateway, from the cache, and from the other gateway
        value = path.split("/")[1].encode()
        answer = await asyncio.to_thread(get, two.nginx, path, headers={"Range": "bytes=1-2"})
        assert (answer.status, answer.body) == (206, value[1:3])
        assert answer.headers["content-range"] == f"bytes 1-2/{len(value)}"
