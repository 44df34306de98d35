"""Forward calls to the leader, while this server stands by. Messages are passed on as bytes and never parsed.

The leader must know the client's address, for example to limit failed logins. So each forwarded call has the address in
its metadata, with a signature. Its key is the ``secret`` of the leader, which only servers of the store can read.

A standby counts as ready for systemd, and its gRPC health service reports SERVING while it can reach the leader. While
there is no leader, gRPC clients get 08006 and Redis clients get LOADING. A standby only has the metrics ``leader``,
``lag_seconds``, ``commits_total`` and ``certificate_days``. On SIGHUP, it rereads the ``ca.pem`` with which it verifies
the leader. Its port doesn't change when it takes over.
"""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import logging
from pathlib import Path
from typing import Any, Final, NamedTuple, cast
from urllib.parse import unquote, urlsplit
from weakref import WeakValueDictionary

import grpc

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import STATUS_DETAILS
from kvql.protocol.keepalive import keepalive
from kvql_server.catalog.throttle import address_of
from kvql_server.frontends.grpc.status import Status, status_of
from kvql_server.system import certs
from kvql_server.system.settings import Settings

Context = grpc.aio.ServicerContext
ORIGIN: Final = "kvql-origin"
"""The name of the metadata with the client's address and the signature."""
_LOG: Final = logging.getLogger("kvql.server")
_SERVICES: Final = ("/kvql.v1.Kvql/", "/grpc.health.v1.Health/")
_SESSION: Final = "/kvql.v1.Kvql/Session"
"""The only method that receives more than one message."""
_READ_AT_ONCE_MAX: Final = 64
"""The maximum number of calls with the same access token whose messages are received at the same time. Without a token,
this is the limit for a client address."""
_OPTIONS: Final = [
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    *keepalive(every_s=12, answer_s=28),
]


def channel_to(url: str, settings: Settings, roots: bytes | None) -> grpc.aio.Channel:
    """Return a channel to another server of the store."""
    parts = urlsplit(url)
    if parts.scheme == "kvql+unix":
        return grpc.aio.insecure_channel(f"unix:{unquote(parts.path)}", _OPTIONS)
    if settings.plain_text:
        return grpc.aio.insecure_channel(parts.netloc, _OPTIONS)
    return grpc.aio.secure_channel(parts.netloc, grpc.ssl_channel_credentials(roots), _OPTIONS)


def read_roots(settings: Settings, old: bytes | None) -> bytes | None:
    """Return the content of ``ca.pem``, or ``old`` if the file cannot be used."""
    try:
        return certs.authorities(Path(settings.certs))
    except certs.CertificateError as e:
        _LOG.error("could not reload the CA certificates, keeping the old ones: %s", e)
        return old


# ── the leader ────────────────────────────────────────────────────────────────────────────────────────────────────────


def signed(secret: str, peer: str) -> str:
    """Return the metadata that proves the address of a client to the leader with this secret."""
    return f"{peer} {hmac.digest(secret.encode(), peer.encode(), 'sha256').hex()}"


def with_origin(context: Context[Any, Any], secret: str) -> Context[Any, Any]:
    """Return a context with the address of the client, if another server of the store has forwarded this call.
    Otherwise, return the same context; clients cannot sign an address."""
    if secret:
        for name, value in context.invocation_metadata() or ():
            if name == ORIGIN and isinstance(value, str):
                peer = value.rpartition(" ")[0]
                if hmac.compare_digest(value.encode(), signed(secret, peer).encode()):
                    return cast("Context[Any, Any]", _Forwarded(context, peer))
    return context


class _Forwarded:
    """The context of a forwarded call. It differs from that of gRPC only in the address of the client."""

    def __init__(self, context: Context[Any, Any], peer: str) -> None:
        self._context = context
        self._peer = peer

    def peer(self) -> str:
        return self._peer

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)


# ── a server that stands by ───────────────────────────────────────────────────────────────────────────────────────────


class Leader(NamedTuple):
    """The server that leads, with the connection to it."""

    url: str
    secret: str
    channel: grpc.aio.Channel

    def call(self, method: str, peer: str, *metadata: tuple[str, Any], timeout: float | None = None) -> Any:
        """Begin a call for the client with the address ``peer``."""
        origin = ORIGIN, signed(self.secret, peer)
        call: Any = self.channel.stream_stream(method)(timeout=timeout, metadata=(*metadata, origin))
        # if the call ends before gRPC has sent its metadata, ``wait_for_connection`` would otherwise never end
        call.add_done_callback(lambda _: call._metadata_sent_observer())
        return call


class Forwarder(grpc.GenericRpcHandler):
    """Receives all calls of a server that stands by, and forwards them to the leader.

    A call is opened at the leader before its message is received, so the limits of the leader also protect this server.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self.leader: Leader | None = None
        self._reported: Leader | None = None
        """The last leader that could not be reached. This is logged once, not for each call."""
        self._roots: bytes | None = None
        """The content of ``ca.pem`` that the connection to the leader uses."""
        self._reading: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    async def follow(self, url: str, secret: str) -> None:
        """Forward calls to the leader at this URL from now on, and end the calls to the old one. Without a URL, refuse
        calls. If the leader is the same, connect again only if ``ca.pem`` has changed."""
        roots, self._roots = self._roots, await asyncio.to_thread(read_roots, self._settings, self._roots)
        if self.leader is not None and (self.leader.url, self.leader.secret, roots) == (url, secret, self._roots):
            return
        old, self.leader = (
            self.leader,
            Leader(url, secret, channel_to(url, self._settings, self._roots)) if url else None,
        )
        if old is not None:
            await old.channel.close()

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        method: Any = handler_call_details.method
        if not method.startswith(_SERVICES):
            return None

        async def call(_: Any, context: Context[Any, Any]) -> None:
            status = await self._forward(method, context)
            if status is not None:
                await context.abort(*status)

        return grpc.stream_stream_rpc_method_handler(cast("Any", call))

    async def _forward(self, method: str, context: Context[Any, Any]) -> Status | None:
        """Forward a call. Returns the status with which it ends, or None if it has succeeded."""
        metadata = context.invocation_metadata() or ()
        reading = asyncio.Semaphore()
        if method != _SESSION:
            caller = next((str(value) for name, value in metadata if name == "authorization"), "")
            reading = self._reading.setdefault(
                caller or address_of(context.peer()), asyncio.Semaphore(_READ_AT_ONCE_MAX)
            )
        await reading.acquire()
        if (leader := self.leader) is None or with_origin(context, leader.secret) is not context:
            reading.release()
            if leader is not None:
                self.report(leader, "this address belongs to a standby server; check the advertise setting")
            return status_of(_nobody_leads())
        passed_on = filter(_is_passed_on, metadata)
        call = leader.call(method, context.peer(), *passed_on, timeout=context.time_remaining())
        sending = asyncio.create_task(_send(call, context, only_one=method != _SESSION))
        sending.add_done_callback(lambda _: reading.release())
        try:
            return await self._answer(leader, call, context)
        finally:
            sending.cancel()
            call.cancel()

    async def _answer(self, leader: Leader, call: Any, context: Context[Any, Any]) -> Status | None:
        """Pass on what the leader sends. Returns the status with which the call ends, or None if it has succeeded."""
        try:
            if initial := tuple(await call.initial_metadata()):
                await context.send_initial_metadata(initial)
            # read the next message only after the client has received this one, so that slow clients take no memory
            while (message := await call.read()) is not grpc.aio.EOF:
                await context.write(message)
        except grpc.aio.AioRpcError:
            pass  # the status is read below
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is None or task.cancelling() or leader is self.leader:
                raise  # the client has cancelled the call
            return status_of(_leader_lost())
        code, trailing = await call.code(), tuple(await call.trailing_metadata())
        if code is grpc.StatusCode.OK:
            context.set_trailing_metadata(trailing)
            return None
        if code is grpc.StatusCode.UNAVAILABLE and all(name != STATUS_DETAILS for name, _ in trailing):
            self.report(leader, await call.details())
            return status_of(_leader_lost())
        return Status(code, await call.details(), trailing)

    def report(self, leader: Leader, why: str | None) -> None:
        """Log that this leader cannot be reached, but only once."""
        if self._reported is not leader:
            self._reported = leader
            _LOG.warning("cannot forward calls to the leader at %s: %s", leader.url, why)


def _is_passed_on(item: tuple[str, Any]) -> bool:
    return item[0] not in (ORIGIN, "user-agent") and not item[0].startswith("grpc-")


async def _send(call: Any, context: Context[Any, Any], *, only_one: bool) -> None:
    """Pass on what the client sends. If this fails, the call has ended, and its status says why."""
    with contextlib.suppress(grpc.aio.AioRpcError, grpc.aio.InternalError, asyncio.InvalidStateError):
        await call.wait_for_connection()
        while await _send_message(call, context) and not only_one:
            pass
        await call.done_writing()


async def _send_message(call: Any, context: Context[Any, Any]) -> bool:
    """Pass on one message. Returns False if the client sends no more."""
    message = await context.read()
    if message is grpc.aio.EOF:
        return False
    # the method ``write`` would replace the status of a call that the leader has ended
    await call._cython_call.send_serialized_message(message)
    return True


def _nobody_leads() -> Error:
    return errors.error(errors.CONNECTION_LOST, "the cluster currently has no leader", hint="retry in a few seconds")


def _leader_lost() -> Error:
    return errors.error(
        errors.CONNECTION_LOST,
        "the connection to the leader was lost",
        hint="retry in a few seconds; for a write, first check whether it was applied",
    )
