"""A namespace as a dict: ``kvql.open``.

Each operation is a statement on a connection of a pool, so threads can share a ``Store``. The statements report a
missing key by an empty result, because an error would abort an open transaction.

A store with a replica reads from it, unless the thread holds a connection. When it gives the connection back, it
waits until the replica has caught up, so that no later read is older than what the connection has written or seen.
"""

from __future__ import annotations

import inspect
import os
import threading
import weakref
from collections.abc import Callable, ItemsView, Iterator, KeysView, MutableMapping, Sequence, ValuesView
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from datetime import timedelta
from decimal import Decimal
from numbers import Real
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvql import ast, errors
from kvql.blocks import OUTLIVED, Block, Held, TransactionBlock, undone_error, warn
from kvql.client.opening import access_of
from kvql.dbapi import Attempts, Connection, Row
from kvql.hosts import greenlets
from kvql.names import in_quotes
from kvql.pool import ConnectionPool
from kvql.replica.one_state import Listed, Place, calling_place
from kvql.replica.options import MAX_BYTES, Options, checked_options
from kvql.transport.target import MEMORY, parse_target
from kvql.values.texts import shorten

if TYPE_CHECKING:
    from kvql.replica.listeners import Change, Functions
    from kvql.replica.local_reads import Replica
    from kvql.replica.pairs import Pair
    from kvql.replica.threads import Owner

F = TypeVar("F", bound="Callable[[Change], object]")
PAGE_ROWS: Final = 500
Coder = Callable[[Any], Any]
_RETRIES: Final = 100
"""How often an operation that reads and then writes a pair is repeated after a conflict."""
_MISSING: Final[Any] = object()
_MAY_NOT_CREATE: Final = (errors.PERMISSION_DENIED, errors.READ_ONLY, errors.NOT_SUPPORTED)
_UNANSWERED: Final = (errors.CANNOT_CONNECT, errors.CONNECTION_LOST, errors.OUTCOME_UNKNOWN, errors.LOGIN_FAILED)
_CONNECT_S: Final = 10.0
_DIRECT: Final = (0, 0.0, 0)
"""The result of ``Replica.state`` for a store that reads from the server."""
_ADD: Final = "INSERT (key, value) VALUES (?, ?) ON CONFLICT DO NOTHING RETURNING key"
_ADD_WITH_TTL: Final = "INSERT (key, value, key.ttl) VALUES (?, ?, ?) ON CONFLICT DO NOTHING RETURNING key"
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
    replica: bool = False,
    max_stale: float | timedelta | None = None,
    max_bytes: int = MAX_BYTES,
    **options: Any,
) -> Store:
    """Open a namespace of a folder, a server or ``:memory:`` as a dict. The default namespace is ``main``.

    A namespace that does not exist is created, with ``keys = 'text'``. ``options`` are those of ``ConnectionPool``.
    ``encoder`` turns each value into one that KVQL can store, and ``decoder`` turns each stored value back.

    With ``replica``, a store on a server reads from a copy of the namespace in this process. Its reads fail with 08006
    if the copy is older than ``max_stale`` seconds, and with 53400 if it needs more than ``max_bytes``. Other targets
    ignore these three arguments.
    """
    limits = checked_options(max_stale, max_bytes)
    for name, coder in (("encoder", encoder), ("decoder", decoder)):
        if coder is not None and not callable(coder):
            raise TypeError(f"{name} must be a function, not {type(coder).__name__}")
    namespace = namespace or parse_target(target).namespace or "main"
    if os.fspath(target) == MEMORY:
        options.setdefault("max_size", 1)
    pool = ConnectionPool(target, namespace=namespace, autocommit=True, **options)
    try:
        store = Store(pool, namespace, encoder=encoder, decoder=decoder)
    except BaseException:
        pool.close()
        raise
    if replica and pool._parsed.remote:
        try:
            store._add_replica(limits).open()
        except BaseException:
            store.close()
            raise
    return store


def _unchanged(value: Any) -> Any:
    return value


def _stop_all(owners: list[Owner]) -> None:
    for owner in owners:
        owner.stop()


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
        state = self._pool, self._namespace, self._encode, self._decode
        return state if self._replica is None else (*state, self._replica.options)

    def __setstate__(self, state: tuple[Any, ...]) -> None:
        self._set_up(*state[:4])  # the pickles of earlier releases have no encoder and decoder
        if state[4:]:
            self._add_replica(state[4])  # the first read loads it

    def _set_up(
        self, pool: ConnectionPool, namespace: str, encoder: Coder = _unchanged, decoder: Coder = _unchanged
    ) -> None:
        self._pool = pool
        self._namespace = namespace
        self._encode = encoder
        self._decode = decoder
        self._prepare_for_threads()
        self._name = in_quotes(self._namespace)
        self._replica: Replica | None = None
        self._functions: Functions | None = None
        self._threads: list[Owner] = []

    def _prepare_for_threads(self) -> None:
        """Call this again if ``threading.local`` has changed: gevent has then replaced threads by greenlets."""
        self._local = threading.local
        self._held = greenlets.per_thread(Held)
        self._registering = threading.Lock()

    def _add_replica(self, limits: Options) -> Replica:
        from kvql.replica.local_reads import Replica  # it needs gRPC

        pool = self._pool
        login = {name: pool._options.get(name) for name in ("user", "password", "ca")}
        insecure = pool._options.get("insecure", False)
        access = access_of(pool._parsed, **login, insecure=insecure, timeout=min(pool._timeout, _CONNECT_S))
        self._replica = Replica(access, self._namespace, limits)
        self._own(self._replica)
        return self._replica

    def _own(self, owner: Owner) -> None:
        """End a thread when the store is closed or freed."""
        if not self._threads:
            weakref.finalize(self, _stop_all, self._threads)
        self._threads.append(owner)

    @contextmanager
    def connection(self) -> Iterator[Connection]:
        """Lend a connection for statements. Inside ``transaction``, it is the connection of the transaction.

        Until the end of the block, this thread's reads use a connection, and not the replica."""
        with self._connection(commits_last=False) as connection:
            yield connection

    def _connection(
        self, block: Block | None = None, *, writes: bool = True, commits_last: bool = True
    ) -> AbstractContextManager[Connection]:
        """``commits_last`` means that the block reads nothing after a commit."""
        if self._local is not threading.local:
            self._prepare_for_threads()
        connection = None
        if self._held.blocks or self._held.undone:
            connection = self._held.choose(self._pool, writes=writes, begins=block is not None)
        if connection is None:
            return self._borrow(block or Block(), commits_last)
        return nullcontext(connection) if block is None else self._nest(block, connection)

    @contextmanager
    def _nest(self, block: Block, connection: Connection) -> Iterator[Connection]:
        blocks = self._held.blocks
        undone = self._held.undone
        connection._before_statement = self._held.make_way
        blocks[block] = connection
        try:
            block.cover_task()
            yield connection
        finally:
            block.is_open = False
            blocks.pop(block, None)
            undone.discard(block)

    @contextmanager
    def _borrow(self, block: Block, commits_last: bool) -> Iterator[Connection]:
        blocks = self._held.blocks
        beside = next(iter(blocks.values())) if blocks else None
        replica = self._replica
        before = 0 if replica is None else replica.revision
        committed: int | None = None
        try:
            with self._pool._lend(None, beside) as connection:
                earlier = connection._client.last_revision
                blocks[block] = connection
                try:
                    block.cover_task()
                    yield connection
                finally:
                    block.is_open = False
                    try:
                        if len(blocks) > 1:  # no nested block may keep a connection that the pool lends again
                            self._held.forget(block, connection)
                    finally:
                        if block in blocks:
                            del blocks[block]
                    last = connection._client.last_revision
                    committed = 0 if last == earlier else last
        except Exception as e:
            # a part of the block may have been committed, and an error such as KeyError reveals something, too
            if replica is not None and committed is not None and getattr(e, "sqlstate", "") not in _UNANSWERED:
                replica.catch_up(before, 0, is_last=False)
            raise
        if replica is not None:
            replica.catch_up(before, committed or 0, is_last=commits_last)

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> Attempts[Connection]:
        """Run the operations of this thread or task in a transaction. Use it like ``Connection.transaction``.

        It also covers the tasks that start inside the block, until the block ends."""
        return _Transaction(self, read_only, retries)

    def _rows(self, statement: str, parameters: Sequence[Any] = (), *, writes: bool = True) -> list[Row]:
        blocks = self._held.blocks
        if writes or blocks or self._held.undone or self._replica is not None or self._local is not threading.local:
            with self._connection(writes=writes) as connection:
                return _fetch(connection, statement, parameters)
        # a lone read starts no task and commits nothing, so it needs little of ``_borrow``
        block = Block()
        with self._pool._lend(None, None) as connection:
            blocks[block] = connection  # a finalizer that uses the store must not wait for this connection
            try:
                return _fetch(connection, statement, parameters)
            finally:
                del blocks[block]

    # ── one pair ──────────────────────────────────────────────────────────────────────────────────────────────────

    def __getitem__(self, key: str) -> Any:
        if (listed := self._held.listed) is not None:
            pair = listed.pairs.pop(key, None) if listed.place == calling_place() else None
            if pair is None or not listed.pairs:
                self._held.listed = None
            if pair is not None:
                return self._decode(pair.load())
        if (value := self.get(key, _MISSING)) is _MISSING:
            raise KeyError(key)
        return value

    def get(self, key: str, default: Any = None) -> Any:
        # the inherited method would take a KeyError of the decoder for a missing key
        replica = self._replica
        if replica is not None and not self._held.blocks and (found := replica.find(_checked(key))) is not None:
            return self._decode(found[0].load()) if found else default
        rows = self._rows("SELECT value WHERE key = ?", [_checked(key)], writes=False)
        return self._decode(rows[0][0]) if rows else default

    def __contains__(self, key: object) -> bool:
        replica = self._replica
        if replica is not None and not self._held.blocks and (found := replica.find(_checked(key))) is not None:
            return bool(found)
        return bool(self._rows("SELECT key WHERE key = ?", [_checked(key)], writes=False))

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

    def add(self, key: str, value: Any, ttl: float | timedelta | None = None) -> bool:
        """Store a pair unless the key exists, and return whether it was stored. Only one caller can get True."""
        if ttl is None:  # a NULL would override the default_ttl of the namespace
            return bool(self._rows(_ADD, [_checked(key), self._encode(value)]))
        return bool(self._rows(_ADD_WITH_TTL, [_checked(key), self._encode(value), _duration(ttl)]))

    def touch(self, key: str, ttl: float | timedelta | None = None) -> bool:
        """Let a pair expire ``ttl`` seconds from now, or never. Return whether the key exists."""
        statement = f"UPDATE {self._name} SET key.ttl = ? WHERE key = ? RETURNING key"
        return bool(self._rows(statement, [_duration(ttl), _checked(key)]))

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
        while rows := self._rows("SHOW KEYS LIMIT 1", writes=False):
            if (value := self.pop(rows[0][0], absent)) is not absent:  # otherwise another client was faster
                return rows[0][0], value
        raise KeyError("popitem(): the namespace is empty")

    def setdefault(self, key: str, default: Any = None) -> Any:
        """Store ``default`` unless the key exists, and return the stored value. Concurrent callers get the same one."""
        insert = "INSERT (key, value) VALUES (?, ?) ON CONFLICT DO NOTHING RETURNING value"
        with self._connection(writes=False):  # only the server knows whether the key exists now
            while (value := self.get(key, _MISSING)) is _MISSING:
                if rows := self._rows(insert, [key, self._encode(default)]):
                    return self._decode(rows[0][0])
        return value

    # ── many pairs ────────────────────────────────────────────────────────────────────────────────────────────────

    def __len__(self) -> int:
        count = self._replica.count() if self._replica is not None and not self._held.blocks else None
        return int(self._rows("COUNT", writes=False)[0][0]) if count is None else count

    def __iter__(self) -> Iterator[str]:
        if (pairs := self._copied()) is not None:
            return (key for key, _ in pairs)
        return (key for (key,) in self._scan("key"))

    def keys(self) -> KeysView[str]:
        return KeysView(self) if self._replica is None else _CopiedKeys(self, calling_place())

    def items(self) -> ItemsView[str, Any]:
        return _Items(self)

    def values(self) -> ValuesView[Any]:
        return _Values(self)

    def _copied(self) -> list[tuple[str, Pair]] | None:
        """Return the pairs of the replica in their order, or None if the server must be asked."""
        return self._replica.in_order() if self._replica is not None and not self._held.blocks else None

    def _scan(self, columns: str) -> Iterator[Row]:
        """Read a page at a time, so that a slow loop holds no connection and meets no statement timeout."""
        statement, last = f"SELECT {columns} WHERE key > ? ORDER BY key LIMIT {PAGE_ROWS}", ""
        while rows := self._rows(statement, [last], writes=False):
            yield from rows
            if len(rows) < PAGE_ROWS:
                return
            last = rows[-1][0]

    def update(self, other: Any = (), /, **more: Any) -> None:
        """Store many pairs with few commits. Outside a transaction, a pair that fails does not stop the others."""
        pairs = dict(other.items() if isinstance(other, Store) else other, **more)
        rows = [(_checked(key), self._encode(value)) for key, value in pairs.items()]
        with self._connection() as connection:
            if connection.autocommit and connection.transaction_state == "none":
                from kvql.client.upserts import Upserts

                connection._check_open()
                Upserts(connection._client, rows).write()
            else:
                connection.executemany("UPSERT ? ?", rows)

    def clear(self) -> None:
        self._rows(f"DELETE FROM {self._name}")

    # ── changes ───────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def revision(self) -> int:
        """The revision whose state the replica has. Without a replica, the newest revision of the store."""
        if (state := self._state()) is not None:
            return state[0]
        with self._connection(writes=False) as connection:
            return connection.execute("SELECT 1").revision

    @property
    def age(self) -> float:
        """The seconds since the replica was last known to have all commits. Without a replica, 0."""
        return (self._state() or _DIRECT)[1]

    @property
    def restores(self) -> int:
        """How often the replica has found a restored or another store, and so has left its history. Otherwise 0."""
        return (self._state() or _DIRECT)[2]

    def _state(self) -> tuple[int, float, int] | None:
        return None if self._replica is None else self._replica.state()

    def on_change(self, function: F) -> F:
        """Call ``function`` with a ``Change`` whenever the pairs have changed, until the store is closed.

        A thread of the store calls it, after reads show the change. Its exceptions are logged. Return ``function``, so
        that this can be a decorator. Without a replica, this starts a watch."""
        if not callable(function):
            raise TypeError(f"on_change needs a function, not {type(function).__name__}")
        if inspect.iscoroutinefunction(function):
            raise TypeError("on_change cannot await a function: pass one that calls loop.call_soon_threadsafe")
        self._pool._check_open()
        if self._local is not threading.local:
            self._prepare_for_threads()
        with self._registering:
            if self._functions is None:
                self._functions = self._listen()
            self._functions.append(function)
        return function

    def _listen(self) -> Functions:
        from kvql.replica.listeners import Functions, Listeners, Notices

        functions = Functions()
        if self._replica is not None:
            self._replica.load()
        listeners = Listeners(functions)
        try:
            if self._replica is None:
                with self._connection(writes=False) as connection:
                    client = connection._client.sibling()
                self._own(Notices(self._pool, client, listeners))
        except BaseException:
            listeners.stop()
            raise
        self._own(listeners)
        if self._replica is not None:
            self._replica.listeners = listeners
        return functions

    # ── the end ───────────────────────────────────────────────────────────────────────────────────────────────────

    def close(self) -> None:
        """Close the connections, and end the threads of the store. A second call does nothing."""
        if self._threads:
            from kvql.replica import threads

            _stop_all(self._threads)
            for owner in self._threads:
                threads.join(owner)
        self._pool.close()

    def __enter__(self) -> Store:
        return self

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> None:
        self.close()


class _CopiedKeys(KeysView[str]):
    _mapping: Store

    def __init__(self, store: Store, place: Place | None) -> None:
        super().__init__(store)
        self._place = place

    def __iter__(self) -> Iterator[str]:
        store = self._mapping
        if self._place is None or self._place != calling_place() or (pairs := store._copied()) is None:
            return iter(store)
        store._held.listed = Listed(self._place, dict(pairs)) if pairs else None
        return (key for key, _ in pairs)


class _Items(ItemsView[str, Any]):
    _mapping: Store

    def __iter__(self) -> Iterator[tuple[str, Any]]:
        store = self._mapping
        if (pairs := store._copied()) is not None:
            return ((key, store._decode(pair.load())) for key, pair in pairs)
        return ((key, store._decode(value)) for key, value in store._scan("key, value"))


class _Values(ValuesView[Any]):
    _mapping: Store

    def __iter__(self) -> Iterator[Any]:
        return (value for _, value in self._mapping.items())

    def __contains__(self, value: object) -> bool:
        return value in iter(self)


class _Transaction(Attempts[Connection]):
    """Keeps a connection for the task during each attempt."""

    def __init__(self, store: Store, read_only: bool, retries: int) -> None:
        # no reference to ``self``: if a signal keeps ``__exit__`` from running, freeing this object ends the loan
        self._lent = lent = ExitStack()
        self._held = store._held
        self._blocks = blocks = list[Block]()

        def begin(statement: ast.Begin) -> tuple[Connection, ast.Name | None]:
            block = TransactionBlock(read_only=read_only)
            blocks.append(block)
            connection = lent.enter_context(store._connection(block, writes=not read_only))
            _, block.savepoint = connection._begin(statement)
            return connection, block.savepoint

        super().__init__(begin, retries=retries, read_only=read_only)

    def _end(self, well: bool) -> None:
        block = self._blocks[-1]
        if block not in self._held.undone:
            self._held.undo_after(block)
            super()._end(well)
            return
        self._savepoint = None  # no outer block repeats this one, so its own loop must
        if well:
            raise undone_error()

    def _commit(self, connection: Connection) -> None:
        if self._held.has_written(connection):
            self._held.refuse_to_wait(connection)  # after this error, the pool rolls back
        super()._commit(connection)

    def _end_savepoint(self, connection: Connection, savepoint: ast.Name, well: bool) -> None:
        if self._blocks[-1].is_open:
            super()._end_savepoint(connection, savepoint, well)
        else:  # the pool may have lent the connection again
            warn(OUTLIVED)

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


def _fetch(connection: Connection, statement: str, parameters: Sequence[Any]) -> list[Row]:
    cursor = connection.execute(statement, parameters)
    cursor.row_factory = None  # the program may have set one on the connection that it has borrowed
    return [] if cursor.columns is None else cursor.fetchall()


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
