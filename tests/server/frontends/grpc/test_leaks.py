"""Details of unexpected errors are only in the server's log. The client gets an id for them."""

from __future__ import annotations

import asyncio
import logging

import grpc
import pytest
from kvql_server.catalog.passwords import hash_password
from kvql_server.catalog.tokens import Tokens
from kvql_server.catalog.users import Listed, apply
from kvql_server.executor import Executor
from kvql_server.frontends.grpc import Service
from kvql_server.frontends.grpc.call_interceptor import Reception
from kvql_server.system.settings import Settings

from kvql.errors import Error
from kvql.protocol.codec import decode_error
from kvql.v1 import kvql_pb2 as pb
from kvql.v1 import kvql_pb2_grpc
from tests.server.engines.oracle import Oracle
from tests.server.support import error_of, get, put

SECRET = "/home/secret/path"


class BrokenEngine(Oracle):
    """An engine that raises an unexpected exception once ``broken`` is set."""

    broken = False

    def snapshot(self, revision: int | None = None):
        if self.broken:
            raise KeyError(SECRET)
        return super().snapshot(revision)


async def converse() -> list[Error]:
    engine, settings = BrokenEngine(), Settings()
    executor = Executor(engine, settings=settings)
    await apply(engine, [Listed("ann", hash_password("word"), ())])
    tokens = Tokens(engine, executor.catalog, 900, 3600)
    await tokens.load()
    service = Service(engine, executor, tokens, settings)
    server = grpc.aio.server(interceptors=[Reception(service)])
    kvql_pb2_grpc.add_KvqlServicer_to_server(service, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    errors: list[Error] = []
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        stub = kvql_pb2_grpc.KvqlStub(channel)
        login = await stub.Login(pb.LoginRequest(user="ann", password="word"))
        metadata = (("authorization", f"Bearer {login.access_token}"),)
        await stub.Execute(put([("a", 1)]), metadata=metadata)
        session = stub.Session(metadata=metadata)
        await session.write(pb.ClientBatch(requests=[get("a", id=9)]))
        assert (await session.read()).responses[0].HasField("rows")
        engine.broken = True
        for call in (
            stub.Execute(get("a"), metadata=metadata),
            stub.Login(pb.LoginRequest(user="ann", password="word")),
            stub.Refresh(pb.RefreshRequest(refresh_token=login.refresh_token)),
            stub.Logout(pb.LogoutRequest(), metadata=metadata),
        ):
            with pytest.raises(grpc.RpcError) as failure:
                await call
            errors.append(error_of(failure.value))
        await session.write(pb.ClientBatch(requests=[get("a", id=1)]))
        errors.append(decode_error((await session.read()).responses[0].error))
        engine.broken = False
        await session.write(pb.ClientBatch(requests=[get("a", id=2)]))
        assert (await session.read()).responses[0].HasField("done")
        await session.done_writing()
    await server.stop(0)
    service.close()
    return errors


def test_nothing_leaks(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.ERROR):
        errors = asyncio.run(converse())
    assert [e.sqlstate for e in errors] == ["XX000"] * 5
    assert all(SECRET not in str(e) and "KeyError" not in str(e) for e in errors)
    ids = {e.message.rsplit("=")[-1] for e in errors}
    assert len(ids) == 5
    assert all(any(i in r.getMessage() for r in caplog.records) for i in ids)
