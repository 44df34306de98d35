"""A namespace as a dict for asyncio: the ``Store`` of ``kvql.aio.open``.

All tasks share one connection. A transaction covers the task that has entered it, and the tasks that inherit its
context. These take turns, because a nested transaction is a savepoint, and must not contain the writes of another task.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from contextvars import ContextVar
from datetime import timedelta
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, NoReturn, Self, TypeVar, overload

from kvql import ast, errors
from kvql._async import AsyncAttempts, AsyncConnection
from kvql.language.names import in_quotes
from kvql.mapping import overrides
from kvql.mapping.async_pairs import AsyncPairs
from kvql.mapping.values import MISSING, Coder, K, V

if TYPE_CHECKING:
    from kvql.aio import Connection
    from kvql.mapping.queues.awaitable import Queue

T = TypeVar("T")
WAIT_S: Final = 30.0
"""How long a task waits for another task of the same transaction."""
_ENTERED: Final[ContextVar[tuple[_Block, ...]]] = ContextVar("kvql_aio_blocks", default=())
"""The blocks that cover the running task, and some that have ended."""


class Store(AsyncPairs[V, K]):
    """An asyncio version of ``kvql.Store``, whose methods are coroutines.

    Use ``async for`` with ``keys``, ``items``, ``values`` and ``find``. Python can't await an assignment, ``del``,
    ``in`` or ``len``, so call ``set``, ``delete``, ``contains`` and ``count`` instead. Replicas and ``on_change``
    aren't available.

    All tasks share one connection. Tasks that start inside a transaction take turns to use it, and get a lock error
    (55P03) if they have to wait more than 30 seconds for each other.
    """

    def __init__(self, connection: Connection, place: str, encoder: Coder, decoder: Coder) -> None:
        self._shared = connection
        self._place = place
        self._namespace = connection.namespace
        self._name = in_quotes(self._namespace)
        self._encode = encoder
        self._decode = decoder

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        overrides.track(cls, AsyncPairs.get)

    def __repr__(self) -> str:
        state = ", closed" if self._shared.closed else ""
        return f"<kvql.aio.Store {self._namespace!r} in {self._place}{state}>"

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[AsyncConnection]:
        """Lend the connection for statements. Inside ``transaction``, it is that of the transaction."""
        block = self._block()
        yield self._shared if block is None else block.connection

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> AsyncAttempts[AsyncConnection]:
        """Run the operations of this task in a transaction. Use it like ``Connection.transaction``.

        It also covers the tasks that start inside the block, until the block ends."""
        return _Transaction(self, read_only, retries)

    @overload
    def queue(self, name: str, *, type: type[T], lease: float | timedelta = 30) -> Queue[T]: ...
    @overload
    def queue(self, name: str, *, type: object = None, lease: float | timedelta = 30) -> Queue[Any]: ...
    def queue(self, name: str, *, type: Any = None, lease: float | timedelta = 30) -> Queue[Any]:
        """Return the queue of jobs in the table ``name``, as ``kvql.Store.queue`` does. You need not await this."""
        from kvql.mapping.queues.awaitable import Queue
        from kvql.mapping.queues.tasks import AsyncHost

        return Queue(AsyncHost(self), name, type, lease)

    def _block(self) -> _Block | None:
        """Return the innermost open block that covers the running task."""
        for block in reversed(_ENTERED.get()):
            if block.is_open and block.store is self:
                block.check_outer()
                block.connection._check_open()
                return block
        return None

    async def _lock_block(self) -> _Block | None:
        """Return the same block, when no other task uses it. The caller must release its lock."""
        while (block := self._block()) is not None:
            await block.acquire()
            if block.is_open and not block.is_orphan:
                return block
            block.lock.release()
            if not block.has_succeeded:  # the operation began as a part of it
                raise _rolled_back()
        return None

    async def _call(self, work: Callable[..., Awaitable[T]], *arguments: Any, writes: bool = True) -> T:
        block = await self._lock_block()
        if block is None:
            return await work(self._shared, *arguments)
        try:
            return await work(block.connection, *arguments)
        finally:
            block.lock.release()

    async def __getitem__(self, key: K) -> V:
        cls = type(self)
        # a subclass that also has its own operator has already changed the key or the value there
        has_override = cls.get is not AsyncPairs.get and cls.__getitem__ is Store.__getitem__
        if has_override and overrides.applies(self, AsyncPairs.get):
            return await self._get_by_override(key)
        text = self._stored_key(key)
        stored = await self._stored(text)
        if stored is MISSING:
            raise KeyError(key)
        return self._value_for(text, stored)

    async def _get_by_override(self, key: K) -> V:
        with overrides.inside(self, "get"):
            value: V = await self.get(key, MISSING)
        return overrides.found(value, key)

    def __setitem__(self, key: K, value: V) -> NoReturn:
        raise TypeError("an assignment cannot be awaited: write await store.set(key, value)")

    def __delitem__(self, key: K) -> NoReturn:
        raise TypeError("del cannot be awaited: write await store.delete(key)")

    def __contains__(self, key: object) -> NoReturn:
        raise TypeError("in cannot be awaited: write await store.contains(key)")

    def __iter__(self) -> NoReturn:
        raise TypeError("the keys must be awaited: write async for key in store")

    def __aiter__(self) -> AsyncIterator[K]:
        return self._keys()

    def keys(self, *, prefix: str = "") -> AsyncIterator[K]:
        return self._keys(prefix)

    def items(self, *, prefix: str = "") -> AsyncIterator[tuple[K, V]]:
        return self._items(prefix)

    def values(self, *, prefix: str = "") -> AsyncIterator[V]:
        return (value async for _, value in self._items(prefix))

    @property
    def revision(self) -> Awaitable[int]:
        """The newest revision of the store: ``await store.revision``."""
        return self._newest_revision()

    async def close(self) -> None:
        """Roll back open transactions and close the connection. A second call does nothing."""
        await self._shared.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None
    ) -> None:
        await self.close()


class _Block:
    """One attempt of ``Store.transaction``. A nested one holds the lock of the ``outer`` one until it ends."""

    def __init__(self, store: Store[Any, Any], connection: AsyncConnection, outer: _Block | None) -> None:
        self.store = store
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

    def __init__(self, store: Store[Any, Any], read_only: bool, retries: int) -> None:
        super().__init__(self._begin_block, retries=retries, read_only=read_only)
        self._store = store

    async def _begin_block(self, statement: ast.Begin) -> tuple[AsyncConnection, ast.Name | None]:
        begun: tuple[AsyncConnection, ast.Name | None]
        outer = await self._store._lock_block()
        if outer is None:
            begun = await self._store._shared._begin_in_lane(statement)
        else:
            try:
                outer.connection._check_open()
                begun = await outer.connection._begin(statement)
            except BaseException:
                outer.lock.release()
                raise
        self._block = _Block(self._store, begun[0], outer)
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
