"""A namespace as a dict for asyncio: the ``Store`` of ``kvql.aio.open``."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager
from datetime import timedelta
from functools import wraps
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, NoReturn, Self, TypeVar, Unpack, overload

from kvql._async import AsyncAttempts, AsyncConnection
from kvql.client.rows import Row
from kvql.compiler import Given
from kvql.language.names import in_quotes
from kvql.mapping.async_backend import AsyncBackend, AsyncBorrowedBackend
from kvql.mapping.async_pairs import AsyncPairs
from kvql.mapping.coding import coding_for
from kvql.mapping.options import ValueOptions
from kvql.mapping.values import MISSING, Coder, K, V, checked_namespace
from kvql.transport.target import Target

if TYPE_CHECKING:
    from kvql.aio import Connection
    from kvql.mapping.queues.awaitable import Queue

T = TypeVar("T")


class Store(AsyncPairs[V, K]):
    """An asyncio version of ``kvql.Store``, whose methods are coroutines.

    Use ``async for`` with ``keys``, ``items``, ``values`` and ``find``. Python can't await an assignment, ``del``,
    ``in`` or ``len``, so call ``set``, ``delete``, ``contains`` and ``count`` instead. Replicas and ``on_change``
    aren't available.

    All tasks share one connection. Tasks that start inside a transaction take turns to use it, and get a lock error
    (55P03) if they have to wait more than 30 seconds for each other.
    """

    def __init__(self, connection: Connection, place: Target | str, encoder: Coder, decoder: Coder) -> None:
        self._kvql_backend = AsyncBackend(connection, Target("folder", place) if isinstance(place, str) else place)
        self.__set_up(connection.namespace, encoder, decoder)

    def __set_up(self, namespace: str, encoder: Coder, decoder: Coder) -> None:
        self._namespace = namespace
        self._name = in_quotes(self._namespace)
        self._encode = encoder
        self._decode = decoder

    def __repr__(self) -> str:
        state = ", closed" if self._kvql_backend.is_closed else ""
        return f"<kvql.aio.Store {self._namespace!r} in {self._kvql_backend.target.address}{state}>"

    def connection(self) -> AbstractAsyncContextManager[AsyncConnection]:
        """Lend the connection for statements. Inside ``transaction``, it is that of the transaction."""
        return self._kvql_backend.connection()

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> AsyncAttempts[AsyncConnection]:
        """Run the operations of this task in a transaction. Use it like ``Connection.transaction``.

        It also covers the tasks that start inside the block, until the block ends."""
        return self._kvql_backend.transaction(read_only=read_only, retries=retries)

    @overload
    def open(
        self, namespace: str, *, type: type[T], any_keys: Literal[False] = False, **options: Unpack[ValueOptions]
    ) -> Store[T]: ...
    @overload
    def open(
        self, namespace: str, *, type: type[T], any_keys: bool, **options: Unpack[ValueOptions]
    ) -> Store[T, Any]: ...
    @overload
    def open(
        self, namespace: str, *, type: object = None, any_keys: Literal[False] = False, **options: Unpack[ValueOptions]
    ) -> Store[Any]: ...
    @overload
    def open(
        self, namespace: str, *, type: object = None, any_keys: bool, **options: Unpack[ValueOptions]
    ) -> Store[Any, Any]: ...
    def open(
        self,
        namespace: str,
        *,
        type: Any = None,
        any_keys: bool = False,
        pickle: bool = False,
        encoder: Coder | None = None,
        decoder: Coder | None = None,
        floats: bool = False,
    ) -> Store[Any, Any]:
        """Return a dict for another namespace of the same store, as ``kvql.Store.open`` does.

        You don't need to await this method. In embedded mode, the namespace is created on first use, or when you await
        the result. On a server, it is created at the first write.
        """
        coding = coding_for(type, encoder, decoder, pickle=pickle, floats=floats)
        self._kvql_backend.check_open()
        cls = _Opened if coding.converter is None else _OpenedWithType
        other: Store[Any, Any] = cls.__new__(cls)
        other._set_coding(coding.encoding, any_keys)
        other.__set_up(checked_namespace(namespace), coding.encode, coding.decode)
        other._kvql_adapt_to(())
        other._kvql_backend = AsyncBorrowedBackend(self._kvql_backend, namespace, other._kvql_prepare_on)
        return other

    @overload
    def queue(
        self, name: str, *, type: type[T], lease: float | timedelta = 30, timeout: float | timedelta | None = None
    ) -> Queue[T]: ...
    @overload
    def queue(
        self, name: str, *, type: object = None, lease: float | timedelta = 30, timeout: float | timedelta | None = None
    ) -> Queue[Any]: ...
    def queue(
        self, name: str, *, type: Any = None, lease: float | timedelta = 30, timeout: float | timedelta | None = None
    ) -> Queue[Any]:
        """Return the queue of jobs in the table ``name``, as ``kvql.Store.queue`` does. You need not await this."""
        from kvql.mapping.queues.awaitable import Queue

        return Queue(self, name, type, lease, timeout)

    def _call(self, work: Callable[..., Awaitable[T]], *arguments: Any, writes: bool = True) -> Coroutine[Any, Any, T]:
        return self._kvql_backend.run(work, *arguments, writes=writes)

    async def _waiting_rows(self, statement: str, parameters: Given) -> list[Row]:
        keeps_json = bool(self._value_encoding)
        return await self._kvql_backend.run_waiting(lambda con: self._fetch_own(con, statement, parameters, keeps_json))

    async def __getitem__(self, key: K) -> V:
        text = self._stored_key(key)
        stored = await self._stored(text)
        if stored is MISSING:
            raise KeyError(key)
        return self._value_for(text, stored)

    def __setitem__(self, key: K, value: V) -> NoReturn:
        raise TypeError("an async store does not support item assignment; use await store.set(key, value)")

    def __delitem__(self, key: K) -> NoReturn:
        raise TypeError("an async store does not support 'del'; use await store.delete(key)")

    def __contains__(self, key: object) -> NoReturn:
        raise TypeError("an async store does not support 'in'; use await store.contains(key)")

    def __iter__(self) -> NoReturn:
        raise TypeError("an async store does not support 'for'; use async for key in store")

    def __aiter__(self) -> AsyncIterator[K]:
        return self._keys()

    def keys(self, *, prefix: str = "") -> AsyncIterator[K]:
        """Iterate over the keys that start with ``prefix``, using ``async for``."""
        return self._keys(prefix)

    def items(self, *, prefix: str = "") -> AsyncIterator[tuple[K, V]]:
        """Iterate asynchronously over the pairs whose keys start with ``prefix``."""
        return self._items(prefix)

    def values(self, *, prefix: str = "") -> AsyncIterator[V]:
        """Iterate asynchronously over the values whose keys start with ``prefix``."""
        return (value async for _, value in self._items(prefix))

    @property
    def revision(self) -> Awaitable[int]:
        """The newest revision of the store: ``await store.revision``."""
        return self._newest_revision()

    async def close(self) -> None:
        """Roll back open transactions and close the connection. A second call does nothing."""
        await self._kvql_backend.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None
    ) -> None:
        await self.close()


class _Opened(Store[Any, Any]):
    """The result of ``Store.open``. Like a queue, it can be awaited, but doesn't have to be."""

    _kvql_backend: AsyncBorrowedBackend

    def __await__(self) -> Generator[Any, None, Self]:
        yield from self._kvql_backend.prepare().__await__()
        return self


def _prepared(method: Callable[..., Awaitable[Any]]) -> Any:
    @wraps(method)
    async def call(store: _OpenedWithType, /, *arguments: Any, **options: Any) -> Any:
        await store._read_columns()
        return await method(store, *arguments, **options)

    return call


def _prepared_iterator(method: Callable[..., AsyncIterator[Any]]) -> Any:
    @wraps(method)
    def call(store: _OpenedWithType, /, *arguments: Any, **options: Any) -> AsyncIterator[Any]:
        async def deferred() -> AsyncIterator[Any]:
            await store._read_columns()
            async for item in method(store, *arguments, **options):
                yield item

        items = method(store, *arguments, **options)  # this checks the arguments at once, but reads nothing yet
        return items if store._knows_columns else deferred()

    return call


class _OpenedWithType(_Opened):
    """With ``type=`` on a table, the columns decide how an operation writes its statement and converts its values.

    ``Store.open`` can't wait for the server, so these operations first read the columns."""

    _knows_columns = False

    async def _read_columns(self) -> None:
        if not self._knows_columns:
            await self._kvql_backend.prepare()
            self._knows_columns = True

    add = _prepared(Store.add)
    contains = _prepared(Store.contains)
    delete = _prepared(Store.delete)
    get_many = _prepared(Store.get_many)
    history = _prepared(Store.history)
    pop = _prepared(Store.pop)
    set = _prepared(Store.set)
    setdefault = _prepared(Store.setdefault)
    touch = _prepared(Store.touch)
    ttl = _prepared(Store.ttl)
    update = _prepared(Store.update)
    find = _prepared_iterator(Store.find)
    _items = _prepared_iterator(Store._items)
    _keys = _prepared_iterator(Store._keys)
