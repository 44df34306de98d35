"""Provide what all protocols of the server share: logins, the list of sessions and durability."""

from __future__ import annotations

import asyncio
import logging
import secrets
import sys
import time
from collections import Counter
from collections.abc import Collection
from contextlib import closing
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import login_forbidden
from kvql_server.catalog.passwords import Verifier
from kvql_server.catalog.records import User
from kvql_server.catalog.throttle import Throttle, address_of
from kvql_server.engines import base
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.store_lock import Lock
from kvql_server.executor import Executor, Lane, engine_error, read_lag
from kvql_server.model import validation
from kvql_server.request.errors import memory_error
from kvql_server.request.running_request import Freshness
from kvql_server.request.scheduler import Scheduler
from kvql_server.request.sessions import OpenSession
from kvql_server.system import audit
from kvql_server.system.settings import Settings
from kvql_server.transaction import Transaction

_LOG: Final = logging.getLogger("kvql.server")


class Backend:
    """The store of a server, as the code of each protocol uses it. It needs a running event loop."""

    def __init__(self, engine: ManagedEngine, executor: Executor, settings: Settings, lock: Lock) -> None:
        self.engine = engine
        self.lock = lock
        """The lock on the store, through which the server publishes its address and shares a secret with others."""
        self.executor = executor
        self.settings = settings
        executor.pipeline.meter.add_up()
        if executor.peers is None:
            executor.pipeline.on_unknown_outcome = self.fail
        self.scheduler = Scheduler()
        self.buffer = memoryview(bytearray(256 * 1024))
        """The memory into which all Redis and PostgreSQL connections receive data. Each copies its data at once."""
        self.stopping = False
        self.failed: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        """A future that receives the error if the storage engine cannot write any more. The process must then end."""
        self.sessions: set[OpenSession] = set()
        """The open sessions of all protocols, without single calls."""
        self._sessions_of: Counter[str] = Counter()
        self._verifier = Verifier(settings.login_threads, settings.login_queue_max)
        self._throttle = Throttle()
        self.durable_revision = 0

    # ── logins ────────────────────────────────────────────────────────────────────────────────────────────────

    async def check_password(self, user: str, password: str, peer: str) -> User:
        """Return the record of a user who wants to log in, as ``User.by_password`` gives it for this password.

        Raises error 28P01 if the user or the password is wrong, or if the user has NOLOGIN, and 53400 after too many
        failed logins.
        """
        if not validation.is_user_name(user):  # an invalid user name must not get into the log
            raise wrong_login()
        record: User | None = None

        async def check() -> bool:
            nonlocal record
            record = await self._with_password(user, password)
            if record is None:
                audit.event("login", "denied", actor=user, peer=peer)
            return record is not None

        await self.catch_up()
        stored = await self.user(user)
        guess = self._verifier.fingerprint(password, [one.hash for one in stored.by_password()] if stored else [])
        right = await self._throttle.attempt(user, address_of(peer), check, guess)
        if not right or record is None:
            raise wrong_login()
        if not record.can_login:
            audit.event("login", "denied", actor=user, peer=peer)
            raise login_forbidden(user, errors.LOGIN_FAILED).about(specific_sqlstate=errors.TOKEN_INVALID)
        return record

    async def _with_password(self, user: str, password: str) -> User | None:
        stored = await self.user(user)
        # A wrong password is always checked twice, so that the time doesn't reveal who has two passwords.
        candidates: list[User | None] = [*(stored.by_password() if stored else ()), None, None]
        for one in candidates[:2]:
            if await self._verifier.verify(password, None if one is None else one.hash, user):
                return one
        return None

    async def catch_up(self, since_s: float | None = None) -> None:
        """Learn of all that other servers of the store have committed, up to now or to the monotonic ``since_s``."""
        if self.executor.peers is not None:
            try:
                await self.executor.peers.current(since_s)
            except base.EngineError as e:
                raise engine_error(e) from e

    def may_lag(self, request: pb.Request, lane: Lane, freshness: Freshness | None) -> bool:
        """Return whether a request is a read that needs no confirmation now, because of ``max_read_lag``."""
        if self.executor.peers is None or not self.executor.catalog.read_lags:
            return False
        return self.is_fresh(read_lag.namespaces_of(request, lane), lane, freshness)

    def is_fresh(self, namespaces: Collection[str], lane: Lane, freshness: Freshness | None) -> bool:
        """Do the same as ``may_lag``, for a read whose ``read_lag.namespaces_of`` are known."""
        peers = self.executor.peers
        lag_s = read_lag.allowed_s(self.executor.catalog, lane, namespaces)
        return peers is not None and read_lag.is_fresh(peers, freshness, lag_s)

    async def user(self, name: str) -> User | None:
        """Return the record of a user, or None if there is no such user."""
        with closing(Transaction(self.engine, name, tracked=False)) as transaction:
            return await self.executor.catalog.user(transaction, name)

    async def follow(self, name: str, record: User | None) -> None:
        """Apply the limits of a user, who may have been dropped."""
        sessions = self.executor.sessions
        sessions.follow(name, {} if record is None else record.limits)
        is_admin = record is not None and record.is_admin
        if record is not None and record.roles and not is_admin:
            with closing(Transaction(self.engine, name, tracked=False)) as transaction:
                is_admin = (await self.executor.access.with_roles(transaction, name, record)).is_admin
        sessions.account(name).is_admin = is_admin

    # ── sessions ──────────────────────────────────────────────────────────────────────────────────────────────

    def enter(self, session: OpenSession) -> None:
        """Add a new session. Raises error 53400 if the server or the user has too many."""
        self.check_serving()
        user, settings = session.user, self.settings
        most = settings.sessions_max + (settings.sessions_reserved if session.account.is_admin else 0)
        if len(self.sessions) >= most:
            raise errors.busy(f"too many sessions on this server (the limit is {most:,})")
        if self._sessions_of[user] >= settings.sessions_per_user_max:
            raise errors.busy(f"too many sessions for this user (the limit is {settings.sessions_per_user_max:,})")
        self.sessions.add(session)
        self.executor.sessions.enter(session)
        self._sessions_of[user] += 1

    def leave(self, session: OpenSession) -> None:
        """Remove a session that has ended."""
        self.sessions.remove(session)
        self.executor.sessions.leave(session)
        self._sessions_of[session.user] -= 1
        if not self._sessions_of[session.user]:
            del self._sessions_of[session.user]

    def check_serving(self) -> None:
        """Raise error 57P01 if the server shuts down."""
        if self.stopping:
            raise errors.error(errors.SHUTTING_DOWN, "the server is shutting down")

    def end_sessions(self) -> None:
        """End all open sessions, because the server shuts down."""
        for session in list(self.sessions):
            session.end(errors.error(errors.SHUTTING_DOWN, "the server is shutting down"))

    @property
    def busy(self) -> bool:
        """Whether a session has running requests or unsent responses."""
        return any(session.busy for session in self.sessions)

    # ── requests ──────────────────────────────────────────────────────────────────────────────────────────────

    async def durable(self, revision: int) -> None:
        """Wait until the commits up to ``revision`` are on the disk. Call this before an answer that shows them."""
        if revision:
            is_new, begun_s = revision > self.durable_revision, time.monotonic()
            try:
                await self.engine.synced(revision)
            except base.EngineError as e:
                self.engine_failed(e)
                raise engine_error(e) from e
            if is_new:
                self.durable_revision = max(self.durable_revision, revision)
                self.executor.sessions.figures.sync.add(time.monotonic() - begun_s)

    def engine_failed(self, error: base.EngineError) -> None:
        """Shut the server down if the error means that the storage engine cannot write any more."""
        is_fatal = isinstance(error, base.OutcomeUnknown | base.Corrupted) and not isinstance(error, base.DamagedLayer)
        if is_fatal and self.executor.peers is None:
            self.fail(str(error))

    def fail(self, why: str) -> None:
        """Shut the server down with an error."""
        if not self.failed.done():
            self.failed.set_result(why)


def wrong_login() -> Error:
    return errors.error(errors.LOGIN_FAILED, "wrong user or password")


def public(error: Exception, what: str) -> Error:
    """Return what a client may see of an exception. Call this while it is being handled."""
    if isinstance(error, base.EngineError):
        return engine_error(error)
    return error if isinstance(error, Error) else unforeseen(what)


def unforeseen(what: str) -> Error:
    """Log an unexpected exception with a random id. Returns an error for the client that contains only this id."""
    if isinstance(error := sys.exception(), MemoryError):
        return memory_error(error)
    identifier = secrets.token_hex(4)
    _LOG.exception("internal error in %s, id=%s", what, identifier)
    return errors.error(
        errors.INTERNAL, f"internal error, id={identifier}", hint="for details, search the server's log for this id"
    )
