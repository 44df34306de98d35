"""A gateway stops following a namespace when it must, without waiting for the next listing."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from kvql_server.frontends.gateway.answers import Answers
from kvql_server.frontends.gateway.copies import Memory, Public, ServerClock
from kvql_server.frontends.gateway.source import Source

from kvql import errors
from kvql.client.opening import access_of
from kvql.transport.target import parse_target
from kvql.transport.wire import WireTransport
from tests.servers import ADMIN, PASSWORD, WAIT_S, Server


def following(transport: Any) -> tuple[Answers, asyncio.Task[None]]:
    clock = ServerClock()
    answers = Answers(clock, WAIT_S)
    source = Source(None, answers, clock, Memory(1 << 20))
    source._follow(transport, {"shop": Public("shop", 1, None, None)})
    return answers, source._followers["shop"][1]


@pytest.mark.long
async def test_a_new_namespace_of_the_same_name_is_not_loaded(server_of: Callable[[str], Server]) -> None:
    """It is not public, but the user of the gateway may read it."""
    server = server_of("hashtable")
    server.drop_namespaces()
    target = parse_target(f"kvql://{ADMIN}@localhost:{server.port}")
    access = access_of(target, user=None, password=PASSWORD, ca=server.ca, insecure=False, timeout=WAIT_S)
    with server.connect("shop") as admin:
        admin.execute("PUT a 1")
        transport = await WireTransport.open(access)
        answers, task = following(transport)
        copy = answers.copies[b"shop"]
        try:
            async with asyncio.timeout(WAIT_S):
                while not copy.complete:
                    await asyncio.sleep(0.01)
                admin.executescript("DROP NAMESPACE shop; CREATE NAMESPACE shop; PUT secret 2")
                while not task.done() and "secret" not in copy.pairs:
                    await asyncio.sleep(0.01)
            assert (answers.copies, copy.pairs) == ({}, {})
        finally:
            task.cancel()
            await transport.close()


@pytest.mark.long
async def test_a_collection_is_refused(server_of: Callable[[str], Server]) -> None:
    server = server_of("hashtable")
    server.drop_namespaces()
    target = parse_target(f"kvql://{ADMIN}@localhost:{server.port}")
    access = access_of(target, user=None, password=PASSWORD, ca=server.ca, insecure=False, timeout=WAIT_S)
    with server.connect("shop") as admin:
        admin.execute('PUT same {"collection": "list", "size": 1}')
        admin.execute("PUSH early 1")
        transport = await WireTransport.open(access)
        answers, task = following(transport)
        try:
            async with asyncio.timeout(WAIT_S):
                for path in (b"/shop/early", b"/shop/late"):
                    while b"is a collection" not in answers.to("GET", path, b"", b"").body:
                        await asyncio.sleep(0.01)
                    admin.execute("PUSH late 1")
            assert not answers.copies[b"shop"].pairs["same"].is_collection
        finally:
            task.cancel()
            await transport.close()


async def test_a_refused_password_is_not_tried_again() -> None:
    class Refusing:
        logins = 0

        async def ready(self, is_stopped: Any) -> None:
            self.logins += 1
            assert self.logins == 1
            raise errors.error(errors.LOGIN_FAILED, "wrong user or password")

        def forget(self, stream: Any) -> None:
            pass

    transport = Refusing()
    await following(transport)[1]
    assert transport.logins == 1
