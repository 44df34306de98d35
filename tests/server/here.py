"""Run the service in the test's event loop, over loopback, so that tests can count what it does."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from typing import Any, NamedTuple

import grpc
from kvql_server.catalog import users
from kvql_server.catalog.tokens import Tokens
from kvql_server.executor import Executor
from kvql_server.frontends.grpc import Service
from kvql_server.frontends.grpc.call_interceptor import Reception
from kvql_server.system.settings import Settings

from kvql.v1 import kvql_pb2 as pb
from kvql.v1 import kvql_pb2_grpc
from tests.server.engines.oracle import Oracle
from tests.servers import hashed


class Here(NamedTuple):
    """A service that does its upkeep only when the test calls for it."""

    service: Service
    engine: Oracle
    server: grpc.aio.Server
    stub: Any
    port: int


@contextlib.asynccontextmanager
async def serving(*names: str, engine: Any = None) -> AsyncIterator[Here]:
    """Run a service with these users. Each has the password ``word``. The user ``admin`` is an administrator."""
    engine, settings = engine or Oracle(), Settings()
    executor = Executor(engine, settings=settings)
    if executor.peers is not None:
        await executor.start()
    listed = [users.Listed(name, hashed("word"), ("ADMIN",) if name == "admin" else ()) for name in names]
    await users.apply(engine, listed)
    tokens = Tokens(engine, executor.catalog, settings.token_lifetime_s, settings.refresh_lifetime_s)
    await tokens.load()
    service = Service(engine, executor, tokens, settings)
    server = grpc.aio.server(interceptors=[Reception(service)])
    kvql_pb2_grpc.add_KvqlServicer_to_server(service, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            yield Here(service, engine, server, kvql_pb2_grpc.KvqlStub(channel), port)
    finally:
        await server.stop(0)
        service.close()
        await engine.close()


async def metadata_of(stub: Any, user: str, password: str = "word") -> Any:
    """Log in, and return the metadata for the user's calls."""
    login = await stub.Login(pb.LoginRequest(user=user, password=password))
    return (("authorization", f"Bearer {login.access_token}"),)


def use_settings(executor: Executor, settings: Settings) -> None:
    """Replace the settings of an executor, and tell its cached statements, as a reload does."""
    executor.settings = executor.pipeline.policy.settings = settings
    executor.pipeline.policy.renew()
