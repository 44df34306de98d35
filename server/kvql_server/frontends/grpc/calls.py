"""Implement the methods of the gRPC service: Hello, Login, Refresh, Logout, Session, Execute, Select and Watch."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import time
from collections.abc import Iterator, Mapping
from typing import Any, Final, TypeVar
from weakref import WeakValueDictionary

import grpc

from kvql import errors
from kvql.errors import Error
from kvql.protocol.keepalive import HAS_OTHER_SERVERS
from kvql.protocol.version import PROTOCOL
from kvql.v1 import kvql_pb2 as pb
from kvql.v1 import kvql_pb2_grpc
from kvql_server.catalog.auth import check_login
from kvql_server.catalog.records import User
from kvql_server.catalog.tokens import Claims, Tokens, invalid
from kvql_server.engines import base, python_gc_tuning
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.store_lock import Lock
from kvql_server.executor import Executor
from kvql_server.frontends.grpc.hand_over import Tickets
from kvql_server.frontends.grpc.messages import Budget
from kvql_server.frontends.grpc.session import Session
from kvql_server.frontends.grpc.single import OwnCall, SingleCall
from kvql_server.frontends.grpc.watches import WatchCall
from kvql_server.frontends.shared.backend import Backend
from kvql_server.system import audit
from kvql_server.system.gateway_reports import EVERY_S
from kvql_server.system.settings import Settings
from kvql_server.transaction import Transaction

_LOG: Final = logging.getLogger("kvql.server")
_BEARER: Final = "Bearer "
_TICK_S: Final = 0.1
_TABLES_PER_TICK: Final = 250
_QUIET_TICKS_MAX: Final = 10
_COLLECT_TICKS: Final = 6_000
"""The interval between full garbage collections, in tenths of a second: ten minutes. Each closed session leaves some
kilobytes of garbage."""
C = TypeVar("C", bound=OwnCall)
_AnyCall = Session | OwnCall
_Stream = Session  # inside the class, the name Session is a method
Context = grpc.aio.ServicerContext


class Service(Backend, kvql_pb2_grpc.KvqlServicer):
    """The gRPC service. The file ``kvql.proto`` describes what each method does."""

    def __init__(
        self, engine: ManagedEngine, executor: Executor, tokens: Tokens, settings: Settings, lock: Lock | None = None
    ) -> None:
        super().__init__(engine, executor, settings, lock or Lock())
        self.tokens = tokens
        self.tickets: Tickets = {}
        self._budgets: WeakValueDictionary[str, Budget] = WeakValueDictionary()

    # ── logins ────────────────────────────────────────────────────────────────────────────────────────────────

    def claims(self, context: Context[Any, Any]) -> Claims:
        """Check the access token of a call and return its content. Raises error 28000 if the token is missing or
        invalid."""
        found = [value for name, value in context.invocation_metadata() or () if name == "authorization"]
        if len(found) != 1 or not isinstance(found[0], str) or not found[0].startswith(_BEARER):
            raise invalid()
        return self.tokens.verify(found[0][len(_BEARER) :])

    async def begin(self, context: Context[Any, Any]) -> Claims:
        """Check the access token at the start of a call, also against the user's newest password, and return its
        content. Raises error 28000."""
        if self.executor.peers is not None:  # another server may have ended the login, or replaced the signing key
            await self.catch_up()
            await self._follow_key()
        return await self._admit(context)

    async def _admit(self, context: Context[Any, Any]) -> Claims:
        claims = self.claims(context)
        record = check_login(claims.principal, await self.user(claims.user), begins=True)
        await self.follow(claims.user, record)
        return claims

    async def begin_unconfirmed(self, context: Context[Any, Any]) -> Claims:
        """Do the same as ``begin``, but accept a token without asking whether another server has revoked it.

        The caller must call ``begin`` before it runs a statement, unless that is a read that may lag.
        """
        if self.executor.peers is not None and not self.is_cut_off:
            with contextlib.suppress(Error):  # the token may be newer than this server's state
                await self._follow_key()
                return await self._admit(context)
        return await self.begin(context)

    def budget(self, user: str) -> Budget:
        """Return the object that limits the memory for messages of this user. All calls of the user share it."""
        budget = self._budgets.get(user)
        if budget is None:
            settings, account = self.settings, self.executor.sessions.account(user)
            budget = Budget(2 * settings.message_bytes_max, settings.statement_timeout_s, account)
            self._budgets[user] = budget
        return budget

    @property
    def is_cut_off(self) -> bool:
        return self.executor.peers is not None and self.executor.peers.is_cut_off

    def _send_on(self, context: Context[Any, Any]) -> None:
        """Raise 57P03 if the client should log in at its next address."""
        metadata = context.invocation_metadata() or ()
        if self.is_cut_off and any((name, value) == HAS_OTHER_SERVERS for name, value in metadata):
            hint = "connect to another server; if all fail, check MongoDB"
            raise errors.error(errors.UNAVAILABLE, "the server has lost its connection to MongoDB", hint=hint)

    async def Hello(self, request: pb.HelloRequest, context: Context[Any, Any]) -> pb.HelloReply:
        return pb.HelloReply(protocol=PROTOCOL)

    async def Login(self, request: pb.LoginRequest, context: Context[Any, Any]) -> pb.Tokens:
        self._send_on(context)
        user, peer = request.user, context.peer()
        record = await self.check_password(user, request.password, peer)
        await self._follow_key()
        tokens, revision = await self.tokens.log_in(user, record)
        await self.durable(revision)
        audit.event("login", "ok", actor=user, peer=peer)
        return tokens

    async def Refresh(self, request: pb.RefreshRequest, context: Context[Any, Any]) -> pb.Tokens:
        self._send_on(context)
        await self.catch_up()
        await self._follow_key()
        tokens, user, revision = await self.tokens.refresh(request.refresh_token)
        await self.durable(revision)
        # log only refresh tokens that the store knows; otherwise, anybody could fill the disk with log entries
        audit.event("refresh", "ok" if tokens else "denied", actor=user, peer=context.peer())
        if tokens is None:
            raise invalid()
        return tokens

    async def Logout(self, request: pb.LogoutRequest, context: Context[Any, Any]) -> pb.LogoutReply:
        claims = self.claims(context)
        revision = await self.tokens.log_out(claims, request.refresh_token)
        await self.durable(revision)
        audit.event("logout", "ok", actor=claims.user, peer=context.peer())
        self._end_calls()
        return pb.LogoutReply()

    async def _follow_key(self) -> None:
        """Use the newest key that signs access tokens. Ask the clients of open sessions for tokens of this key."""
        if await self.tokens.follow():
            for session in self._sessions:
                session.ask_for_token()

    # ── sessions ──────────────────────────────────────────────────────────────────────────────────────────────

    async def Session(self, request_iterator: Any, context: Context[Any, Any]) -> None:  # type: ignore[override]  # gRPC's type hints allow only generators
        session = Session(self, context, self.claims(context), context.peer())
        self.enter(session)
        try:
            await session.run()
        finally:
            self.leave(session)

    @property
    def _sessions(self) -> set[_Stream]:
        return {session for session in self.sessions if isinstance(session, Session)}

    # ── single calls ──────────────────────────────────────────────────────────────────────────────────────────

    async def Execute(self, request: pb.Request, context: Context[Any, Any]) -> pb.ExecuteReply:
        with self._running(SingleCall, request, context) as call:
            return await call.execute()

    async def Select(self, request: pb.Request, context: Context[Any, Any]) -> None:  # type: ignore[override]  # gRPC's type hints allow only generators
        with self._running(SingleCall, request, context) as call:
            await call.select()

    @contextlib.contextmanager
    def _running(self, kind: type[C], request: pb.Request, context: Context[Any, Any]) -> Iterator[C]:
        """Check the access token of a call, and keep the call in a list while it runs, so that the server can end it
        when the user logs out."""
        claims = self.claims(context)
        self.check_serving()
        call = kind(self, context, claims, request)
        self.executor.sessions.enter(call)
        try:
            yield call
        except asyncio.CancelledError:
            if call.why is None:
                raise
            call.why.statement = call.complete
            raise call.why from None
        finally:
            call.close()
            self.executor.sessions.leave(call)

    async def Watch(self, request: pb.Request, context: Context[Any, Any]) -> None:  # type: ignore[override]  # gRPC's type hints allow only generators
        with self._running(WatchCall, request, context) as call:
            await call.run()

    async def tick(self) -> None:
        """Run the store's maintenance ten times a second, such as the removal of expired pairs. Once a second, check
        all open calls."""
        turn, settled = 0, (0, 0)
        has_more = False
        while True:
            await asyncio.sleep(0 if has_more else _TICK_S)
            has_more = False
            turn += 1
            try:
                if turn % 10 == 0:
                    await self._look_after_calls()
                if turn % _COLLECT_TICKS == 0:
                    gc.collect()
                with contextlib.closing(self.engine.snapshot()) as newest:
                    state = newest.revision, self.engine.pair_bytes
                # upkeep looks at each table, so a quiet store with very many of them gets it less often
                interval = min(1 + len(self.executor.catalog.owners) // _TABLES_PER_TICK, _QUIET_TICKS_MAX)
                is_due = state != settled or turn % interval == 0
                settled = state
                await self.scheduler.pause()
                python_gc_tuning.settle()  # also if nothing was written, because reads fill the caches
                await self.scheduler.pause()
                for _ in self.engine.upkeep() if is_due else ():
                    await self.scheduler.pause()
                has_more = await self._remove_due()
            except base.EngineError as e:
                self.engine_failed(e)
            except Exception:  # noqa: BLE001 - the exception is logged, and the maintenance soon runs again
                _LOG.exception("storage maintenance failed and will be retried")
            # check here whether the storage engine has failed: otherwise, only a commit would notice it
            if self.engine.failed is not None:
                self.fail(self.engine.failed)

    async def _remove_due(self) -> bool:
        """Remove old data for the time of one tick, and return whether there is more. Upkeep must run in between,
        because only its saves free the memory that the removals take."""
        end_s = time.monotonic() + _TICK_S
        while await self.executor.tick() or self.engine.expire_due():
            await self.scheduler.pause()
            if time.monotonic() >= end_s:
                return True
        return False

    async def _look_after_calls(self) -> None:
        """Roll back transactions that were idle for too long. End the calls of users who have logged out, were dropped
        or have a new password. Make changed limits of users take effect."""
        now_s = time.monotonic()
        for session in list(self.sessions):
            session.tick(now_s)
        await self._follow_key()
        names = {session.user for session in self.executor.sessions}
        with contextlib.closing(Transaction(self.engine, "", tracked=False)) as transaction:
            users = {name: await self.executor.catalog.user(transaction, name) for name in names}
        for name, user in users.items():
            await self.follow(name, user)
        self._end_calls(users)

    async def show_gateways(self) -> None:
        """Store what gateways report, for ``kvql-server status``. ``tick`` does not do this, because etcd can take
        long to answer, and the maintenance must go on."""
        while True:
            await asyncio.sleep(EVERY_S)
            if reports := self.executor.sessions.gateways.unwritten():
                with contextlib.suppress(OSError):
                    await asyncio.to_thread(self.lock.show_gateways, reports)

    @property
    def _calls(self) -> list[_AnyCall]:
        return [call for call in self.executor.sessions if isinstance(call, _AnyCall)]

    def _end_calls(self, users: Mapping[str, User | None] | None = None) -> None:
        """End the calls whose access token has expired or was revoked. If the records of their users are given, also
        end the calls and sessions of those who were dropped or have a new password."""
        for call in self.executor.sessions:
            try:
                if isinstance(call, _AnyCall):
                    self.tokens.check(call.claims)
                if users is not None and call.user in users:
                    check_login(call.principal, users[call.user])
            except Error as e:
                call.end(e)

    def stop_serving(self) -> None:
        """Refuse new requests and end all watches, because the server shuts down. Clients resume their watches when
        they have reconnected."""
        self.stopping = True
        self.executor.watches.end_all(errors.error(errors.SHUTTING_DOWN, "the server is shutting down"))

    def close(self) -> None:
        self._verifier.close()
        self.scheduler.threads.close()
