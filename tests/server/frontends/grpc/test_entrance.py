"""Clients without a token can neither lock out others nor fill the server's memory. Each test watches another
client."""

from __future__ import annotations

import asyncio
import gc
import sys
from collections.abc import Iterator

import grpc
import pytest
from kvql_server.frontends.grpc.messages import Budget, Unfinished
from kvql_server.system.user_limits import Account

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from tests.server.attacks import EXECUTE, LOGIN, grown, health_watches, memory_of, send, silent_calls
from tests.server.here import Here, metadata_of
from tests.server.support import Wire, get, put
from tests.servers import WAIT_S, Server, wait_until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it looks into /proc")
CALLS = 5_100
"""More calls than the server accepts at once."""
LARGE_MAX = 700
"""The most memory, in MiB, that the server may use while one user sends large messages. Two are parsed at a time."""
LIMIT = "open calls; rejecting new calls"


class Bystander:
    """A user who logged in before the attack, and logs in again during it."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._wire = Wire(server, "other")
        self._wire.execute(put([("a", 1)], "mine"))

    def works(self) -> None:
        assert self._wire.rows(get("a", namespace="mine")) == [("a", 1)]
        wire = Wire(self._server, "other")
        assert wire.rows(get("a", namespace="mine")) == [("a", 1)]
        wire.close()


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Start a server that waits long for messages. A shared one would bring its log and its peak of memory."""
    folder = tmp_path_factory.mktemp("entrance")
    settings = folder / "settings.toml"
    settings.write_text(f"handshake_timeout_s = {WAIT_S}\nstatement_timeout_s = {WAIT_S}\n")
    made = Server(folder / "server", engine="memory", arguments=("--config", str(settings))).start()
    yield made
    made.stop()


@pytest.fixture(scope="module")
def bystander(server: Server) -> Iterator[Bystander]:
    made = Bystander(server)
    yield made
    made._wire.close()


@pytest.mark.long
@pytest.mark.parametrize("method", [LOGIN, EXECUTE])
async def test_calls_that_never_send_their_message(server: Server, bystander: Bystander, method: str) -> None:
    async with silent_calls(server, method, CALLS):
        for _ in range(3):
            await asyncio.to_thread(bystander.works)
    assert server.logs[-1].read_text().count("is opening calls without sending requests") <= 1


@pytest.mark.long
async def test_watches_of_the_servers_health(server: Server, bystander: Bystander) -> None:
    async with health_watches(server, CALLS):
        await asyncio.to_thread(wait_until, lambda: LIMIT in server.logs[-1].read_text())
        await asyncio.to_thread(bystander.works)
        assert server.logs[-1].read_text().count(LIMIT) == 1


@pytest.mark.long
async def test_large_messages_without_a_token_are_not_parsed(server: Server, bystander: Bystander) -> None:
    before = memory_of(server)
    answers = await send(server, EXECUTE, [grown(4_000_000)] * 20)
    assert answers == {"28000": 20}
    answers = await send(server, LOGIN, [grown(4_000_000)] * 20)
    assert answers == {"28P01": 20}
    await asyncio.to_thread(bystander.works)
    assert memory_of(server) - before < 200


async def test_a_message_that_cannot_be_parsed(server: Server, bystander: Bystander) -> None:
    metadata = bystander._wire.metadata()
    assert await send(server, LOGIN, [b"\xff"]) == {"22023": 1}
    assert await send(server, EXECUTE, [b"\xff"], metadata) == {"22023": 1}
    assert await send(server, "/kvql.v1.Kvql/Session", [b"\xff"], metadata) == {"22023": 1}


# ── calls with a token ────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
async def test_large_messages_of_one_user_are_parsed_one_after_the_other(server: Server, bystander: Bystander) -> None:
    """Twelve at once would take 3.1 GB."""
    wire = Wire(server, "user")
    sending = asyncio.create_task(send(server, EXECUTE, [grown(4_000_000)] * 12, wire.metadata()))
    while not sending.done():
        await asyncio.to_thread(bystander.works)
    assert await sending == {"54001": 12}
    assert memory_of(server) < LARGE_MAX
    wire.close()


def budget_of(bytes_max: int = 2_000_000, wait_s: float = WAIT_S) -> Budget:
    """Return a budget of a megabyte for a user whose memory limit is ``bytes_max``."""
    return Budget(1_000_000, wait_s, Account("ann", bytes_max))


async def test_a_message_is_counted_until_its_last_request_has_ended() -> None:
    budget = budget_of()
    first = Unfinished(budget)
    await first.begin(900_000)
    first.queue(1)
    first.queue(2)
    first.received(900_000)
    second = asyncio.create_task(budget.take(200_000))
    small = asyncio.create_task(budget.take(1_000))
    first.end(1)
    await asyncio.sleep(0.01)
    assert small.done() and not second.done()
    first.end(2)
    await second
    await first.begin(100_000)
    first.queue(3)
    first.received(100_000)
    first.close()
    budget.give_back(201_000)
    await budget.take(1_000_000)


async def test_a_large_message_is_refused_if_others_never_end() -> None:
    budget = budget_of(wait_s=0.0)
    await budget.take(900_000)
    with pytest.raises(Error, match="pending requests have reached the memory limit"):
        await budget.take(200_000)


async def test_small_messages_have_a_limit_too() -> None:
    budget = budget_of()
    await budget.take(1_000_000)
    small = [asyncio.create_task(budget.take(50_000)) for _ in range(6)]
    await asyncio.sleep(0)
    assert [one.done() for one in small] == [True] * 5 + [False]
    budget.give_back(50_000)
    await small[-1]


async def test_messages_that_wait_count_as_memory_of_the_user() -> None:
    budget = budget_of(bytes_max=1_500_000)
    await budget.take(1_000_000)
    waiting = asyncio.create_task(budget.take(1_000_000))
    await asyncio.sleep(0)
    with pytest.raises(Error, match="memory limit for user ann"):
        await budget.take(1_000_000)
    budget.give_back(1_000_000)
    await waiting


@pytest.mark.long
async def test_a_refused_call_is_freed_at_once(here: Here) -> None:
    """Otherwise, the next large message is parsed while this one is still in memory."""
    message = pb.Request(id=7_777, assertion=pb.AssertCommand(message="x" * 10_000)).SerializeToString()
    metadata, late, hooks = await metadata_of(here.stub, "ann"), list[str](), sys.get_asyncgen_hooks()
    gc.collect()
    gc.disable()
    sys.set_asyncgen_hooks(finalizer=lambda generator: late.append(generator.__qualname__))
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{here.port}") as channel:
            for method in (EXECUTE, "/kvql.v1.Kvql/Select"):
                with pytest.raises(grpc.RpcError):
                    await channel.unary_unary(method)(message, metadata=metadata)
        assert not late, "the event loop closes these generators, and their messages are in memory until then"
        assert not [one for one in gc.get_objects() if type(one) is pb.Request and one.id == 7_777]
    finally:
        sys.set_asyncgen_hooks(*hooks)
        gc.enable()
