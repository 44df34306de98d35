"""Let the HTTP requests of ``kvql ui`` use a connection of the client library: to a folder, a server or a Redis.

A connection blocks, so each request borrows a thread with a connection of its own. The only login is a link with a
token that works once.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from kvql import ast, errors
from kvql.compiler.statements import Prepared
from kvql.errors import Error
from kvql.protocol.origin import Claims
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.executor import Pages, Work
from kvql_server.frontends.http.listener import Connection
from kvql_server.frontends.http.store_access import Caller, Credentials, Events, Row, StoreAccess
from kvql_server.frontends.shared import text_statements
from kvql_server.system.settings import Settings

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.client.events import Events as Watch

T = TypeVar("T")
Prepare = Callable[[ast.Statement], ast.Statement]
"""For a data file: returns the statement to run, or raises an error if it depends on an undecided column."""
_IDLE_MAX: Final = 4
_WAIT_S: Final = 0.5
"""The time after which the thread of a watch returns without events, so that the watch can be ended."""
_EVENTS_MAX: Final = 1_000
_CONTROL: Final = {
    pb.TransactionCommand.BEGIN: ast.Begin(),
    pb.TransactionCommand.COMMIT: ast.Commit(),
    pb.TransactionCommand.ROLLBACK: ast.Rollback(),
}


class _Worker:
    """A thread with a connection."""

    client: Client

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "kvql-ui")

    async def do(self, function: Callable[..., T], *arguments: Any) -> T:
        return await asyncio.wrap_future(self._thread.submit(function, *arguments))

    def later(self, function: Callable[[], object]) -> None:
        self._thread.submit(function)

    def close(self, *, wait: bool = False) -> None:
        self._thread.submit(self.client.close)
        self._thread.shutdown(wait=wait)


class Connected(StoreAccess):
    """The store that ``client`` has opened. ``on_link`` is called with each new token for a link."""

    has_passwords = False
    prepare: Prepare | None = None

    def __init__(self, client: Client, name: str, on_link: Callable[[str], None]) -> None:
        self.settings, self.name, self.namespace = Settings(), name, client.namespace
        self._client, self._on_link = client, on_link
        self._idle: list[_Worker] = []
        self._calls: set[_Call] = set()
        self._link = b""
        self._tokens: set[bytes] = set()

    def new_link(self) -> None:
        token = secrets.token_urlsafe(24)
        self._link = _digest(token)
        self._on_link(token)

    @asynccontextmanager
    async def call(self, credentials: Credentials, connection: Connection) -> AsyncIterator[Caller]:
        if _digest(credentials.secret) not in self._tokens:
            raise _needs_link()
        call = _Call(self._client.user, self.namespace, self._borrow, self.settings, self._client.claims)
        call.prepare = self.prepare
        self._calls.add(call)
        try:
            yield call
        finally:
            self._calls.discard(call)
            if (worker := await call.close()) is not None:
                if len(self._idle) < _IDLE_MAX:
                    self._idle.append(worker)
                else:
                    worker.close()

    async def _borrow(self) -> _Worker:
        if self._idle:
            return self._idle.pop()
        worker = _Worker()
        worker.client = await worker.do(self._client.sibling)
        return worker

    async def log_in(self, credentials: Credentials, peer: str) -> dict[str, Any]:
        if _digest(credentials.secret) != self._link:
            raise _needs_link()
        self.new_link()
        token = secrets.token_urlsafe(32)
        self._tokens.add(_digest(token))
        return {"access_token": token}

    async def refresh(self, credentials: Credentials, peer: str) -> dict[str, Any]:
        raise _needs_link()

    async def log_out(self, credentials: Credentials, peer: str) -> None:
        if _digest(credentials.secret) not in self._tokens:
            raise _needs_link()
        self._tokens.remove(_digest(credentials.secret))

    async def close(self) -> None:
        """End all requests, and close the connections of the threads."""
        self._tokens.clear()
        while self._calls:
            for call in list(self._calls):
                call.end(errors.error(errors.SHUTTING_DOWN, "kvql ui has stopped"))
            await asyncio.sleep(0.02)
        for worker in self._idle:
            worker.close(wait=True)


def _digest(token: str) -> bytes:
    return hashlib.sha256(token.encode()).digest()


def _needs_link() -> Error:
    hint = "open the latest link printed by kvql ui"
    return errors.error(errors.TOKEN_INVALID, "this link is invalid or has already been used", hint=hint)


class _Call(Caller):
    """A running request. It borrows a worker for its first statement."""

    prepare: Prepare | None = None

    def __init__(
        self, user: str, namespace: str, borrow: Callable[[], Any], settings: Settings, claims: Claims
    ) -> None:
        self._claims = claims
        self.user, self._borrow, self._settings = user, borrow, settings
        self.work = Work(settings.statement_timeout_s)
        self._worker: _Worker | None = None
        self._namespace = namespace
        self._timeout_s: float | None = None

    def hold(self, size: int) -> None:
        """Count nothing, because there is only one user."""

    async def begin(self, size: int = 0, timeout_ms: int = 0) -> Work:
        if self.work.cancelled:
            self.work.check()
        self.work, self._timeout_s = Work(float("inf")), timeout_ms / 1000 or None  # the store has the time limit
        return self.work

    async def _working(self, one: text_statements.TextStatement) -> _Worker:
        worker = self._worker = self._worker or await self._borrow()
        self.work.check()
        self._namespace = one.request.namespace or self._namespace
        worker.client.namespace = one.request.namespace = self._namespace
        return worker

    async def run(self, one: text_statements.TextStatement) -> Result:
        worker, request = await self._working(one), one.request
        application = request.application or self._claims.application
        worker.client.claims = Claims(application, request.session_comment or self._claims.comment)
        statement: Any = Prepared(lambda: request)
        if request.HasField("transaction") and not request.mode:
            # the client needs the syntax tree to follow the state of the transaction
            statement = one.statement or _CONTROL[request.transaction.action]
        run = partial(worker.client.run, timeout=self._timeout_s, key=request.idempotency_key or None)
        try:
            if self.prepare is not None and one.statement is not None:
                prepared = await worker.do(self.prepare, one.statement)
                # The request has the values of any parameters, so such a statement can't be compiled again.
                statement = statement if prepared is one.statement or request.has_parameters else prepared
            result = await worker.do(run, statement)
        except Error as e:
            raise text_statements.located(e, one) from None
        self._namespace = result.namespace or self._namespace
        if hasattr(rows := cast(Any, result.rows), "more"):
            result.rows = pages = Pages(_pages(worker, rows), partial(worker.later, rows.close))
            pages.on_error = lambda e: text_statements.located(e, one)
        return result

    async def watch(self, one: text_statements.TextStatement) -> AsyncGenerator[Events, None]:
        worker = await self._working(one)
        watch = await worker.do(worker.client.watch_exactly, one.request)
        try:
            await worker.do(watch.open)
            yield Events([], watch.position or "")
            while True:
                for _ in range(int(self._settings.watch_progress_s / _WAIT_S)):
                    self.work.check()
                    if events := await worker.do(_events, watch):
                        break
                yield Events(events, watch.position or "")
        except Error as e:
            raise text_statements.located(e, one) from None
        finally:
            worker.later(watch.close)

    @property
    def in_transaction(self) -> bool:
        return self._worker is not None and self._worker.client.transaction_state != "none"

    async def durable(self) -> None:
        """Do not wait, because the client returns only durable results."""

    def end(self, error: Error) -> None:
        self.work.cancel(error)
        if self._worker is not None:
            self._worker.client.cancel()

    async def close(self) -> _Worker | None:
        """Roll back, and return the worker if others can use it."""
        is_open = self.in_transaction
        worker, self._worker = self._worker, None
        if worker is not None and (is_open or self.work.cancelled or worker.client.closed):
            with contextlib.suppress(Error):
                await worker.do(worker.client.close)
            worker.close()
            return None
        return worker


async def _pages(worker: _Worker, rows: Any) -> AsyncIterator[list[Row]]:
    while page := await worker.do(rows.more):
        yield page


def _events(watch: Watch) -> list[tuple[Row, str]]:
    events: list[tuple[Row, str]] = []
    while len(events) < _EVENTS_MAX and (event := watch.next(0 if events else _WAIT_S)) is not None:
        row = event if event.member is None else (*event, event.member, event.score)
        events.append((row, watch.position or ""))
    return events
