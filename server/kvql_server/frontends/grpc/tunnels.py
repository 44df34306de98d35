"""Serve Redis and PostgreSQL clients that connect to a server that stands by.

That server passes on the bytes of each client in a gRPC call to the leader, with the client's address. So the leader
needs no port for such clients that others can reach, and believes only the servers of its store (see ``forwarding``).
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from functools import partial
from typing import Any, Final

import grpc

from kvql_server.frontends.grpc.forwarding import Forwarder, with_origin
from kvql_server.frontends.shared.listener import Client, Listener
from kvql_server.request.sessions import FORCE_S
from kvql_server.system.settings import Settings

REDIS, POSTGRES = METHODS = "/kvql.cluster.Redis/Connect", "/kvql.cluster.Postgres/Connect"
NOBODY_LEADS: Final = "the cluster currently has no leader; reconnect in a few seconds"
_PIECE_BYTES: Final = 64 * 1024


class TunnelEnd(grpc.GenericRpcHandler):
    """On the leader, receives the clients of the other servers."""

    def __init__(self, method: str, server: Listener[Any], secret: str) -> None:
        self._method = method
        self._server = server
        self._secret = secret

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        method: Any = handler_call_details.method
        return grpc.stream_stream_rpc_method_handler(self._serve) if method == self._method else None

    async def _serve(self, _: Any, context: Any) -> None:
        """Connect the call to a connection of the client's protocol, by a pair of sockets."""
        client = with_origin(context, self._secret)
        if client is context:
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, "only servers in this cluster can forward clients")
        here, there = socket.socketpair()
        for one in (here, there):
            one.setblocking(False)
        self._server.enter(there, client.peer())
        receiving = asyncio.create_task(_receive(context, here))
        try:
            while data := await asyncio.get_running_loop().sock_recv(here, _PIECE_BYTES):
                await context.write(data)
        except (OSError, grpc.aio.InternalError):
            pass  # one side has disconnected
        finally:
            receiving.cancel()
            await asyncio.wait({receiving})
            here.close()


async def _receive(context: Any, here: socket.socket) -> None:
    """Pass on what the client sends."""
    with contextlib.suppress(OSError, grpc.aio.InternalError):
        while (data := await context.read()) is not grpc.aio.EOF:
            await asyncio.get_running_loop().sock_sendall(here, data)
        here.shutdown(socket.SHUT_WR)


class TunnelStart(Listener["Forwarded"]):
    """On a server that stands by, accepts clients and connects them to the leader."""

    method: str
    nobody_leads: bytes
    """The error that the protocol's own server sends while it starts, so that clients try again."""

    def __init__(
        self,
        forwarder: Forwarder,
        settings: Settings,
        sockets: list[socket.socket],
        context: ssl.SSLContext | None,
        connections_max: int,
    ) -> None:
        super().__init__(settings, sockets, context, connections_max)
        self.forwarder = forwarder

    def connection(self, number: int, peer: str) -> Forwarded:
        return Forwarded(self, peer)


class Forwarded(Client, asyncio.StreamReaderProtocol):
    """The connection of one client. It ends together with the call to the leader."""

    def __init__(self, listener: TunnelStart, peer: str) -> None:
        Client.__init__(self, peer)
        asyncio.StreamReaderProtocol.__init__(self, asyncio.StreamReader(_PIECE_BYTES), self._serve)
        self._listener = listener
        self._call: Any = None

    def connection_made(self, transport: Any) -> None:
        self.abort = partial(self._abort, transport)
        super().connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._listener.leave(self)
        if exc is not None:
            self._cancel_call()

    def _abort(self, transport: asyncio.Transport) -> None:
        transport.abort()
        self._cancel_call()

    def _cancel_call(self) -> None:
        """End the session at the leader, which may not read on to the end of the requests while one of them waits."""
        if self._call is not None:
            self._call.cancel()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            first = self.early or await reader.read(_PIECE_BYTES)
            if first and not await self._forward(first, reader, writer):
                writer.write(self._listener.nobody_leads)
        except OSError:
            pass  # the client has disconnected
        finally:
            writer.close()
            asyncio.get_running_loop().call_later(FORCE_S, self.abort)

    async def _forward(self, first: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        """Connect the client to the leader until one of them disconnects. Returns False if there is no leader."""
        forwarder = self._listener.forwarder
        if (leader := forwarder.leader) is None:
            return False
        call, is_connected, sending = leader.call(self._listener.method, self.peer), False, None
        self._call = call
        try:
            await call.wait_for_connection()
            is_connected = True
            self._listener.know(self)  # from now on, the leader closes the connection if nobody logs in
            sending = asyncio.create_task(_send(call, first, reader))
            while (data := await call.read()) is not grpc.aio.EOF:
                writer.write(data)
                await writer.drain()
        except grpc.aio.AioRpcError as e:
            forwarder.report(leader, e.details())
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise
            # another server leads now, or the client has vanished
        finally:
            if sending is not None:
                sending.cancel()
            call.cancel()
        return is_connected


async def _send(call: Any, data: bytes, reader: asyncio.StreamReader) -> None:
    """Pass on what the client sends."""
    try:
        while data:
            await call.write(data)
            data = await reader.read(_PIECE_BYTES)
        await call.done_writing()
    except OSError:  # the client has disconnected
        call.cancel()
    except (grpc.aio.AioRpcError, grpc.aio.InternalError, asyncio.InvalidStateError):
        pass  # the call has ended
