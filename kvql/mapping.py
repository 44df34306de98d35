"""A namespace as a dict: ``kvql.open``.

Each operation is a statement on a connection of a pool, so threads can share a ``Store``. The statements report a
missing key by an empty result, because an error would abort an open transaction.
"""

from __future__ import annotations

import os
import threading
from collections.abc import ItemsView, Iterator, MutableMapping, Sequence, ValuesView
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from decimal import Decimal
from numbers import Real
from types import TracebackType
from typing import Any, Final

from kvql import errors
from kvql.dbapi import Attempts, Connection, Row
from kvql.names import in_quotes
from kvql.pool import ConnectionPool
from kvql.transport.target import MEMORY, parse_target
from kvql.values.texts import shorten

PAGE_ROWS: Final = 500
_MISSING: Final[Any] = object()
_MAY_NOT_CREATE: Final = (errors.PERMISSION_DENIED, errors.READ_ONLY, errors.NOT_SUPPORTED)
_INCR: Final = (
    "INSERT (key, value, key.ttl) VALUES (?, ?, ?) "
    "ON CONFLICT DO UPDATE SET value = coalesce(value, 0) + EXCLUDED.value "
    "WHERE value IS NULL OR typeof(value) IN ('INTEGER', 'DECIMAL', 'FLOAT') RETURNING value"
)


def open(target: str | os.PathLike[str], *, namespace: str | None = None, **options: Any) -> Store:
    """Open a namespace of a folder, a server or ``:memory:`` as a dict. The default namespace is ``main``.

    A namespace that does not exist is created, with ``keys = 'text'``. ``options`` are those of ``ConnectionPool``.
    """
    namespace = namespace or parse_target(target).namespace or "main"
    if os.fspath(target) == MEMORY:
        options.setdefault("max_size", 1)
    pool = ConnectionPool(target, namespace=namespace, autocommit=True, **options)
    try:
        return Store(pool, namespace)
    except BaseException:
        pool.close()
        raise


class _Held(threading.local):
    connection: Connection | None = None


class Store(MutableMapping[str, Any]):
    """The pairs of a namespace, in the order of their keys. Each change is committed at once, except in a transaction.

    A value that you read is a copy: to change a document, assign it again. Keys that are not ``str`` raise
    ``TypeError``.
    """

    def __init__(self, pool: ConnectionPool, namespace: str) -> None:
        self.__setstate__((pool, namespace))
        try:
            self._rows(f"CREATE NAMESPACE IF NOT EXISTS {self._name} WITH (keys = 'text')")
        except errors.Error as e:
            if e.sqlstate not in _MAY_NOT_CREATE:
                raise

    def __getstate__(self) -> tuple[ConnectionPool, str]:
        return self._pool, self._namespace

    def __setstate__(self, state: tuple[ConnectionPool, str]) -> None:
        self._pool, self._namespace = state
        self._held = _Held()
        self._name = in_quotes(self._namespace)

    @contextmanager
    def connection(self) -> Iterator[Connection]:
        """Lend a connection for statements. Inside ``transaction``, it is the connection of the transaction."""
        if self._held.connection is not None:
            yield self._held.connection
            return
        with self._pool.connection() as connection:
            self._held.connection = connection
            try:
                yield connection
            finally:
                self._held.connection = None

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> Attempts[Connection]:
        """Run this thread's operations in a transaction. Use it like ``Connection.transaction``."""
        return _Transaction(self, read_only, retries)

    def _rows(self, statement: str, parameters: Sequence[Any] = ()) -> list[Row]:
        with self.connection() as connection:
            cursor = connection.execute(statement, parameters)
            return [] if cursor.columns is None else cursor.fetchall()

    # ── one pair ──────────────────────────────────────────────────────────────────────────────────────────────────

    def __getitem__(self, key: str) -> Any:
        if rows := self._rows("SELECT value WHERE key = ?", [_checked(key)]):
            return rows[0][0]
        raise KeyError(key)

    def __contains__(self, key: object) -> bool:
        return bool(self._rows("SELECT key WHERE key = ?", [_checked(key)]))

    def __setitem__(self, key: str, value: Any) -> None:
        self.set(key, value)

    def __delitem__(self, key: str) -> None:
        self.pop(key)

    def set(self, key: str, value: Any, ttl: float | timedelta | None = None) -> None:
        """Store a pair that expires after ``ttl`` seconds, or never. This replaces an earlier time to live."""
        if ttl is None:
            self._rows("UPSERT ? ?", [_checked(key), value])
        else:
            self._rows("UPSERT ? ? TTL ?", [_checked(key), value, _duration(ttl)])

    def incr(self, key: str, by: float | Decimal = 1, ttl: float | timedelta | None = None) -> Any:
        """Add to a number atomically, and return the sum. A new key starts at 0, and only a new key gets ``ttl``."""
        if isinstance(by, bool) or not isinstance(by, Real | Decimal):
            raise TypeError(f"by must be a number, not {type(by).__name__}")
        if rows := self._rows(_INCR, [_checked(key), by, _duration(ttl)]):
            return rows[0][0]
        raise errors.error(errors.TYPE_MISMATCH, f"the value of {shorten(key)} is not a number")

    def pop(self, key: str, default: Any = _MISSING) -> Any:
        """Remove a pair and return its value. If several clients pop the same key, only one gets the value."""
        if rows := self._rows(f"DELETE FROM {self._name} WHERE key = ? RETURNING value", [_checked(key)]):
            return rows[0][0]
        if default is _MISSING:
            raise KeyError(key)
        return default

    def popitem(self) -> tuple[str, Any]:
        """Remove the pair with the smallest key, and return it."""
        absent = object()
        while rows := self._rows("SHOW KEYS LIMIT 1"):
            if (value := self.pop(rows[0][0], absent)) is not absent:  # otherwise another client was faster
                return rows[0][0], value
        raise KeyError("popitem(): the namespace is empty")

    def setdefault(self, key: str, default: Any = None) -> Any:
        """Store ``default`` unless the key exists, and return the stored value. Concurrent callers get the same one."""
        insert = "INSERT (key, value) VALUES (?, ?) ON CONFLICT DO NOTHING RETURNING value"
        while (value := self.get(key, _MISSING)) is _MISSING:
            if rows := self._rows(insert, [key, default]):
                return rows[0][0]
        return value

    # ── many pairs ────────────────────────────────────────────────────────────────────────────────────────────────

    def __len__(self) -> int:
        return int(self._rows("COUNT")[0][0])

    def __iter__(self) -> Iterator[str]:
        return (key for (key,) in self._scan("key"))

    def items(self) -> ItemsView[str, Any]:
        return _Items(self)

    def values(self) -> ValuesView[Any]:
        return _Values(self)

    def _scan(self, columns: str) -> Iterator[Row]:
        """Read a page at a time, so that a slow loop holds no connection and meets no statement timeout."""
        statement, last = f"SELECT {columns} WHERE key > ? ORDER BY key LIMIT {PAGE_ROWS}", ""
        while rows := self._rows(statement, [last]):
            yield from rows
            if len(rows) < PAGE_ROWS:
                return
            last = rows[-1][0]

    def update(self, other: Any = (), /, **more: Any) -> None:
        """Store many pairs with few messages. Outside a transaction, a pair that fails does not stop the others."""
        pairs = dict(other.items() if isinstance(other, Store) else other, **more)
        with self.connection() as connection:
            connection.executemany("UPSERT ? ?", [(_checked(key), value) for key, value in pairs.items()])

    def clear(self) -> None:
        self._rows(f"DELETE FROM {self._name}")

    # ── the end ───────────────────────────────────────────────────────────────────────────────────────────────────

    def close(self) -> None:
        """Close the connections. A second call does nothing."""
        self._pool.close()

    def __enter__(self) -> Store:
        return self

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> None:
        self.close()


class _Items(ItemsView[str, Any]):
    _mapping: Store

    def __iter__(self) -> Iterator[tuple[str, Any]]:
        return self._mapping._scan("key, value")


class _Values(ValuesView[Any]):
    _mapping: Store

    def __iter__(self) -> Iterator[Any]:
        return (value for _, value in self._mapping.items())

    def __contains__(self, value: object) -> bool:
        return value in iter(self)


class _Transaction(Attempts[Connection]):
    """Keeps a connection for the thread during each attempt."""

    def __init__(self, store: Store, read_only: bool, retries: int) -> None:
        # no reference to ``self``: if a signal keeps ``__exit__`` from running, freeing this object ends the loan
        self._lent = lent = ExitStack()
        super().__init__(
            lambda begin: lent.enter_context(store.connection())._begin(begin), retries=retries, read_only=read_only
        )

    def __enter__(self) -> Connection:
        try:
            return super().__enter__()
        except BaseException as failure:
            self._lent.__exit__(type(failure), failure, failure.__traceback__)
            raise

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> bool:
        try:
            repeats = super().__exit__(kind, e, tb)
        except BaseException as failure:
            # pass the error on to the pool, which would otherwise commit a transaction that is still open
            self._lent.__exit__(type(failure), failure, failure.__traceback__)
            raise
        self._lent.close()
        return repeats


def _checked(key: object) -> str:
    if not isinstance(key, str):
        raise TypeError(f"a key must be str, not {type(key).__name__}")
    return key


def _duration(ttl: float | timedelta | None) -> timedelta | None:
    return ttl if ttl is None or isinstance(ttl, timedelta) else timedelta(seconds=ttl)
