"""The asyncio API, in which many tasks can share one connection::

    async with kvql.aio.connect("kvql://ann@localhost:7443/shop") as con:
        result = await con.execute("GET ?", ["a"])
        async with con.transaction() as tx:
            await tx.execute("PUT a 1")

Statements that several tasks execute at the same time are sent together, so a hundred tasks need only a few more round
trips than one. Each concurrent statement or transaction runs independently, and doesn't queue behind those of other
tasks.
"""

from __future__ import annotations

import os
import re
from collections.abc import Awaitable, Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from types import TracebackType
from typing import Any, Generic, Literal, TypeVar, Unpack, overload

from kvql import ast, errors
from kvql._async import AsyncAttempts as Attempts
from kvql._async import AsyncConnection
from kvql._async import AsyncCursor as Cursor
from kvql._async.connection import SESSION
from kvql._async.watch import AsyncWatch
from kvql.client.events import Event
from kvql.client.lane import deadline_ms, ends_transaction, is_write
from kvql.client.open_blocks import BLOCKS, check_outside
from kvql.client.opening import (
    access_of,
    check_folder_options,
    folder_of,
    is_read_committed,
    options_of,
    place_of,
    with_value_limit,
)
from kvql.client.result_matching import Tally
from kvql.client.tasks import AsyncClient, Shared
from kvql.compiler import Given
from kvql.errors import Error
from kvql.mapping.aio_store import Store
from kvql.mapping.coding import coding_for
from kvql.mapping.options import AioOptions, refuse_unused, take_value_limit
from kvql.mapping.values import Coder
from kvql.protocol.origin import first_claims
from kvql.result import Result as _Raw
from kvql.transport import Transport
from kvql.transport.fetching import Position
from kvql.transport.target import parse_target

# without ``open``, because ``from kvql.aio import *`` must not replace Python's
__all__ = [
    "Attempts",
    "Connection",
    "Cursor",
    "Event",
    "Position",
    "Result",
    "Store",
    "Transaction",
    "Watch",
    "connect",
]

Result = Cursor
"""The result of ``await con.execute(…)``. It is a cursor, from which the caller fetches the rows."""
T = TypeVar("T")
Opened = TypeVar("Opened", bound="Connection | Store[Any]")
_SEQUENCE_WORDS = re.compile("currval|lastval", re.IGNORECASE)
"""Saves other statements the search through their syntax trees."""


class Connection(AsyncConnection):
    """A connection that several tasks can share. Each statement is committed separately.

    USE and BEGIN are rejected (0A000) because they would affect the other tasks, so call ``use`` and ``transaction``
    instead. A script can still contain USE and BEGIN … COMMIT, which then affect only that script. Unlike in the
    blocking API, ``executemany`` returns the number of pairs changed.

    Each statement borrows a session, as if from a pool. ``currval`` and ``lastval`` could return another task's value,
    so they are rejected too. Use RETURNING instead, or call them inside a transaction.

    If you cancel a task, the server stops its statement, unless the statement has already committed. A cancelled POP or
    ``pull`` that has already removed an item puts it back in its old position, or at the end of the list if the
    namespace has no history. ``close`` and ``asyncio.run`` wait up to 10 seconds for this to finish.

    With ``autocommit=False``, only one task may use the connection. The first statement then starts a transaction,
    which you end with ``commit`` or ``rollback``, and USE and BEGIN are allowed.
    """

    def __init__(self, shared: Shared, namespace: str, *, autocommit: bool = True) -> None:
        super().__init__(AsyncClient(shared, namespace), autocommit=autocommit)
        self._shared = shared

    def use(self, namespace: str) -> Connection:
        """Return a second connection object that uses another namespace. Both objects share one network connection."""
        other = Connection(self._shared, namespace, autocommit=self._autocommit)
        other.row_factory = self.row_factory
        other._places = self._places
        other._guarded = self._guarded
        other._absent = self._absent
        other._client.claims = self._client.claims
        return other

    def watch(
        self,
        statement: str | ast.Statement = "WATCH",
        parameters: Given = None,
        *,
        prefix: str = "",
        timeout: float | None = None,
        after: str | None = None,
        progress: bool | float = False,
        end_on_grant: bool = False,
    ) -> Watch:
        """Watch a namespace for changes, as in ``async for event in con.watch("WATCH shop")``.

        The arguments are the same as for ``kvql.Connection.watch``. The watch starts when you await it, enter it with
        ``async with``, or ask for its first event.
        """
        statement = self._client.watching_prefix(statement, prefix)
        events = self._client.watch(statement, parameters, after, progress=progress, end_on_grant=end_on_grant)
        return Watch(events, timeout)

    async def get(self, key: str, default: Any = None, *, timeout: float | None = None) -> Any:
        """Return the value of ``key`` in the current namespace, or ``default`` if the key doesn't exist."""
        if BLOCKS.get():  # the fast path doesn't go through ``_run``
            check_outside(self._shared, "read", is_read=True)
        return await super().get(key, default, timeout=timeout)

    async def rollback(self, *, timeout: float | None = None) -> None:
        """Roll back the transaction that a statement has started, if the connection has ``autocommit=False``."""
        check_outside(self._shared, "roll back")
        await super().rollback(timeout=timeout)

    async def _run(
        self, statement: str | ast.Statement, parameters: Given, timeout: float | None, key: bytes | str | None = None
    ) -> _Raw:
        if BLOCKS.get():
            self._check_covered(statement)
            parsed = self._client.read(statement)[0]
            if not (is_write(parsed) or isinstance(parsed, SESSION)):
                check_outside(self._shared, "read", is_read=True)
        if not self._autocommit:
            return await super()._run(statement, parameters, timeout, key)
        if type(statement) is not str or _SEQUENCE_WORDS.search(statement):
            _refuse_session_values(self._client.read(statement)[0])
        if self._absent:
            await self._create_absent(statement)
        if self._client.is_ready and type(statement) is str and timeout is None and key is None:
            done = self._client.repeat(statement, parameters)
            if done is not None:
                return done
        submit = None if key is not None else self._shared.transport.submit_single_key
        single = None if submit is None else self._client.single_key(statement, parameters)
        if submit is not None and single is not None:
            try:
                limit_ms = 0 if timeout is None else deadline_ms(timeout)
                result = await submit(single, self.namespace, limit_ms, self._client.claims)
                return self._shared.last_commit.note(result)
            except Error as e:
                raise self._client.explained(e, statement if isinstance(statement, str) else None) from None
        parsed, source = self._client.read(statement)
        if isinstance(parsed, SESSION):
            raise _refused(parsed, source)
        client = AsyncClient(self._shared, self.namespace, self._client.claims)
        try:
            return await client.run(parsed, parameters, timeout, source, key)
        finally:
            client.give_back()

    @contextmanager
    def _for_script(self) -> Iterator[AsyncConnection]:
        """Give the script a lane of its own, so that its USE and BEGIN do not affect other tasks."""
        check_outside(self._shared, "run a script")
        if not self._autocommit:
            yield self
            return
        client = AsyncClient(self._shared, self.namespace, self._client.claims)
        try:
            yield self._on_lane(client)
            if client.transaction_state != "none":
                message = "the script ended inside a transaction, so everything since BEGIN was rolled back"
                raise errors.error(errors.ACTIVE_TRANSACTION, message, hint="add COMMIT at the end of the script")
        except BaseException:
            client.give_up()
            raise
        client.give_back()

    @contextmanager
    def _in_own_lane(self) -> Iterator[AsyncConnection]:
        """Lend a lane that no other task uses, for statements that begin no transaction."""
        client = AsyncClient(self._shared, self.namespace, self._client.claims)
        try:
            yield self._on_lane(client)
        finally:
            client.give_back()

    def _on_lane(self, client: AsyncClient) -> AsyncConnection:
        connection = AsyncConnection(client, autocommit=True)
        connection._guarded = self._guarded
        connection._absent = self._absent
        return connection

    async def _run_rows(self, statement: str | ast.Statement, rows: Iterable[Given], timeout: float | None) -> Tally:
        if not self._autocommit:
            return await super()._run_rows(statement, rows, timeout)
        with self._in_own_lane() as connection:
            return await connection._run_rows(statement, rows, timeout)

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> Attempts[Transaction]:
        """Start a transaction with ``async with con.transaction() as tx``, and execute its statements on ``tx``.

        The transaction commits at the end of the block, or rolls back if the block raises. To retry after a conflict,
        put the work in a coroutine function, and await ``con.transaction(retries=5).run(function)``.

        Inside the block, a statement or another ``transaction()`` on ``con`` itself raises an error (25001), because it
        wouldn't be part of the transaction. This includes the tasks that the block creates, unless you give them a
        new ``contextvars.Context``. To nest a block, call ``tx.transaction()``. A read-only block only refuses reads.
        """
        self._check_open()
        return Attempts(self._begin_in_lane, retries=retries, read_only=read_only)

    async def _begin_in_lane(self, statement: ast.Begin) -> tuple[Transaction, None]:
        check_outside(self._shared, "start another transaction")
        lane = self._client._lane
        if lane.transaction != "none" and (lane.has_written or lane.has_locks):
            raise errors.error(
                errors.ACTIVE_TRANSACTION,
                "cannot start a transaction() block, because it would not see this connection's uncommitted changes",
                hint="call commit() or rollback() first, or move the earlier statements into the block",
            )
        absent = dict(self._absent)
        client = AsyncClient(self._shared, self.namespace, self._client.claims)
        try:
            await client.run(statement)
        except BaseException:
            client.give_up()
            raise
        transaction = Transaction(client)
        transaction._places = self._places
        transaction._absent = self._absent
        transaction._absent_in_transaction = absent
        if self.row_factory is not None:
            transaction.row_factory = self.row_factory
        return transaction, None

    async def run_transaction(self, work: Callable[[Transaction], Awaitable[T]], *, retries: int = 5) -> T:
        """Call ``await work(tx)`` in a transaction and return its result.

        The function is called again after a conflict or a lost connection.
        """
        return await self.transaction(retries=retries).run(work)

    async def close(self) -> None:
        """Roll back open transactions and close the connection, for all tasks. A second call does nothing."""
        await self._client.close()


class Watch(AsyncWatch):
    """The changes of a namespace, which ``async for`` returns one by one as soon as they are committed.

    The watch starts when you ask for the first event. To start it earlier, use ``async with con.watch(…) as watch`` or
    ``watch = await con.watch(…)``.
    """

    def __await__(self) -> Generator[Any, Any, Watch]:
        return self._begun().__await__()

    async def _begun(self) -> Watch:
        await self.open()
        return self


class Transaction(AsyncConnection):
    """An open transaction on a shared connection. Its ``execute`` runs a statement in the transaction."""

    def __init__(self, client: AsyncClient) -> None:
        super().__init__(client, autocommit=True)
        self._is_in_block = True
        self._ending = False
        """Whether COMMIT or ROLLBACK has been sent. A later statement would run outside the transaction, so it is
        refused."""

    def use(self, namespace: str) -> None:
        """Change the namespace for the next statements of this transaction."""
        self._client.namespace = namespace

    async def _run(
        self, statement: str | ast.Statement, parameters: Given, timeout: float | None, key: bytes | str | None = None
    ) -> _Raw:
        parsed, source = self._client.read(statement)
        if isinstance(parsed, ast.Begin | ast.Use):
            raise _refused(parsed, source)
        self._check_open()
        if self._guarded:
            self._check_covered(parsed)
        if self._absent_in_transaction:
            await self._create_absent(parsed)
        ends = ends_transaction(parsed)
        self._ending |= ends
        answered = False
        try:
            result = await self._client.run(parsed, parameters, timeout, source, key)
            answered = True
            return result
        except Error:
            answered = True
            raise
        finally:
            if ends:
                self._ending = False
            if self.transaction_state == "none":
                self._client.give_back()
            elif ends and not answered:
                self._client.give_up()

    async def close(self) -> None:
        """Roll back the transaction if it is still open."""
        if self.transaction_state != "none":
            await self.rollback()

    def _check_open(self) -> None:
        super()._check_open()
        if self._ending or self.transaction_state == "none":
            raise errors.InterfaceError("the transaction has ended", sqlstate=errors.NO_TRANSACTION)


def _refused(statement: ast.Statement, source: str | None) -> Error:
    name = type(statement).__name__.upper()
    hint = {ast.Use: "use con.use(namespace) instead", ast.Begin: "use async with con.transaction() as tx instead"}.get(
        type(statement), "use it inside async with con.transaction() as tx"
    )
    return errors.error(
        errors.NOT_SUPPORTED,
        f"{name} cannot be used on a shared connection",
        hint=hint,
        span=statement.span,
        source=source,
    )


def _refuse_session_values(statement: ast.Statement) -> None:
    """Refuse ``currval`` and ``lastval`` if they would read what another task has left in the session."""
    if not isinstance(statement, ast.Select | ast.RowWrite):
        return
    names = {call.name for call in statement.find_all(ast.Call)}
    if "nextval" not in names and (used := names & {"currval", "lastval"}):
        raise errors.error(
            errors.NOT_SUPPORTED,
            f"{min(used)}() cannot be used on a shared connection, because it could return another task's value",
            hint="use RETURNING, or run both statements on tx inside async with con.transaction() as tx",
        )


class _Opening(Generic[Opened]):
    """The result of ``connect`` and ``open``. The caller can write ``await`` before it, or use it in ``async with``."""

    def __init__(self, opening: Callable[[], Awaitable[Opened]]) -> None:
        self._opening = opening
        self._opened: Opened | None = None

    def __await__(self) -> Generator[Any, Any, Opened]:
        return self._opening().__await__()

    async def __aenter__(self) -> Opened:
        self._opened = await self._opening()
        return self._opened

    async def __aexit__(
        self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None
    ) -> None:
        if self._opened is not None:
            await self._opened.__aexit__(kind, e, tb)


def connect(
    target: str | os.PathLike[str],
    *,
    user: str | None = None,
    password: str | None = None,
    ca: str | os.PathLike[str] | None = None,
    namespace: str | None = None,
    autocommit: bool = True,
    insecure: bool = False,
    timeout: float = 10.0,
    files: str | os.PathLike[str] | None = None,
    read_only: bool = False,
    sync: str = "always",
    limits: Mapping[str, Any] | None = None,
    isolation: str = "serializable",
    application_name: str | None = None,
    comment: str | None = None,
    max_value_bytes: int | str | None = None,
) -> _Opening[Connection]:
    """Connect with ``async with kvql.aio.connect(url) as con`` or ``con = await kvql.aio.connect(url)``.

    ``target`` can also be a folder or ``:memory:``, but then statements block the event loop while they run. See
    ``kvql.connect`` for the other arguments and the errors, and ``Connection`` for ``autocommit``.
    """

    async def opening() -> Connection:
        parsed, folder = parse_target(target), folder_of(files)
        check_folder_options(parsed, read_only, sync, limits)
        all_limits = with_value_limit(parsed, limits, max_value_bytes)
        reads_committed = is_read_committed(isolation)
        claims = first_claims(application_name, comment)
        transport: Transport
        if parsed.remote:
            from kvql.transport.wire import WireTransport

            access = access_of(parsed, user=user, password=password, ca=ca, insecure=insecure, timeout=timeout)
            transport = await WireTransport.open(access, namespace or parsed.namespace or "")
        else:
            from kvql.transport.local import LocalTransport

            transport = await LocalTransport.open_in_loop(
                place_of(parsed, user, password),
                namespace or parsed.namespace,
                read_only=read_only,
                sync=sync,
                timeout=timeout,
                limits=all_limits,
            )
        shared = Shared(transport, folder)
        shared.reads_committed = reads_committed
        connection = Connection(shared, transport.namespace, autocommit=autocommit)
        connection._guarded = frozenset([object()])
        connection._places = connection._guarded | parsed.addresses
        try:
            connection._client.claims = claims
        except Error:
            await connection.close()
            raise
        return connection

    return _Opening(opening)


@overload
def open(
    target: str | os.PathLike[str], *, type: type[T], any_keys: Literal[False] = False, **options: Unpack[AioOptions]
) -> _Opening[Store[T]]: ...
@overload
def open(
    target: str | os.PathLike[str], *, type: type[T], any_keys: bool, **options: Unpack[AioOptions]
) -> _Opening[Store[T, Any]]: ...
@overload
def open(
    target: str | os.PathLike[str],
    *,
    type: object = None,
    any_keys: Literal[False] = False,
    **options: Unpack[AioOptions],
) -> _Opening[Store[Any]]: ...
@overload
def open(
    target: str | os.PathLike[str], *, type: object = None, any_keys: bool, **options: Unpack[AioOptions]
) -> _Opening[Store[Any, Any]]: ...
def open(
    target: str | os.PathLike[str],
    *,
    namespace: str | None = None,
    type: Any = None,
    any_keys: bool = False,
    pickle: bool = False,
    encoder: Coder | None = None,
    decoder: Coder | None = None,
    floats: bool = False,
    **options: Any,
) -> _Opening[Store[Any, Any]]:
    """Open a namespace as a dictionary, with either ``async with kvql.aio.open(url)`` or ``await kvql.aio.open(url)``.

    The arguments are the same as for ``kvql.open``, except that replicas aren't supported. Any other ``options`` are
    passed to ``connect``.
    """
    coding = coding_for(type, encoder, decoder, pickle=pickle, floats=floats)
    if options.pop("replica", False):
        raise TypeError(
            "kvql.aio.open does not support replica=True; use kvql.open(replica=True), which reads from memory"
        )

    async def opening() -> Store[Any]:
        parsed = parse_target(target)
        refuse_unused(parsed, options)
        max_value_bytes = take_value_limit(parsed, options)
        with options_of("kvql.aio.open", options):
            connection = await connect(
                target, namespace=namespace or parsed.namespace or "main", autocommit=True, **options
            )
        try:
            store: Store[Any] = Store(connection, parsed, coding.encode, coding.decode)
            store._set_coding(coding.encoding, any_keys)
            await store._create_namespace()
            await store._kvql_set_value_limit(max_value_bytes)
        except BaseException:
            await connection.close()
            raise
        return store

    return _Opening(opening)


def __dir__() -> Sequence[str]:
    return [*__all__, "open"]
