"""The gRPC channel of a connection. A broken one is replaced, because gRPC would wait before it reconnects.

With a single address, a connection tolerates a delay of three quarters of the server's ``client_timeout_s``, up to 40
seconds. If the client's process is suspended for longer, the server ends its session. Over long distances, throughput
is limited to about 4 MB per round trip for downloads, and 1.4 MB for uploads.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from itertools import compress
from typing import Any, Final, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql.hosts.threads import in_new_thread
from kvql.protocol.keepalive import keepalive
from kvql.transport import core, health, silence
from kvql.transport.login import Access
from kvql.transport.probe import check_ca, explain, still_silent, system_authorities
from kvql.transport.target import Target
from kvql.v1.kvql_pb2_grpc import KvqlStub

T = TypeVar("T")
NEXT_ADDRESS_S: Final = 0.25
"""How long an address may be silent before the next one is tried beside it, as in RFC 8305."""
_HOST_MIN_S: Final = 0.01
"""The shortest time in which a host must accept a connection to count as back."""
_OPTIONS: Final = (
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 20_000),  # this pause is also the time limit of an attempt to connect
    ("grpc.max_reconnect_backoff_ms", 2_000),
    ("grpc.max_receive_message_length", -1),  # the server sets the limit in both directions
    ("grpc.max_send_message_length", -1),
    ("grpc.enable_http_proxy", 0),  # ignore the environment variable http_proxy, which is meant for web pages
    ("grpc.use_local_subchannel_pool", 1),  # give each channel its own connection: the old one may be broken
)


_KEEPALIVE: Final = keepalive(every_s=15, answer_s=40)
_KEEPALIVE_REPLICATED: Final = keepalive(every_s=12, answer_s=5)
"""If another server may take over, the client notices earlier that a server has vanished. The server allows a ping
every ten seconds."""


class Channel:
    """A gRPC channel to the server. When its connection breaks, it is replaced by a new one."""

    def __init__(self, access: Access, group: silence.Group) -> None:
        self._group = group
        self._access = access
        self._plain = access.plain
        self._options = _OPTIONS + (_KEEPALIVE_REPLICATED if access.replicated else _KEEPALIVE)
        self._roots = check_ca(access.ca) if access.ca and not self._plain else None
        self._channel: Any = None
        self.stub: Any = None
        self.place = access.target
        """The server of ``stub``. Other connections may have changed ``Access.target`` since."""
        self._connecting: asyncio.Task[Error | None] | None = None

    @property
    def is_ready(self) -> bool:
        return self._channel is not None and self._channel.get_state() is core.grpc.ChannelConnectivity.READY

    async def connect(self, *, has_given_up: bool = False) -> None:
        """Connect to one of the servers, unless a working connection exists. If all fail, raise 08001 with the reason
        of each. A caller that ``has_given_up`` does not wait for addresses that are still silent."""
        if self.is_ready:
            return
        await self.abandon()
        # the task outlasts a cancelled caller, so that statements with short timeouts get a connection in the end
        if self._connecting is None or self._connecting.done():
            self._connecting = start_task(self._connect(has_given_up))
        connecting = self._connecting
        await asyncio.wait([connecting])
        if connecting.cancelled():
            raise errors.error(errors.CANNOT_CONNECT, "the connection was closed")
        if (failure := connecting.result()) is not None:
            raise failure

    async def _connect(self, has_given_up: bool) -> Error | None:
        await self._race(has_given_up)
        if self._channel is not None:
            return None
        return _joined(await asyncio.gather(*[self._explain(place, has_given_up) for place in self._access.places]))

    async def _race(self, has_given_up: bool) -> None:
        """Try the addresses in their order, each without waiting long for the earlier ones, until one is connected."""
        places = self._access.in_order()
        attempts: set[asyncio.Task[None]] = set()
        try:
            while self._channel is None and (places or attempts):
                if places:
                    attempts.add(start_task(self._attempt(places.pop(0), has_given_up)))
                delay_s = NEXT_ADDRESS_S if places else None
                ended, attempts = await asyncio.wait(attempts, timeout=delay_s, return_when=asyncio.FIRST_COMPLETED)
                for attempt in ended:
                    attempt.result()
        finally:
            for attempt in attempts:
                attempt.cancel()
            if attempts:
                await asyncio.wait(attempts)

    async def _attempt(self, place: Target, has_given_up: bool) -> None:
        if has_given_up and silence.is_silent(place) and not await self._is_back(place):
            return
        roots = self._roots
        with suppress(TimeoutError, ConnectionError):
            try:
                await self._open(place, roots)
            except ConnectionError:
                newest = None if self._plain else await in_new_thread(partial(self._newest_roots, place))
                if newest not in (None, roots):
                    await self._open(place, newest)

    async def _is_back(self, place: Target) -> bool:
        """Give a silent address as long as a connection to it usually takes, which is several round trips.

        The probe in the background is not enough: the first call after the server's return must be answered.
        """
        usual_s = self._group.connect_s.get(place.address, NEXT_ADDRESS_S)
        host_s = min(max(usual_s, _HOST_MIN_S), self._probe_s)
        with suppress(TimeoutError):
            async with asyncio.timeout(4 * host_s + 2 * silence.EXTRA_S):  # the lookup of the name has no limit
                await in_new_thread(partial(silence.look, place, host_s))
        return not silence.is_silent(place)

    def _newest_roots(self, place: Target) -> bytes | None:
        """Return the authorities to try after a failure: the CA file as it is now, or those of the system."""
        if not self._access.ca:
            return system_authorities(place, self._probe_s)
        try:
            return check_ca(self._access.ca)
        except Error:
            return None

    @property
    def _probe_s(self) -> float:
        return min(1.0, self._access.timeout_s)

    async def _open(self, place: Target, roots: bytes | None) -> None:
        """Open a channel, and use it unless another address was faster. Raises TimeoutError or ConnectionError."""
        turn_s = time.monotonic()  # the delay of the next address also runs while the first channel loads gRPC
        channel = self._new_channel(place, roots)
        limit_s = self._access.timeout_s / len(self._access.places)
        began_s = time.monotonic()
        try:
            async with asyncio.timeout(limit_s):
                await _until_ready(channel)
        except BaseException:
            # not only after a timeout: another address may have won, and "no route to host" takes seconds, too
            if time.monotonic() - turn_s >= min(NEXT_ADDRESS_S, limit_s):
                silence.note(place)
            await channel.close()
            raise
        silence.note_connection(place)
        took_s = time.monotonic() - began_s
        self._group.connect_s[place.address] = min(took_s, self._group.connect_s.get(place.address, took_s))
        if self._channel is not None:
            await channel.close()
            return
        self._channel = channel
        self.stub = KvqlStub(channel)
        self._roots = roots
        self._access.target = self.place = place

    def _new_channel(self, place: Target, roots: bytes | None) -> Any:
        address = f"unix:{place.place}" if place.kind == "unix" else f"dns:///{place.address}"
        with core.ready():
            if self._plain:
                return core.grpc.aio.insecure_channel(address, options=self._options)
            credentials = core.grpc.ssl_channel_credentials(roots)
            return core.grpc.aio.secure_channel(address, credentials, options=self._options)

    async def _explain(self, place: Target, has_given_up: bool) -> Error:
        if has_given_up and silence.is_silent(place):
            return still_silent(place)
        return await in_new_thread(partial(explain, place, self._access.ca, plain=self._plain, timeout_s=self._probe_s))

    async def better_place(self) -> Target | None:
        """If the server is cut off from its store, return another one that is not."""
        return await self._alternative_if(health.is_cut_off)

    async def better_first_place(self) -> Target | None:
        """Like ``better_place``, but for a new connection. It has nothing to lose, so it leaves much sooner."""
        return await self._alternative_if(health.is_stalled)

    async def _alternative_if(self, is_unfit: Callable[[Any], Awaitable[bool]]) -> Target | None:
        channel = self._channel
        if not self.is_ready or not await is_unfit(channel):
            return None
        others = [place for place in self._access.places if place != self.place]
        answers = await asyncio.gather(*map(self.is_serving, others))
        serving = list(compress(others, answers))
        # ask again, because the store may just have returned to all servers
        return secrets.choice(serving) if serving and await is_unfit(channel) else None

    async def is_serving(self, place: Target) -> bool:
        """Ask any of the servers, on a temporary channel, whether it carries out statements."""
        channel = self._new_channel(place, self._roots)
        try:
            return await health.is_serving(channel)
        finally:
            await channel.close()

    async def move_to(self, place: Target) -> None:
        """Close the channel. The next ``connect`` tries ``place`` first."""
        self._access.target = place
        await self.drop()

    async def abandon(self) -> None:
        """Close the channel, if there is one, because its server is gone. Try the next server first."""
        if self._channel is not None:
            self._access.target = self.place
            self._access.try_next()
            await self.drop()

    async def drop(self) -> None:
        """Close the channel, or stop connecting. The next ``connect`` creates a new one."""
        connecting, self._connecting = self._connecting, None
        if connecting is not None and connecting.cancel():
            await asyncio.wait([connecting])
        channel, self._channel, self.stub = self._channel, None, None
        if channel is not None:
            await channel.close()


async def _until_ready(channel: Any) -> None:
    state = channel.get_state(try_to_connect=True)
    while state is not core.grpc.ChannelConnectivity.READY:
        if state in (core.grpc.ChannelConnectivity.TRANSIENT_FAILURE, core.grpc.ChannelConnectivity.SHUTDOWN):
            raise ConnectionError
        await channel.wait_for_state_change(state)
        state = channel.get_state(try_to_connect=True)


def start_task(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Start a task. If the program ends before it, asyncio does not print "Task was destroyed but it is pending"."""
    task = asyncio.create_task(work)
    task._log_destroy_pending = False  # type: ignore[attr-defined]  # asyncio.gather does the same
    return task


def _joined(failures: list[Error]) -> Error:
    """Return one error for all addresses. Its hint is that of the first one."""
    first, *others = failures
    reasons = [other.facts.get("cause", other.message) for other in others]
    return errors.error(first.sqlstate, "; ".join([first.message, *reasons]), hint=first.hint).about(
        reason=first.reason
    )
