"""Follow the public namespaces of a server, and keep the copies up to date.

The client finds the server that leads, and connects again by itself. While no server can be reached, the copies stay as
they are, and ``answers`` decides how long they are good enough.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct

from kvql import errors
from kvql.errors import Error
from kvql.replica.feed import Feed
from kvql.transport.replica_stream import PairEvent
from kvql.transport.wire import Access, WireTransport
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import GATEWAY
from kvql_server.frontends.gateway.answers import Answers
from kvql_server.frontends.gateway.copies import Copy, Full, Memory, Public, ServerClock, changed_keys

if TYPE_CHECKING:
    from kvql_server.frontends.gateway.memcached import Memcached

_LOG: Final = logging.getLogger("kvql.gateway")
_POLL_S: Final = 1.0
_RETRY_S: Final = 1.0
_FULL_S: Final = 600.0
"""The time after which the gateway tries again to copy a namespace that did not fit into its memory."""
_PROGRESS_MS: Final = 1_000
_TIMEOUT_MS: Final = 10_000
_GONE: Final = frozenset({errors.NO_SUCH_NAMESPACE, errors.PERMISSION_DENIED})


class Refused(Exception):
    """Raised if the gateway must not run with this login. The message says why."""


class Source(Struct):
    """The server whose public namespaces a gateway copies."""

    _access: Access
    _answers: Answers
    _clock: ServerClock
    _memory: Memory
    _memcached: Memcached | None = None
    _address: str = ""
    """Where this gateway answers HTTP. ``kvql-server status`` shows it."""
    _refused: Refused | None = None
    _followers: dict[str, tuple[Copy, asyncio.Task[None]]] = {}

    async def run(self) -> None:
        """Copy the public namespaces until the task is cancelled. Raises Refused if the login is wrong or belongs to an
        administrator."""
        transport = await self._connected()
        try:
            while True:
                try:
                    self._follow(transport, await self._listed(transport))
                except Error as e:
                    self._check_login(e)
                    _LOG.warning("cannot list the public namespaces: %s", e.message)
                if self._refused is not None:
                    raise self._refused
                await asyncio.sleep(_POLL_S)
        finally:
            for _, task in self._followers.values():
                task.cancel()
            await asyncio.gather(*[task for _, task in self._followers.values()], return_exceptions=True)
            await transport.close()

    async def _connected(self) -> WireTransport:
        """Connect, and try this until a server answers."""
        while True:
            try:
                transport = await WireTransport.open(self._access)
                try:
                    await self._check_user(transport)
                    return transport
                except BaseException:
                    await transport.close()
                    raise
            except Error as e:
                self._check_login(e)
                if self._refused is not None:
                    raise self._refused from None
                _LOG.warning("cannot connect: %s", e.message)
                await asyncio.sleep(_RETRY_S)

    def _check_login(self, e: Error) -> None:
        """End the gateway if the server does not accept its password any more: more attempts would only be counted as
        guesses."""
        if e.sqlstate == errors.LOGIN_FAILED:
            self._refused = Refused(e.message)

    async def _check_user(self, transport: WireTransport) -> None:
        """Refuse an administrator's login: a gateway often runs on a machine that strangers can reach."""
        request = pb.Request(access_list=pb.AccessListCommand(what=pb.AccessListCommand.USERS))
        for name, is_admin, roles in await _rows(transport, request):
            if name != self._access.user:
                continue
            if is_admin:
                raise Refused(
                    f"the gateway cannot log in as {name}, because that user is an administrator; "
                    f"create a separate user, and run GRANT {GATEWAY} TO …"
                )
            if GATEWAY not in roles.split(", "):
                _LOG.warning(
                    "user %s does not have the role %s, so some public namespaces may not be served", name, GATEWAY
                )

    async def _listed(self, transport: WireTransport) -> dict[str, Public]:
        """Return the public namespaces by name."""
        began_s = time.monotonic()
        command = pb.NamespacesCommand(public=True, gateway=self._state())
        rows = await _rows(transport, pb.Request(namespaces=command))
        self._answers.listed_s = began_s
        return {name: Public(name, *more) for name, *more in rows}

    def _state(self) -> pb.GatewayState:
        copies = [copy for copy, _ in self._followers.values()]
        complete = [copy for copy in copies if copy.complete]
        behind_s = max([copy.behind_s(self._clock) for copy in complete], default=0)
        return pb.GatewayState(
            address=self._address,
            namespaces=len(complete),
            missing=len(copies) - len(complete),
            behind_ms=int(min(max(behind_s, 0) * 1000, 2**32 - 1)),
        )

    # ── copies ────────────────────────────────────────────────────────────────────────────────────────────────────

    def _follow(self, transport: WireTransport, listed: dict[str, Public]) -> None:
        """Begin to copy new public namespaces, and stop serving those that are not public any more."""
        for name, (copy, task) in list(self._followers.items()):
            now = listed.get(name)
            if now is None or now.id != copy.public.id or task.done():
                task.cancel()
                self._drop(copy)
            else:
                copy.public = now
        for name, public in listed.items():
            if name not in self._followers:
                copy = Copy(public, self._memory)
                self._answers.copies[name.encode()] = copy
                task = asyncio.create_task(self._keep(transport, copy))
                task.add_done_callback(_log_failure)
                self._followers[name] = copy, task

    def _drop(self, copy: Copy) -> None:
        """Stop serving a namespace at once."""
        name = copy.public.name
        if name in self._followers and self._followers[name][0] is copy:
            del self._followers[name], self._answers.copies[name.encode()]
            self._clear(copy)
            _LOG.info("namespace %s is no longer public", name)

    def _clear(self, copy: Copy) -> None:
        copy.clear()
        if self._memcached is not None:
            self._memcached.clear()

    async def _keep(self, transport: WireTransport, copy: Copy) -> None:
        """Keep a copy up to date, until the namespace is dropped or is not public any more."""
        name = copy.public.name
        feed = Feed(name, copy, self._clock, pb.WatchCommand(progress_ms=_PROGRESS_MS))
        while True:
            try:
                await feed.follow(transport, lambda events, _: self._apply(copy, events))
            except Full:
                _LOG.error("cannot serve namespace %s: the cached data would exceed the --memory limit", name)
                self._clear(copy)
                await asyncio.sleep(_FULL_S)
            except Error as e:
                if e.sqlstate in _GONE:
                    self._drop(copy)
                    return
                self._check_login(e)
                if self._refused is not None:
                    return
                if feed.failures == 1:
                    _LOG.warning("cannot watch namespace %s for changes: %s", name, e.message)
                await asyncio.sleep(feed.pause_s)

    def _apply(self, copy: Copy, events: Sequence[PairEvent]) -> None:
        has_loaded = copy.apply(events)
        if has_loaded:
            _LOG.info("serving namespace %s, pairs: %d", copy.public.name, len(copy.pairs))
        if self._memcached is not None and has_loaded:
            self._memcached.clear()
        elif self._memcached is not None:
            self._memcached.delete(copy.public.name, changed_keys(events))


def _log_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and task.exception() is not None:
        _LOG.error("replication of a namespace failed and will be restarted", exc_info=task.exception())


async def _rows(transport: WireTransport, request: pb.Request) -> list[Any]:
    request.deadline_ms = _TIMEOUT_MS
    return list((await transport.submit(request).result()).rows or ())
