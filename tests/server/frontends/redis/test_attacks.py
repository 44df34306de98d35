"""Clients that attack the port for Redis clients do not keep others from working, and take little memory."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator

import pytest

from tests.server.attacks import memory_of
from tests.server.frontends.redis.attacks import attacks, other_client
from tests.server.support import Wire as Grpc
from tests.server.support import get
from tests.servers import Server

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it needs several loopback addresses, and /proc")
MEMORY_MAX = 700
"""The most memory that the server may use, in MiB."""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    made = Server(tmp_path_factory.mktemp("server"), arguments=("--redis", "127.0.0.1:0")).start()
    yield made
    made.stop()


@pytest.mark.long
@pytest.mark.parametrize("name", attacks(0, "user"))
async def test_another_client_goes_on_working(server: Server, name: str) -> None:
    before, grpc = await other_client(server.redis_port, "other"), Grpc(server, "other")
    attack, rounds = asyncio.ensure_future(attacks(server.redis_port, "user")[name]()), 0
    while not attack.done() or rounds < 3:
        rounds += 1
        during = await other_client(server.redis_port, "other")
        assert await during("SELECT 7") == await before("SELECT 7") == b"OK"
        assert await during("SET", "n", rounds) == b"OK"
        assert await before("GET n") == b"%d" % rounds
        assert await asyncio.to_thread(grpc.rows, get("n", namespace="db7")) == [("n", rounds)]
        during.close()
    assert await attack
    before.close()
    grpc.close()
    assert memory_of(server) < MEMORY_MAX
