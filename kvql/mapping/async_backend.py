"""The connection and the current transaction behind a ``kvql.aio.Store`` and its queues.

All tasks share one connection. A transaction covers the task that has entered it, and the tasks that inherit its
context. These take turns, because a nested transaction is a savepoint, and must not contain the writes of another task.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvql import ast, errors
from kvql._async import AsyncAttempts, AsyncConnection

if TYPE_CHECKING:
    from kvql.aio import Connection

T = TypeVar("T")
WAIT_S: Final = 30.0
"""How long a task waits for another task of the same transaction."""
_ENTERED: Final[ContextVar[tuple[_Block, ...]]] = ContextVar("kvql_aio_blocks", default=())
"""The blocks that cover the running task, and some that have ended."""


class AsyncBackend:
    def __init__(self, connection: Connection, address: str) -> None:
        self.shared: Final = connection
        """The connection for everything that runs outside a transaction."""
        self.address: Final = address
        self.is_remote: Final = not connection._client.is_local

    @property
    def is_in_transaction(self) -> bool:
        return self._block() is not None

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> AsyncAttempts[AsyncConnection]:
        return _Transaction(self, read_only, retries)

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
        block = await self.lock_block()
        if block is None:
            return await work(self.shared, *arguments)
        try:
            return await work(block.connection, *arguments)
        finally:
            block.lock.release()

    async def run_urgently(self, work: Callable[..., Awaitable[T]], *arguments: Any) -> T:
        """Like ``run``, but outside the caller's transaction, so that it never waits for another task."""
        return await work(self.shared, *arguments)

    @property
    def is_closed(self) -> bool:
        return self.shared.closed

    async def close(self) -> None:
        await self.shared.close()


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
                f"another task has used this transaction for more than {WAIT_S:g} seconds",
                hint="inside a nested store.transaction(), do not wait for a task of the outer one",
            ) from None


class _Transaction(AsyncAttempts[AsyncConnection]):
    _block: _Block

    def __init__(self, backend: AsyncBackend, read_only: bool, retries: int) -> None:
        super().__init__(self._begin_block, retries=retries, read_only=read_only)
        self._backend = backend

    async def _begin_block(self, statement: ast.Begin) -> tuple[AsyncConnection, ast.Name | None]:
        begun: tuple[AsyncConnection, ast.Name | None]
        outer = await self._backend.lock_block()
        if outer is None:
            begun = await self._backend.shared._begin_in_lane(statement)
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
