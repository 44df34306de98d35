"""The gRPC channel of a connection. A broken one is replaced, because gRPC would wait before it reconnects."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.keepalive import keepalive
from kvql.transport import core
from kvql.transport.login import Access
from kvql.transport.probe import check_ca, explain, system_authorities
from kvql.v1.kvql_pb2_grpc import KvqlStub

MESSAGE_BYTES_MAX: Final = 64 * 1024 * 1024
"""Largest message that the client accepts, in bytes. An event with two of the largest values must fit."""
_OPTIONS: Final = (
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 20_000),  # this pause is also the time limit of an attempt to connect
    ("grpc.max_reconnect_backoff_ms", 2_000),
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", -1),  # the server sets the limit
    ("grpc.enable_http_proxy", 0),  # ignore the environment variable http_proxy, which is meant for web pages
    ("grpc.use_local_subchannel_pool", 1),  # give each channel its own connection: the old one may be broken
)


_KEEPALIVE: Final = keepalive(every_s=45, answer_s=10)
_KEEPALIVE_REPLICATED: Final = keepalive(every_s=12, answer_s=5)
"""If another server may take over, the client notices earlier that a server has vanished. The server allows a ping
every ten seconds."""


class Channel:
    """A gRPC channel to the server. When its connection breaks, it is replaced by a new one."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._plain = access.plain
        self._options = _OPTIONS + (_KEEPALIVE_REPLICATED if access.replicated else _KEEPALIVE)
        self._roots = check_ca(access.ca) if access.ca and not self._plain else None
        self._channel: Any = None
        self.stub: Any = None

    @property
    def is_ready(self) -> bool:
        return self._channel is not None and self._channel.get_state() is core.grpc.ChannelConnectivity.READY

    async def connect(self) -> None:
        """Connect to the server, unless a working connection exists. If there are several servers, try one after the
        other. If all fail, raise 08001 with the reason of each."""
        if self.is_ready:
            return
        if self._channel is not None:
            await self.abandon()
        failures: list[Error] = []
        while True:
            try:
                return await self._connect()
            except Error as e:
                failures.append(e)
                if len(failures) == len(self._access.places):
                    raise _joined(failures) from None
                self._access.try_next()

    async def _connect(self) -> None:
        try:
            try:
                await self._open()
            except ConnectionError:
                if self._plain or (roots := await asyncio.to_thread(self._newest_roots)) in (None, self._roots):
                    raise
                self._roots = roots
                await self._open()
        except (TimeoutError, ConnectionError):
            raise await self._explain() from None

    def _newest_roots(self) -> bytes | None:
        """Return the authorities to try after a failure: the CA file as it is now, or those of the system."""
        if not self._access.ca:
            return system_authorities(self._access.target, self._probe_s)
        try:
            return check_ca(self._access.ca)
        except Error:
            return None

    @property
    def _probe_s(self) -> float:
        return min(1.0, self._access.timeout_s)

    async def _open(self) -> None:
        """Open a new channel. Raises TimeoutError or ConnectionError."""
        await self.drop()
        target = self._access.target
        address = f"unix:{target.place}" if target.kind == "unix" else f"dns:///{target.address}"
        with core.ready():
            if self._plain:
                self._channel = core.grpc.aio.insecure_channel(address, options=self._options)
            else:
                credentials = core.grpc.ssl_channel_credentials(self._roots)
                self._channel = core.grpc.aio.secure_channel(address, credentials, options=self._options)
        self.stub = KvqlStub(self._channel)  # now, because the connection may be used even if this task is cancelled
        try:
            async with asyncio.timeout(self._access.timeout_s / len(self._access.places)):
                await self._until_ready()
        except (TimeoutError, ConnectionError):
            await self.drop()
            raise

    async def _until_ready(self) -> None:
        state = self._channel.get_state(try_to_connect=True)
        while state is not core.grpc.ChannelConnectivity.READY:
            if state in (core.grpc.ChannelConnectivity.TRANSIENT_FAILURE, core.grpc.ChannelConnectivity.SHUTDOWN):
                raise ConnectionError
            await self._channel.wait_for_state_change(state)
            state = self._channel.get_state(try_to_connect=True)

    async def _explain(self) -> Error:
        target, ca = self._access.target, self._access.ca
        why: Error = await asyncio.to_thread(explain, target, ca, plain=self._plain, timeout_s=self._probe_s)
        assert why.sqlstate == errors.CANNOT_CONNECT
        return why

    async def abandon(self) -> None:
        """Close a broken channel, and try the next server first: to connect to one that hangs takes long."""
        self._access.try_next()
        await self.drop()

    async def drop(self) -> None:
        """Close the channel. The next ``connect`` creates a new one."""
        channel, self._channel, self.stub = self._channel, None, None
        if channel is not None:
            await channel.close()


def _joined(failures: list[Error]) -> Error:
    """Return one error for all addresses. Its hint is that of the first one."""
    first, *others = failures
    reasons = [other.message.removeprefix("cannot connect to ") for other in others]
    return errors.error(first.sqlstate, "; ".join([first.message, *reasons]), hint=first.hint)
