"""Receive all gRPC calls. A message is parsed only after the caller's token has been checked.

The steps of each call are: check the token, count the call, read the message within limits of time and size, parse it,
and call the method. Parsing comes late because a parsed message can take 65 times as much memory.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Final

import grpc

from kvql import errors
from kvql.errors import Error
from kvql_server.catalog.throttle import address_of
from kvql_server.catalog.tokens import invalid
from kvql_server.engines import base
from kvql_server.executor import engine_error
from kvql_server.frontends.grpc import peers, tunnels
from kvql_server.frontends.grpc.calls import Service
from kvql_server.frontends.grpc.forwarding import with_origin
from kvql_server.frontends.grpc.large_messages import AT_ONCE_BYTES, merge
from kvql_server.frontends.grpc.limits import Calls, Unread
from kvql_server.frontends.grpc.messages import parser
from kvql_server.frontends.grpc.status import Status, status_of
from kvql_server.frontends.shared.backend import unforeseen, wrong_login

Context = grpc.aio.ServicerContext
SMALL_BYTES: Final = 16_384
"""The maximum size, in bytes, of a message from a client that is not logged in."""
_KVQL: Final = "/kvql.v1.Kvql/"
_WATCH: Final = f"{_KVQL}Watch"
"""The gRPC method that runs a WATCH. A watch has no end, so its message does not count for the user's memory limit."""
_CONFIRMED_LATER: Final = (f"{_KVQL}Select", f"{_KVQL}Execute")
"""The methods that check their token again later, so that the check shares its confirmation with the statement."""
_WITHOUT_TOKEN: Final = {f"{_KVQL}Hello": None, f"{_KVQL}Login": wrong_login, f"{_KVQL}Refresh": invalid}
"""The gRPC methods that need no access token, each with its own error for a message that is too long, if it has one.
No message with a valid password is that long."""
ADDRESS_CALLS_MAX: Final = 1_000
"""The maximum number of open calls without an access token from one client address."""
ADDRESS_STREAMS_MAX: Final = 100
"""The maximum number of open streams without an access token from one client address, such as those that watch the
server's health."""


@dataclass(frozen=True, slots=True)
class _Method:
    """A method of the gRPC service, with the function that parses its message."""

    name: str
    function: Callable[..., Any]
    parse: Callable[[bytes], Any]
    reads_stream: bool
    writes_stream: bool


class Reception(grpc.aio.ServerInterceptor):
    """Receives all gRPC calls, checks them, and passes them on. After an unexpected exception, the client gets only the
    id of an entry in the server's log."""

    def __init__(self, service: Service) -> None:
        settings = service.settings
        self._service = service
        self._calls = Calls(settings.calls_max)
        self._unread = Unread(settings.handshake_timeout_s)
        self._handlers: dict[str, Any] = {}

    async def intercept_service(
        self, continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Any]], details: grpc.HandlerCallDetails
    ) -> Any:
        if details.method in (*tunnels.METHODS, peers.METHOD):  # only servers of the store can call them
            return await continuation(details)
        known = self._handlers.get(details.method)
        if known is None:
            handler = await continuation(details)
            if handler is None:  # the service has no method with this name, so gRPC refuses the call
                return None
            known = self._handlers[details.method] = self._around(handler, details.method)
        return known

    def _around(self, handler: Any, name: str) -> Any:
        """Wrap the handler of a gRPC method, so that it receives bytes and gRPC does not parse its message."""
        function = handler.unary_unary or handler.unary_stream or handler.stream_unary or handler.stream_stream
        needs_token = _needs_token(name)
        parse = parser(handler.request_deserializer, None if needs_token else SMALL_BYTES, _WITHOUT_TOKEN.get(name))
        method = _Method(name, function, parse, handler.request_streaming, handler.response_streaming)

        async def call(messages: Any, context: Context[Any, Any]) -> Any:
            outcome = await self._outcome(method, messages, with_origin(context, self._service.lock.secret))
            if isinstance(outcome, Status):
                await context.abort(*outcome)
            return outcome

        make = grpc.stream_stream_rpc_method_handler if method.writes_stream else grpc.stream_unary_rpc_method_handler
        # gRPC must not parse the message, because the server first checks the access token and the number of open calls
        return make(call, parse if method.reads_stream and not needs_token else None, handler.response_serializer)

    async def _outcome(self, method: _Method, messages: Any, context: Context[Any, Any]) -> Any:
        """Carry out a call. Returns the response, or the gRPC status of an error.

        Errors are returned, not raised, because gRPC keeps a raised exception in memory for some time, together with
        the message of the call.
        """
        try:
            if _needs_token(method.name):
                return await self._with_token(method, messages, context)
            return await self._without_token(method, messages, context)
        except grpc.aio.AbortError:
            raise
        except grpc.aio.InternalError as e:
            # the client has disconnected, so end the call as if gRPC had cancelled it
            raise asyncio.CancelledError from e
        except Error as e:
            return status_of(e)
        except base.EngineError as e:
            return status_of(engine_error(e))
        except Exception:  # noqa: BLE001 - the exception is logged, and the client gets the id of the log entry
            return status_of(unforeseen(method.name))

    async def _with_token(self, method: _Method, messages: Any, context: Context[Any, Any]) -> Any:
        service, settings = self._service, self._service.settings
        begin = service.begin_unconfirmed if method.name in _CONFIRMED_LATER else service.begin
        user = (await begin(context)).user
        reserved = settings.sessions_reserved if service.executor.sessions.account(user).is_admin else 0
        with self._calls.counted(f"user {user}", settings.calls_max // 2, reserved):
            if method.reads_stream:
                return await method.function(messages, context)
            budget = service.budget(user)
            try:
                async with budget.reading, asyncio.timeout(settings.statement_timeout_s):
                    message = await context.read()
            except TimeoutError:
                raise errors.error(errors.LIMIT, "timed out waiting for the request message") from None
            size = 0 if message is grpc.aio.EOF or method.name == _WATCH else len(message)
            await budget.take(size)
            try:
                return await method.function(await self._parsed_in_pieces(method, message), context)
            finally:
                budget.give_back(size)

    async def _parsed_in_pieces(self, method: _Method, message: Any) -> Any:
        """Parse a message. Others can run while a large one is parsed."""
        if message is grpc.aio.EOF or len(message) <= AT_ONCE_BYTES:
            return _parsed(method, message)
        parsed = method.parse(b"")
        for _ in merge(parsed, message):
            await self._service.scheduler.pause()
        return parsed

    async def _without_token(self, method: _Method, messages: Any, context: Context[Any, Any]) -> Any:
        address = address_of(context.peer())
        if not method.reads_stream:
            messages = _parsed(method, await self._unread.read(context, address))
        if not method.writes_stream:
            # this may be the login of an administrator
            with self._calls.counted(f"address {address}", ADDRESS_CALLS_MAX, self._service.settings.sessions_reserved):
                return await method.function(messages, context)
        with self._calls.counted(f"unauthenticated client {address}", ADDRESS_STREAMS_MAX):
            answers = method.function(messages, context)
            if isinstance(answers, Awaitable):
                return await answers
            async for answer in answers:
                await context.write(answer)


def _needs_token(method: str) -> bool:
    return method.startswith(_KVQL) and method not in _WITHOUT_TOKEN


def _parsed(method: _Method, message: Any) -> Any:
    if message is grpc.aio.EOF:
        raise errors.error(errors.INVALID, "the request message is missing")
    return method.parse(message)
