"""Let HTTP requests use the store of a server. Each request is a session, with the limits and the audit log of all."""

from __future__ import annotations

import asyncio
import hmac
import secrets
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, NoReturn, cast

from kvql import errors
from kvql.errors import Error
from kvql.result import Result
from kvql.support.recent import Recent
from kvql.transport.fetching import position_after
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Principal
from kvql_server.catalog.throttle import address_of
from kvql_server.catalog.tokens import Claims
from kvql_server.executor import Work
from kvql_server.frontends.http.listener import Connection
from kvql_server.frontends.http.metrics import Metrics
from kvql_server.frontends.http.store_access import Caller, Credentials, Events, StoreAccess
from kvql_server.frontends.shared import text_statements
from kvql_server.frontends.shared.session import LaneSession
from kvql_server.frontends.shared.text_cache import TextCache
from kvql_server.request.sessions import FORCE_S
from kvql_server.statements.admin import status
from kvql_server.statements.watching.watcher import Watching
from kvql_server.system import audit
from kvql_server.system.figures import Gauge
from kvql_server.system.settings import Settings

if TYPE_CHECKING:
    from kvql_server.frontends.grpc.calls import Service

_KNOWN_MAX: Final = 10_000
_TEXT_CACHES_MAX: Final = 16
"""The number of users whose statements are remembered. A full cache takes a few megabytes."""


class _Context(NamedTuple):
    """The part of a gRPC call that the service reads for logins."""

    address: str
    token: str = ""

    def peer(self) -> str:
        return self.address

    def invocation_metadata(self) -> Sequence[tuple[str, str]]:
        return [("authorization", f"Bearer {self.token}")]


def _context(peer: str, credentials: Credentials) -> Any:
    return _Context(peer, credentials.secret if credentials.user is None else "")


class Served(StoreAccess):
    """The store of a server that leads."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self.settings, self.name = service.settings, socket.gethostname()
        self._key = secrets.token_bytes(32)
        self._known: Recent[tuple[str, str], bytes] = Recent(_KNOWN_MAX)
        """For each user and address, a digest of the last right password and of its stored hash."""
        self._text_caches: Recent[str, TextCache] = Recent(_TEXT_CACHES_MAX)

    @property
    def role(self) -> str:  # type: ignore[override]  # it is never set
        return "stopping" if self._service.stopping else "leader" if self._service.executor.has_store else "waiting"

    def metrics(self) -> Metrics:
        executor = self._service.executor
        gauges = status.gauges(executor.engine, executor.sessions, executor.watches, executor.catalog)
        return Metrics(gauges, executor.sessions.figures)

    @asynccontextmanager
    async def call(self, credentials: Credentials, connection: Connection) -> AsyncIterator[Caller]:
        service, claims = self._service, None
        if credentials.user is None:
            claims = await service.begin_unconfirmed(_context(connection.peer, credentials))
            principal = claims.principal
        else:
            principal = await self._check_password(credentials.user, credentials.secret, connection.peer)
        confirm = None if service.executor.peers is None else partial(self._confirm, credentials, connection.peer)
        call = _Call(service, principal, claims, connection, confirm)
        call.text_cache = self._text_caches[call.user] = self._text_caches.get(call.user) or TextCache()
        call.account.check()
        service.enter(call)
        try:
            yield call
        finally:
            call.close()
            service.leave(call)

    async def _confirm(self, credentials: Credentials, peer: str) -> Principal:
        """Check credentials again, because another server may have ended the login or changed the password."""
        if credentials.user is None:
            return (await self._service.begin(_context(peer, credentials))).principal
        await self._service.catch_up()
        return await self._check_password(credentials.user, credentials.secret, peer)

    async def _check_password(self, user: str, password: str, peer: str) -> Principal:
        """Check the password of ``Basic``. A right one is remembered, because the check takes a tenth of a second. Any
        other one removes it, so that guesses cannot pass by the limit for failed logins."""
        service, place = self._service, (user, address_of(peer))
        stored = await service.user(user) if place in self._known else None
        # for a user with NOLOGIN, the full check rejects and logs the attempt
        valid = stored.by_password() if stored is not None and stored.can_login else []
        known = self._known.get(place, b"")
        record = next((one for one in valid if hmac.compare_digest(known, self._digest(password, one.hash))), None)
        if record is None:
            self._known.pop(place, None)
            record = await service.check_password(user, password, peer)
            audit.event("login", "ok", actor=user, peer=peer)
            self._known[place] = self._digest(password, record.hash)
            await service.follow(user, await service.user(user))  # the limits may have changed during the check
        else:
            await service.follow(user, stored)
        return Principal(user, generation=record.generation, id=record.id)

    def _digest(self, password: str, stored: str) -> bytes:
        return hmac.digest(self._key, f"{stored}\0{password}".encode(), "sha256")

    async def log_in(self, credentials: Credentials, peer: str) -> dict[str, Any]:
        if credentials.user is None:
            raise errors.error(
                errors.LOGIN_FAILED, "a user name and password are required", hint="use HTTP Basic authentication"
            )
        request = pb.LoginRequest(user=credentials.user, password=credentials.secret)
        return _tokens(await self._service.Login(request, _context(peer, credentials)))

    async def refresh(self, credentials: Credentials, peer: str) -> dict[str, Any]:
        context = _context(peer, credentials)
        return _tokens(await self._service.Refresh(pb.RefreshRequest(refresh_token=context.token), context))

    async def log_out(self, credentials: Credentials, peer: str) -> None:
        await self._service.Logout(pb.LogoutRequest(), _context(peer, credentials))


def _tokens(made: pb.Tokens) -> dict[str, Any]:
    return {"access_token": made.access_token, "refresh_token": made.refresh_token, "expires_in_s": made.expires_in_s}


class _Call(LaneSession, Caller):
    """A running request. ``claims`` is None if it has a password instead of a token."""

    work: Work

    def __init__(
        self,
        service: Service,
        principal: Principal,
        claims: Claims | None,
        connection: Connection,
        confirm: Callable[[], Awaitable[Principal]] | None,
    ) -> None:
        super().__init__(service, principal, connection.peer)
        self._service, self._claims, self._connection = service, claims, connection
        self._budget, self._parsed = service.budget(self.user), 0
        self._confirm = confirm
        self._why: Error | None = None
        self._force: asyncio.TimerHandle | None = None
        self.work = service.executor.work(account=self.account)

    async def confirm_login(self) -> None:
        if self._confirm is not None:
            self.principal = await self._confirm()
            self._confirm = None

    def hold(self, size: int) -> None:
        self.held.take(size)

    async def begin(self, size: int = 0, timeout_ms: int = 0) -> Work:
        if size:
            await self._budget.take(size)
            self._parsed += size
        if self._why is not None:
            raise self._why
        self.work.free()
        revision, self.work = self.work.revision, self._service.executor.work(timeout_ms, self.account)
        self.work.saw(revision)
        if self._confirm is not None:  # all routes but that for queries have confirmed the login by now
            self.work.freshness = self._connection.freshness
        self.work.share(self._service.scheduler, self.account)
        return self.work

    async def run(self, one: text_statements.TextStatement) -> Result:
        if self._confirm is not None and not self._service.may_lag(one.request, self.lane, self.work.freshness):
            await self.confirm_login()
        given = self.executor, one, self.lane, self.principal, self.work
        return await text_statements.merged_result(*given) or await text_statements.carry_out(*given)

    async def watch(self, one: text_statements.TextStatement) -> AsyncGenerator[Events, None]:
        watching, position = cast(Watching, (await self.run(one)).rows), ""
        try:
            async for rows in watching:
                events = []
                for number, row in enumerate(rows, 1):
                    if number % 256 == 0:
                        await self.work.turn()
                    # LIVE has no key; it is the last event before a report of the progress
                    position = position if row[2] is None else position_after(position, row)
                    events.append((row, position))
                if watching.progress is not None:
                    position = watching.progress.position
                    events[-1:] = [(row, position) for row, _ in events[-1:]]
                yield Events(events, position)
        finally:
            watching.close()

    @property
    def in_transaction(self) -> bool:
        return self.lane.transaction is not None

    async def durable(self) -> None:
        await self._service.durable(self.work.revision)

    @property
    def works(self) -> Sequence[Work]:
        return (self.work,)

    @property
    def busy(self) -> bool:
        return True

    def tick(self, now_s: float) -> None:
        try:
            if self._claims is not None:
                self._service.tokens.check(self._claims)
        except Error as e:
            self.end(e)

    def stop(self, asking: Work) -> None:
        if self.work is not asking:
            self.end(errors.cancelled())

    def end(self, error: Error) -> None:
        if self._why is None:
            self._why = error
            self.work.cancel(error)
            self._look_again()

    def _look_again(self) -> None:
        """Close the connection if the request has not ended, because its client does not read."""
        if self._force is not None and self._connection.flow.write_paused:
            self._connection.abort()
        self._force = asyncio.get_running_loop().call_later(FORCE_S, self._look_again)

    def close(self) -> None:
        self._why = self._why or errors.cancelled()
        if self._force is not None:
            self._force.cancel()
        self.lane.rollback()
        self.work.cancel()  # a thread may still work on it
        self.work.free()
        self.held.free()
        self._budget.give_back(self._parsed)


class StandingBy(StoreAccess):
    """The store of a server that stands by. It refuses all requests."""

    role = "standby"

    def __init__(self, settings: Settings, gauges: Callable[[], Iterable[Gauge]] = tuple) -> None:
        self.settings, self.name, self._gauges = settings, socket.gethostname(), gauges

    def metrics(self) -> Metrics:
        return Metrics(self._gauges())

    def _refuse(self) -> NoReturn:
        hint = "send the request to the server whose /health endpoint returns status 200"
        raise errors.error(errors.UNAVAILABLE, "this server is a standby, not the leader", hint=hint)

    def call(self, credentials: Credentials, connection: Connection) -> AbstractAsyncContextManager[Caller]:
        self._refuse()

    async def log_in(self, credentials: Credentials, peer: str) -> dict[str, Any]:
        self._refuse()

    async def refresh(self, credentials: Credentials, peer: str) -> dict[str, Any]:
        self._refuse()

    async def log_out(self, credentials: Credentials, peer: str) -> None:
        self._refuse()
