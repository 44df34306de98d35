"""Send a request by each method of the gRPC service, and return the error or that there was none."""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property, partial
from typing import Any, Final

import grpc
from kvql_server.catalog.records import Catalog
from kvql_server.frontends.http.routes import Site
from kvql_server.frontends.http.served import Served
from kvql_server.frontends.redis.server import RedisServer
from kvql_server.frontends.redis.session import Session
from kvql_server.transaction import Transaction

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from tests.server.frontends.http.client import ask_once
from tests.server.here import Here
from tests.server.support import BEGIN, ROLLBACK, act, error_of

MODES: Final = {"explain": pb.MODE_EXPLAIN, "analyze": pb.MODE_EXPLAIN_ANALYZE, "dry run": pb.MODE_DRY_RUN}
WAYS: Final = ("execute", "select", "watch", "text", "session", "transaction", "redis", "http", *MODES)


class Client:
    """A user's connection. It needs no password."""

    def __init__(self, here: Here, metadata: Any, redis: Callable[[], Session]) -> None:
        self._stub, self._metadata, self._redis, self._service = here.stub, metadata, redis, here.service
        self._session = here.stub.Session(metadata=metadata)
        self._id = 0

    @cached_property
    def _site(self) -> Site:
        """All requests share it, because a new one reads the files of the console."""
        return Site(Served(self._service))

    @classmethod
    async def of(cls, here: Here, user: str) -> Client:
        transaction = Transaction(here.engine, "", tracked=False)
        record = await Catalog().user(transaction, user)
        transaction.close()
        assert record is not None
        tokens, _ = await here.service.tokens.log_in(user, record)
        redis = partial(Session, RedisServer(here.service, [], None, 1).connection(1, "unix:"), user, record)
        return cls(here, (("authorization", f"Bearer {tokens.access_token}"),), redis)

    async def send(self, way: str, request: pb.Request, text: str) -> tuple[str, str]:
        """Return the SQLSTATE and the message of the error; both are empty if there was none."""
        match way:
            case "execute":
                return await outcome(self._stub.Execute(request, metadata=self._metadata))
            case "text":
                texts = pb.Request(namespace=request.namespace, text=pb.TextCommand(text=text))
                return await outcome(self._stub.Execute(texts, metadata=self._metadata))
            case "redis":
                return await self._ask_redis(pb.TextCommand(text=text), request.namespace)
            case "http":
                return await ask_once(self._site, self._service.settings, dict(self._metadata), text, request.namespace)
            case "select":
                return await first(self._stub.Select(request, metadata=self._metadata))
            case "watch":
                return await first(self._stub.Watch(request, metadata=self._metadata))
            case "session":
                return (await self.ask(request))[0]
            case "transaction":
                return (await self.ask(act(BEGIN), request, act(ROLLBACK)))[1]
        changed = pb.Request()
        changed.CopyFrom(request)
        changed.mode = MODES[way]  # type: ignore[assignment]  # the numbers of an enum
        return (await self.ask(changed))[0]

    async def _ask_redis(self, command: pb.TextCommand, namespace: str) -> tuple[str, str]:
        """Send a text as the Redis command KVQL does."""
        session = self._redis()
        session.namespace = namespace
        try:
            await session.carry_out_text(command, maps=False)
        except Error as e:
            return e.sqlstate, e.message
        finally:
            session.close()
        return "", ""

    async def ask(self, *requests: pb.Request) -> list[tuple[str, str]]:
        """Send requests of one lane in one message of the session, and return their errors."""
        for request in requests:
            self._id += 1
            request.id = self._id
        await self._session.write(pb.ClientBatch(requests=requests))
        wanted, found = [request.id for request in requests], dict[int, tuple[str, str]]()
        ended = set[int]()
        while ended != set(wanted):
            for response in (await self._session.read()).responses:
                found.setdefault(response.id, (response.error.sqlstate, response.error.message))
                if response.last:
                    ended.add(response.id)
                elif response.HasField("progress"):  # a watch has begun; it has no end
                    await self._session.write(pb.ClientBatch(cancel=[response.id]))
        return [found[id] for id in wanted]

    def close(self) -> None:
        self._session.cancel()


async def outcome(call: Any) -> tuple[str, str]:
    try:
        await call
    except grpc.RpcError as e:
        error = error_of(e)
        return error.sqlstate, error.message
    return "", ""


async def first(call: Any) -> tuple[str, str]:
    """Read the first message of a stream."""
    answer = await outcome(call.read())
    if answer == ("", "") and call.done():
        return await outcome(call)
    call.cancel()
    return answer
