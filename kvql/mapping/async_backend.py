"""The connection and the current transaction behind a ``kvql.aio.Store`` and its queues.

All tasks share one connection. A transaction covers the task that has entered it, and the tasks that inherit its
context. These take turns, because a nested transaction is a savepoint, and must not contain the writes of another task.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import ExitStack, asynccontextmanager, suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast
from weakref import WeakKeyDictionary, WeakSet

from kvql import ast, errors
from kvql._async import AsyncAttempts, AsyncConnection
from kvql.client import open_blocks
from kvql.client.connection_sharing import alias_of
from kvql.mapping.blocks import CLOSED
from kvql.mapping.cancellation import ANSWER_S, Cancellation

if TYPE_CHECKING:
    from kvql.aio import Connection
    from kvql.transport.target import Target
    from kvql.transport.wire import WireTransport

T = TypeVar("T")
WAIT_S: Final = 30.0
"""How long a task waits for another task of the same transaction."""
_ENTERED: Final[ContextVar[tuple[_Block, ...]]] = ContextVar("kvql_aio_blocks", default=())
"""The blocks that cover the running task, and some that have ended."""


class AsyncBackend:
    def __init__(self, connection: Connection, target: Target) -> None:
        self.shared: Final = connection
        """The connection for everything that runs outside a transaction."""
        self.target: Final = target
        self.is_remote: Final = not connection._client.is_local
        connection._guarded = connection._places
        self._unprepared: WeakSet[AsyncBorrowedBackend] = WeakSet()
        """The dicts from ``open`` whose namespaces may not exist yet."""

    @property
    def is_in_transaction(self) -> bool:
        return self._block() is not None

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> AsyncAttempts[AsyncConnection]:
        return _Transaction(self, None, read_only, retries)

    async def prepare_namespaces(self) -> None:
        """Create the namespaces of new dicts before a transaction begins. Inside it, that could cause a conflict."""
        for backend in list(self._unprepared):
            with suppress(errors.Error):  # that dict reports the error when it is used
                await backend.prepare()

    def check_write(self) -> None:
        """Refuse a write inside a block that wouldn't cover it."""
        block = self._block()
        open_blocks.check_write(self.shared._guarded, [] if block is None else [block.connection])

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[AsyncConnection]:
        """Lend the connection of the caller's transaction, or else the shared one."""
        block = self._block()
        yield self.shared if block is None else block.connection

    def _block(self) -> _Block | None:
        """Return the innermost open block that covers the running task."""
        for block in reversed(_ENTERED.get()):
            if block.is_open and block.backend is self:
                block.check_outer()
                block.connection._check_open()
                return block
        return None

    async def lock_block(self) -> _Block | None:
        """Return the same block, when no other task uses it. The caller must release its lock."""
        while (block := self._block()) is not None:
            await block.acquire()
            if block.is_open and not block.is_orphan:
                return block
            block.lock.release()
            if not block.has_succeeded:  # the operation began as a part of it
                raise _rolled_back()
        return None

    async def run(self, work: Callable[..., Awaitable[T]], *arguments: Any, writes: bool = True) -> T:
        """Return ``work(connection, *arguments)``, inside the caller's transaction if there is one."""
        if writes and open_blocks.BLOCKS.get():
            self.check_write()
        block = await self.lock_block()
        if block is None:
            return await work(self.shared, *arguments)
        try:
            return await work(block.connection, *arguments)
        finally:
            block.lock.release()

    async def run_urgently(self, work: Callable[..., Awaitable[T]], *arguments: Any) -> T:
        """Like ``run``, but outside the caller's transaction, so that it never waits for another task."""
        with open_blocks.outside_blocks():
            return await work(self.shared, *arguments)

    async def run_waiting(self, work: Callable[[AsyncConnection], Awaitable[T]], *cancellations: Cancellation) -> T:
        """Like ``run``, for a write with WAIT. Each of the ``cancellations`` ends it with an error (57014)."""
        if not cancellations or self.is_in_transaction:
            return await self.run(work)
        self.check_write()
        with self.shared._in_own_lane() as connection:
            return await _Wait(connection).run(work, cancellations)

    def check_open(self) -> None:
        self.shared._check_open()

    @property
    def is_closed(self) -> bool:
        return self.shared.closed

    async def close(self) -> None:
        await self.shared.close()


class AsyncBorrowedBackend(AsyncBackend):
    """The backend of a dict from ``store.open``: the first dict's connection and transactions, in another namespace."""

    def __init__(
        self, lender: AsyncBackend, namespace: str, create_namespace: Callable[[AsyncConnection], Awaitable[bool]]
    ) -> None:
        """``create_namespace`` returns False if it must be called again later."""
        owner: AsyncBackend = lender._owner if isinstance(lender, AsyncBorrowedBackend) else lender
        super().__init__(alias_of(owner.shared, namespace), owner.target)
        self._owner: Final[AsyncBackend] = owner
        self._namespace = namespace
        self._create_namespace = create_namespace
        self._closing = Cancellation()
        self._lent_aliases: WeakKeyDictionary[AsyncConnection, AsyncConnection] = WeakKeyDictionary()
        self._has_namespace = False
        owner._unprepared.add(self)

    @property
    def is_in_transaction(self) -> bool:
        return self._owner.is_in_transaction

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> AsyncAttempts[AsyncConnection]:
        self.check_open()
        return _Transaction(self._owner, self.lend_alias, read_only, retries)

    def check_write(self) -> None:
        self._owner.check_write()

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[AsyncConnection]:
        self.check_open()
        if not self._has_namespace:
            await self.prepare()
        async with self._owner.connection() as connection:
            yield self.lend_alias(connection)

    def lend_alias(self, connection: AsyncConnection) -> AsyncConnection:
        """Return the program's alias. It isn't the dict's, so that ``Transaction.use`` can't redirect the dict."""
        alias = self._lent_aliases.get(connection)
        if alias is None:
            alias = self._lent_aliases[connection] = alias_of(connection, self._namespace)
        return alias

    async def run(self, work: Callable[..., Awaitable[T]], *arguments: Any, writes: bool = True) -> T:
        if self._closing.is_set:
            self.check_open()
        return await self._owner.run(self._run_on_alias, work, *arguments, writes=writes)

    async def _run_on_alias(self, connection: AsyncConnection, work: Callable[..., Awaitable[T]], *arguments: Any) -> T:
        alias = self.shared if connection is self._owner.shared else alias_of(connection, self._namespace)
        if not self._has_namespace and await self._create_namespace(alias):
            self._has_namespace = True
            self._owner._unprepared.discard(self)
            connection._on_rollback(self._forget_namespace)
        return await work(alias, *arguments)

    def _forget_namespace(self) -> None:
        self._has_namespace = False
        self._owner._unprepared.add(self)

    async def prepare(self) -> None:
        """Create the namespace if necessary. Every operation does this, so the operation here is an empty one."""
        await self.run(_do_nothing, writes=False)

    async def run_waiting(self, work: Callable[[AsyncConnection], Awaitable[T]], *cancellations: Cancellation) -> T:
        await self.prepare()
        try:
            return await super().run_waiting(work, self._closing, *cancellations)
        except errors.Error as e:
            if e.sqlstate == errors.CANCELLED:
                self.check_open()
            raise

    def check_open(self) -> None:
        if self._closing.is_set:
            message, hint = CLOSED
            raise errors.InterfaceError(message, sqlstate="08003", hint=hint)
        self._owner.check_open()

    @property
    def is_closed(self) -> bool:
        return self._closing.is_set or self._owner.is_closed

    async def close(self) -> None:
        """Leave the connection open, and cancel this dict's waits."""
        self._closing.set()
        self._owner._unprepared.discard(self)


async def _do_nothing(_: AsyncConnection) -> None:
    pass


class _Wait:
    """Statements on a lane of their own, which can be cancelled without cancelling their task."""

    def __init__(self, connection: AsyncConnection) -> None:
        self._connection = connection
        self._loop = asyncio.get_running_loop()
        self._limit = asyncio.timeout(None)
        self._may_cancel = True

    async def run(self, work: Callable[[AsyncConnection], Awaitable[T]], cancellations: Iterable[Cancellation]) -> T:
        try:
            async with self._limit:
                with ExitStack() as stack:
                    for cancellation in cancellations:
                        stack.enter_context(cancellation.calling(self._cancel_soon))
                    return await work(self._connection)
        except TimeoutError:
            raise errors.error(errors.CANCELLED, "the wait was cancelled") from None
        finally:
            self._may_cancel = False

    def _cancel_soon(self) -> None:
        with suppress(RuntimeError):  # the event loop is closed
            self._loop.call_soon_threadsafe(self._cancel)

    def _cancel(self) -> None:
        if not self._may_cancel:
            return
        self._may_cancel = False
        client = self._connection._client
        if client.is_local:
            self._limit.reschedule(self._loop.time())
        else:  # the answer may be on its way with an item, which must not be dropped
            cast("WireTransport", client._transport).cancel_lane(client._lane.number)
            self._limit.reschedule(self._loop.time() + ANSWER_S)


class _Block:
    """One attempt of ``Store.transaction``. A nested one holds the lock of the ``outer`` one until it ends."""

    def __init__(self, backend: AsyncBackend, connection: AsyncConnection, outer: _Block | None) -> None:
        self.backend = backend
        self.connection = connection
        self.outer = outer
        self.lock = asyncio.Lock()
        self.is_open = True
        self.has_succeeded = False

    @property
    def is_orphan(self) -> bool:
        """Whether another task has rolled back a block around this one."""
        return self.outer is not None and (not self.outer.is_open or self.outer.is_orphan)

    def check_outer(self) -> None:
        if self.is_orphan:
            raise _rolled_back()

    async def acquire(self) -> None:
        try:
            async with asyncio.timeout(WAIT_S if self.lock.locked() else None):
                await self.lock.acquire()
        except TimeoutError:
            raise errors.error(
                errors.LOCK_NOT_AVAILABLE,
                f"another task has been using this transaction for more than {WAIT_S:g} seconds",
                hint="inside a nested store.transaction(), do not wait for a task that belongs to the outer "
                "transaction",
            ) from None


class _Transaction(AsyncAttempts[AsyncConnection]):
    _block: _Block

    def __init__(
        self,
        backend: AsyncBackend,
        lend: Callable[[AsyncConnection], AsyncConnection] | None,
        read_only: bool,
        retries: int,
    ) -> None:
        super().__init__(self._begin_block, retries=retries, read_only=read_only)
        self._backend = backend
        self._lend = lend

    async def __aenter__(self) -> AsyncConnection:
        connection = await super().__aenter__()
        return connection if self._lend is None else self._lend(connection)

    async def _begin_block(self, statement: ast.Begin) -> tuple[AsyncConnection, ast.Name | None]:
        begun: tuple[AsyncConnection, ast.Name | None]
        outer = await self._backend.lock_block()
        if outer is None:
            await self._backend.prepare_namespaces()
            begun = await self._backend.shared._begin_in_lane(statement)
            begun[0]._guarded = begun[0]._places
        else:
            try:
                outer.connection._check_open()
                begun = await outer.connection._begin(statement)
            except BaseException:
                outer.lock.release()
                raise
        self._block = _Block(self._backend, begun[0], outer)
        # ended blocks are removed here, because a block can end in another context
        _ENTERED.set((*[block for block in _ENTERED.get() if block.is_open], self._block))
        return begun

    async def _end(self, well: bool) -> None:
        block = self._block
        if not well:
            await self._close(well=False)
            return
        try:
            await block.acquire()  # commit no half of another task's nested block
        except BaseException:
            await self._close(well=False)
            raise
        try:
            await self._close(well=True)
        finally:
            block.lock.release()

    async def _close(self, *, well: bool) -> None:
        block = self._block
        was_open = block.is_open
        block.is_open = False
        try:
            if not block.is_orphan:
                await super()._end(well)
                block.has_succeeded = well
            elif well:
                raise _rolled_back()
        finally:
            if was_open and block.outer is not None:
                block.outer.lock.release()


def _rolled_back() -> errors.Error:
    return errors.error(
        errors.TRANSACTION_ABORTED,
        "the transaction in which this task was started has been rolled back",
        hint="wait for the task inside the block, for example with asyncio.TaskGroup",
    )
