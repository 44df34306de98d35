"""A namespace as a dict: ``kvql.open``.

Each operation is a statement on a connection of a pool, so threads can share a ``Store``. The statements report a
missing key by an empty result, because an error would abort an open transaction.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, ItemsView, Iterator, MutableMapping, Sequence, ValuesView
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
Coder = Callable[[Any], Any]
_RETRIES: Final = 100
"""How often an operation that reads and then writes a pair is repeated after a conflict."""
_MISSING: Final[Any] = object()
_MAY_NOT_CREATE: Final = (errors.PERMISSION_DENIED, errors.READ_ONLY, errors.NOT_SUPPORTED)
_INCR: Final = (
    "INSERT (key, value, key.ttl) VALUES (?, ?, ?) "
    "ON CONFLICT DO UPDATE SET value = coalesce(value, 0) + EXCLUDED.value "
    "WHERE value IS NULL OR typeof(value) IN ('INTEGER', 'DECIMAL', 'FLOAT') RETURNING value"
)


def open(
    target: str | os.PathLike[str],
    *,
    namespace: str | None = None,
    encoder: Coder | None = None,
    decoder: Coder | None = None,
    **options: Any,
) -> Store:
    """Open a namespace of a folder, a server or ``:memory:`` as a dict. The default namespace is ``main``.

    A namespace that does not exist is created, with ``keys = 'text'``. ``options`` are those of ``ConnectionPool``.
    ``encoder`` turns each value into one that KVQL can store, and ``decoder`` turns each stored value back.
    """
    for name, coder in (("encoder", encoder), ("decoder", decoder)):
        if coder is not None and not callable(coder):
            raise TypeError(f"{name} must be a function, not {type(coder).__name__}")
    namespace = namespace or parse_target(target).namespace or "main"
    if os.fspath(target) == MEMORY:
        options.setdefault("max_size", 1)
    pool = ConnectionPool(target, namespace=namespace, autocommit=True, **options)
    try:
        return Store(pool, namespace, encoder=encoder, decoder=decoder)
    except BaseException:
        pool.close()
        raise


def _unchanged(value: Any) -> Any:
    return value


class _Held(threading.local):
    connection: Connection | None = None


class Store(MutableMapping[str, Any]):
    """The pairs of a namespace, in the order of their keys. Each change is committed at once, except in a transaction.

    A value that you read is a copy: to change a document, assign it again. Keys that are not ``str`` raise
    ``TypeError``.
    """

    def __init__(
        self, pool: ConnectionPool, namespace: str, *, encoder: Coder | None = None, decoder: Coder | None = None
    ) -> None:
        self._set_up(pool, namespace, encoder or _unchanged, decoder or _unchanged)
        # a table without columns is a namespace, too, and its name may contain `_`
        kind = "TABLE" if "_" in namespace else "NAMESPACE"
        try:
            self._rows(f"CREATE {kind} IF NOT EXISTS {self._name} WITH (keys = 'text')")
        except errors.Error as e:
            if e.sqlstate not in _MAY_NOT_CREATE:
                raise

    def __getstate__(self) -> tuple[Any, ...]:
        return self._pool, self._namespace, self._encode, self._decode

    def __setstate__(self, state: tuple[Any, ...]) -> None:
        self._set_up(*state)  # the pickles of earlier releases have no encoder and decoder

    def _set_up(
        self, pool: ConnectionPool, namespace: str, encoder: Coder = _unchanged, decoder: Coder = _unchanged
    ) -> None:
        self._pool = pool
        self._namespace = namespace
        self._encode = encoder
        self._decode = decoder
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
            cursor.row_factory = None  # the program may have set one on the connection that it has borrowed
            return [] if cursor.columns is None else cursor.fetchall()

    # ── one pair ──────────────────────────────────────────────────────────────────────────────────────────────────

    def __getitem__(self, key: str) -> Any:
        if (value := self.get(key, _MISSING)) is _MISSING:
            raise KeyError(key)
        return value

    def get(self, key: str, default: Any = None) -> Any:
        # the inherited method would take a KeyError of the decoder for a missing key
        rows = self._rows("SELECT value WHERE key = ?", [_checked(key)])
        return self._decode(rows[0][0]) if rows else default

    def __contains__(self, key: object) -> bool:
        return bool(self._rows("SELECT key WHERE key = ?", [_checked(key)]))

    def __setitem__(self, key: str, value: Any) -> None:
        self.set(key, value)

    def __delitem__(self, key: str) -> None:
        if not self._delete(key):
            raise KeyError(key)

    def _delete(self, key: str) -> list[Row]:
        return self._rows(f"DELETE FROM {self._name} WHERE key = ? RETURNING value", [_checked(key)])

    def set(self, key: str, value: Any, ttl: float | timedelta | None = None) -> None:
        """Store a pair that expires after ``ttl`` seconds, or never. This replaces an earlier time to live."""
        if ttl is None:
            self._rows("UPSERT ? ?", [_checked(key), self._encode(value)])
        else:
            self._rows("UPSERT ? ? TTL ?", [_checked(key), self._encode(value), _duration(ttl)])

    def incr(self, key: str, by: float | Decimal = 1, ttl: float | timedelta | None = None) -> Any:
        """Add to a number atomically, and return the sum. A new key starts at 0, and only a new key gets ``ttl``."""
        if not _is_number(by):
            raise TypeError(f"by must be a number, not {type(by).__name__}")
        if self._encode is not _unchanged or self._decode is not _unchanged:
            return self.transaction(retries=_RETRIES).run(lambda _: self._incr_decoded(key, by, ttl))
        if rows := self._rows(_INCR, [_checked(key), by, _duration(ttl)]):
            return rows[0][0]
        raise _not_a_number(key)

    def _incr_decoded(self, key: str, by: Any, ttl: float | timedelta | None) -> Any:
        """Add in Python, because the store cannot read an encoded number. Call this in a transaction."""
        number = self.get(key, _MISSING)
        if number is _MISSING:
            self.set(key, by, ttl)
            return by
        if number is not None and not _is_number(number):
            raise _not_a_number(key)
        total = (number or 0) + by
        self._rows(f"UPDATE {self._name} SET value = ? WHERE key = ?", [self._encode(total), key])
        return total

    def pop(self, key: str, default: Any = _MISSING) -> Any:
        """Remove a pair and return its value. If several clients pop the same key, only one gets the value."""
        if self._decode is _unchanged:
            values = [value for (value,) in self._delete(key)]
        else:  # the pair must stay if the decoder fails
            deleting = self.transaction(retries=_RETRIES)
            values = deleting.run(lambda _: [self._decode(value) for (value,) in self._delete(key)])
        if values:
            return values[0]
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
            if rows := self._rows(insert, [key, self._encode(default)]):
                return self._decode(rows[0][0])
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
        rows = [(_checked(key), self._encode(value)) for key, value in pairs.items()]
        with self.connection() as connection:
            connection.executemany("UPSERT ? ?", rows)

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
        store = self._mapping
        return ((key, store._decode(value)) for key, value in store._scan("key, value"))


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


def _is_number(value: object) -> bool:
    return isinstance(value, Real | Decimal) and not isinstance(value, bool)


def _not_a_number(key: str) -> errors.Error:
    return errors.error(errors.TYPE_MISMATCH, f"the value of {shorten(key)} is not a number")


def _duration(ttl: float | timedelta | None) -> timedelta | None:
    return ttl if ttl is None or isinstance(ttl, timedelta) else timedelta(seconds=ttl)
