"""A namespace as a dict: ``kvql.open``.

The operations are those of ``Pairs``. The ``Backend`` lends each one a connection, so threads can share a ``Store``.

A store with a replica reads from it, unless the thread holds a connection. When it gives the connection back, it
waits until the replica has caught up, so that no later read is older than what the connection has written or seen.
"""

from __future__ import annotations

import inspect
import os
import sys
import threading
import weakref
from collections.abc import Callable, ItemsView, Iterator, KeysView, Mapping, MutableMapping, ValuesView
from contextlib import contextmanager
from datetime import timedelta
from functools import cache, partial
from operator import attrgetter
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Literal, NoReturn, Self, TypeVar, Unpack, overload

from kvql.client.opening import options_of
from kvql.client.rows import Row
from kvql.compiler import Given
from kvql.dbapi import Attempts, Connection
from kvql.hosts import greenlets, signals
from kvql.language.names import in_quotes
from kvql.mapping.backend import Backend
from kvql.mapping.coding import Coding, TableColumn, coding_for
from kvql.mapping.options import OpenOptions, ValueOptions, no_effect, refuse_unused, take_value_limit
from kvql.mapping.pairs import Pairs
from kvql.mapping.values import MISSING, Coder, K, V, checked_namespace, checked_prefix, unchanged, with_floats
from kvql.pool import ConnectionPool
from kvql.replica.one_state import Listed, Listing, Place, calling_place
from kvql.replica.options import MAX_BYTES, Options, checked_options
from kvql.support.imports import load
from kvql.transport.target import MEMORY, parse_target
from kvql.values import Json

if TYPE_CHECKING:
    from kvql.mapping.queues.jobs import Queue
    from kvql.replica.listeners import Change, Functions
    from kvql.replica.local_reads import Replica
    from kvql.replica.pairs import Pair
    from kvql.replica.threads import Owner

F = TypeVar("F", bound="Callable[[Change], object]")
T = TypeVar("T")
_unchanged: Final = unchanged
"""The pickled stores of earlier releases contain this name."""
_DIRECT: Final = (0, 0.0, 0)
"""The result of ``Replica.state`` for a store that reads from the server."""
_lost_changes: Final = cache(partial(load, "kvql.mapping.lost_changes"))
"""Returns this module, which a program only needs once it reads a document."""


@overload
def open(
    target: str | os.PathLike[str], *, type: type[T], any_keys: Literal[False] = False, **options: Unpack[OpenOptions]
) -> Store[T]: ...
@overload
def open(
    target: str | os.PathLike[str], *, type: type[T], any_keys: bool, **options: Unpack[OpenOptions]
) -> Store[T, Any]: ...
@overload
def open(
    target: str | os.PathLike[str],
    *,
    type: object = None,
    any_keys: Literal[False] = False,
    **options: Unpack[OpenOptions],
) -> Store[Any]: ...
@overload
def open(
    target: str | os.PathLike[str], *, type: object = None, any_keys: bool, **options: Unpack[OpenOptions]
) -> Store[Any, Any]: ...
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
    replica: bool | str | os.PathLike[str] = False,
    max_stale: float | timedelta | None = None,
    max_bytes: int = MAX_BYTES,
    **options: Any,
) -> Store[Any, Any]:
    """Open a namespace as a dictionary. ``target`` is a folder, a server URL or ``:memory:``.

    The namespace defaults to ``main``. If it doesn't exist, it is created with ``keys = 'text'``. On a server, that
    only happens at the first write, and the dict is empty until then. Any other ``options`` are passed to
    ``ConnectionPool``.

    **Values.** A value comes back equal, or is rejected (22023). By default, you can store None, booleans, numbers,
    strings, bytes, timezone-aware datetimes, and anything that fits in JSON. Tuples come back as lists.
    A number in a JSON value that has too many digits for a float comes back as a ``Decimal``, unless you pass
    ``floats=True``. For other types, use one of these options:

    - ``type`` is the class of the values, which are stored as JSON documents. It can be a dataclass, a TypedDict, an
      attrs, msgspec or pydantic class, or a container such as ``list[Order]``.
    - ``pickle=True`` stores any object, up to 16 MiB in a new namespace. Anyone who can write to the namespace can then
      run code in your process.
    - ``encoder`` and ``decoder`` are your own functions for converting values to and from a type that KVQL can store.

    Values are limited to 1 MiB by default. To change the limit of a new or existing namespace, pass ``max_value_bytes``
    with a size of up to ``"16MB"``.

    These rules apply when you use ``type``:

    - An object is rejected (22023) if it wouldn't compare equal after being read back, if one of its declared
      fields would change, or if a field is NaN or infinite.
    - Timezone-aware datetimes, and times set with SQL, come back in UTC. ``Decimal("5")`` comes back as
      ``Decimal("5.0")``. To compare a ``timedelta`` field in SQL, cast it with ``field::interval``.
    - All fields are stored, including defaults, except those that the class omits on purpose with ``omit_defaults``,
      ``exclude``, ``UNSET`` or ``NotRequired``. If a dataclass field has never been assigned, its default is left out
      when it couldn't be read back. In a table, it is also left out if the field has no column, or if the field has
      ``init=False`` and its column has a default.
    - If a stored document has other fields than the class, unknown fields are ignored and missing ones get their
      defaults. You get one ``ResultWarning`` for each such difference, with a statement that migrates the data.
      Saving an object back under the key that it was read from is rejected (22023) if that would drop unknown fields.
      Assigning a new object replaces the whole value.
    - If the namespace is a table, each field is stored in the column of the same name. Times come back from a
      ``timestamp`` or ``timestamptz`` column in UTC, so a naive datetime is rejected. To get
      naive datetimes back, declare the field as ``Annotated[datetime, msgspec.Meta(tz=False)]``, or as
      ``NaiveDatetime`` in a pydantic model.
    - Reading a value that doesn't fit the class raises an error (22P02), and leaves the value in the store. ``history``
      returns such values unconverted.

    **Keys.** With ``any_keys=True``, a key can be any string, a number, bytes, None, a UUID, a date, a datetime or a
    timedelta, or a tuple or frozenset of these. Timezone-aware datetimes are listed in UTC. Unlike in a ``dict``,
    ``1``, ``1.0`` and ``True`` are three different keys. SQL sees ordinary strings unchanged, and other keys in a
    private encoding. A key that is too long is listed as a prefix followed by a digest, which you can also use to look
    up the pair.

    **Replicas.** With ``replica=True``, reads are served from a copy of the namespace in this process. The option has
    no effect in embedded mode. Reads raise an error (08006) if the copy is older than ``max_stale``, which is a number
    of seconds or a ``timedelta``, and should be at least one second. ``max_bytes`` limits the size of the copy, and
    defaults to 256 MiB. Each pair counts as 400 bytes plus the length of its key and value. Above the limit, ``open``
    and reads raise an error (53400). Reloading the copy temporarily doubles the memory that it uses. The namespace
    must already exist (3F000).

    To be able to start while the server is down, pass the path of a cache file instead of True, as in
    ``replica="./flags.cache"``. The replica saves each state there, and ``max_stale`` also limits the file's age.
    """
    if options.get("writeback"):  # libraries pass it to ``shelve.open``, and would lose changes without it
        raise TypeError(
            "kvql.open() got an unexpected keyword argument 'writeback'; to change values in place, "
            "use shelve.Shelf(kvql.open(folder, any_keys=True), writeback=True)"
        )
    limits = checked_options(max_stale, max_bytes, replica)
    coding = coding_for(type, encoder, decoder, pickle=pickle, floats=floats)  # fail before a folder is created
    if not replica and max_bytes != MAX_BYTES:
        raise no_effect("max_bytes", "without replica=True; to limit the data, use kvql.Cache")
    if not replica and max_stale is not None:
        raise no_effect("max_stale", "without replica=True")
    namespace = namespace or parse_target(target).namespace or "main"
    if os.fspath(target) == MEMORY:
        options.setdefault("max_size", 1)
    refuse_unused(parse_target(target), options)
    max_value_bytes = take_value_limit(parse_target(target), options)
    has_replica = replica and parse_target(target).remote
    if has_replica and limits.cache is not None:
        options["min_size"] = 0  # the server may be down
    with options_of("kvql.open", options):
        pool = ConnectionPool(target, namespace=namespace, autocommit=True, **options)
    if has_replica:
        return _open_replica(pool, namespace, coding, any_keys, limits, max_value_bytes)
    try:
        store: Store[Any] = Store(
            pool,
            namespace,
            type=type,
            any_keys=any_keys,
            pickle=pickle,
            encoder=encoder,
            decoder=decoder,
            floats=floats,
        )
        store._kvql_set_value_limit(max_value_bytes)
    except BaseException:
        pool.close()
        raise
    return store


def _open_replica(
    pool: ConnectionPool, namespace: str, coding: Coding, any_keys: bool, limits: Options, max_value_bytes: int | None
) -> Store[Any, Any]:
    """Open a dict for an existing namespace. With a cache file, this doesn't need the server."""
    store: Store[Any, Any] = Store.__new__(Store)
    store._set_coding(coding.encoding, any_keys)
    store._set_up(pool, namespace, coding.encode, coding.decode)
    try:
        replica = store._add_replica(limits)
        replica.open()
        columns = () if coding.converter is None else replica.table_columns(store._kvql_read_columns)
        store._kvql_adapt_to(tuple((name, TableColumn(*column)) for name, column in columns))
        if not replica.is_offline:
            store._kvql_set_value_limit(max_value_bytes)
    except BaseException:
        store.close()
        raise
    return store


def _stop_all(owners: list[Owner]) -> None:
    for owner in owners:
        owner.stop()


class _NoMethod:
    """Raises ``AttributeError`` with a hint for a method that users know from the clients of Redis, etcd or Consul.

    A ``__getattr__`` method would be simpler, but it would slow down every other attribute lookup on the class.
    """

    def __init__(self, hint: str) -> None:
        self._hint = hint
        self.__doc__ = f"There is no such method; {hint}."

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> NoReturn:
        raise AttributeError(f"{owner.__name__!r} object has no attribute {self._name!r}; {self._hint}")


class Store(Pairs[V, K], MutableMapping[K, V]):
    """A ``MutableMapping`` of the pairs in a namespace. Outside a transaction, each change is committed immediately.

    Every write except ``update`` is atomic. Iteration and ``find`` read one page at a time, in key order, and you can
    change the store while you iterate. A loop doesn't visit keys that were added after it began. To see a consistent
    snapshot, iterate inside ``transaction(read_only=True)``.

    Reading a value returns a copy, so you must assign it again after changing it. For a library that changes values in
    place, use ``shelve.Shelf(kvql.open(folder, any_keys=True), writeback=True)``. You can pickle a store, but the
    pickle contains its password.

    For type checkers, ``Store[Order]`` has string keys and ``Order`` values. With ``any_keys``, add the key type, as in
    ``Store[Order, int]``.
    """

    def __init__(
        self,
        pool: ConnectionPool,
        namespace: str,
        *,
        type: Any = None,
        any_keys: bool = False,
        pickle: bool = False,
        encoder: Coder | None = None,
        decoder: Coder | None = None,
        floats: bool = False,
    ) -> None:
        coding = coding_for(type, encoder, decoder, pickle=pickle, floats=floats)
        self._set_coding(coding.encoding, any_keys)
        self._set_up(pool, namespace, coding.encode, coding.decode)
        self._create_namespace()

    if not TYPE_CHECKING:
        watch = _NoMethod("use store.on_change(function), or loop over kvql.connect(target).watch()")
        put = _NoMethod("use store[key] = value, or store.set(key, value, ttl=60)")
        exists = _NoMethod("use key in store")
        mget = _NoMethod("use store.get_many(keys)")
        get_prefix = _NoMethod("use store.items(prefix='db/')")
        delete_prefix = _NoMethod("use for key in store.keys(prefix='db/'): del store[key]")
        copy = _NoMethod("use dict(store)")
        to_dict = _NoMethod("use dict(store)")
        execute = _NoMethod("use with store.connection() as connection: connection.execute(statement)")
        cas = _NoMethod("read, compare and write the key inside with store.transaction():")
        lock = _NoMethod("store.add(name, owner, ttl=60) returns True for only one caller, until you delete the key")

    def __dir__(self) -> list[str]:
        return [name for name in super().__dir__() if not isinstance(vars(Store).get(name), _NoMethod)]

    def __repr__(self) -> str:
        state = ", closed" if self._kvql_backend.is_closed else ""
        return f"<kvql.{type(self).__name__} {self._namespace!r} in {self._kvql_backend.target.address}{state}>"

    def __getstate__(self) -> tuple[Any, ...]:
        state = self._kvql_backend.pool_for_copy(), self._namespace, self._encode, self._decode
        limits = None if self._replica is None else self._replica.options
        if self._value_encoding or self._any_keys:
            return *state, limits, self._value_encoding, self._any_keys
        return state if limits is None else (*state, limits)

    def __setstate__(self, state: tuple[Any, ...]) -> None:
        if state[5:]:
            self._set_coding(*state[5:])
        self._set_up(*state[:4])  # the pickles of earlier releases have no encoder and decoder
        self._kvql_name_columns()
        converter = self._kvql_coding_for(None).converter
        if converter is not None and not converter.place.name:  # the pickles of 0.7.0 lack the table's columns
            self._create_namespace()
        if state[4:] and state[4] is not None:
            self._add_replica(state[4])  # the first read loads it

    def _set_up(
        self, pool: ConnectionPool, namespace: str, encoder: Coder = unchanged, decoder: Coder = unchanged
    ) -> None:
        self._pool = pool
        self._namespace = namespace
        self._encode = encoder
        self._decode = decoder
        self._kvql_backend = Backend(pool)
        self._kvql_listing = greenlets.per_thread(Listing)
        self._registering = threading.RLock()
        self._local = threading.local
        self._name = in_quotes(self._namespace)
        self._functions: Functions | None = None
        self._threads: list[Owner] = []
        self.__first: Store[Any, Any] | None = None
        """For a dict from ``open``, the dict that owns the connections."""

    if TYPE_CHECKING:
        _replica: Replica | None
    else:
        _replica = property(
            attrgetter("_kvql_backend.replica"), lambda self, new: setattr(self._kvql_backend, "replica", new)
        )

    def _add_replica(self, limits: Options) -> Replica:
        from kvql.replica.local_reads import Replica  # it needs gRPC

        self._replica = Replica(self._kvql_backend.access(), self._namespace, limits)
        self._own(self._replica)
        return self._replica

    def _own(self, owner: Owner) -> None:
        """End a thread when the store is closed or freed."""
        if not self._threads:
            weakref.finalize(self, _stop_all, self._threads)
        self._threads.append(owner)
        if self.__first is not None:
            self.__first._own(owner)

    @contextmanager
    def connection(self) -> Iterator[Connection]:
        """Borrow a connection for running statements. Inside ``transaction``, you get the transaction's connection.

        Until the block ends, this thread reads from the server instead of from the replica.
        """
        with self._kvql_backend.connection(commits_last=False) as connection:
            connection._guarded = self._kvql_backend.guarded
            yield connection

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> Attempts[Connection]:
        """Run this thread's or task's operations in a transaction, in the same way as ``Connection.transaction``.

        The transaction covers the dicts from ``open``, and the asyncio tasks that start inside the block, until the
        block ends. A write that it can't cover raises an error (25001): one through a dict from another call of
        ``kvql.open`` on the same store, or one in a thread from ``asyncio.to_thread``. Caches, lease renewals and other
        threads and tasks are independent of the transaction, and so is everything around a read-only one.

        If the block awaits anything, prefer ``kvql.aio.open``, which doesn't have these limitations:

        - If another task's write would have to wait for the block's locks, it raises a lock error (55P03). This happens
          after an explicit lock, and after a write at READ COMMITTED.
        - If a task that was started inside the block starts a transaction, it becomes a savepoint. If the outer
          transaction continues or ends first, the inner one is rolled back with a serialization error (40001).
        """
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
        """Return a dict for another namespace of the same store, which is created as it is by ``kvql.open``.

        The two dicts and their queues share connections and transactions, so a transaction on either one covers both.
        The options for keys and values are those of ``kvql.open``, and none is inherited from this dict. The result is
        always a plain ``Store``, without a replica or a size limit.

        Closing the new dict leaves the others open. Closing the dict from ``kvql.open`` closes all of them. A pickled
        copy has its own connections and transactions.
        """
        from kvql.mapping.borrowed_backend import BorrowedBackend

        coding = coding_for(type, encoder, decoder, pickle=pickle, floats=floats)
        self._kvql_backend.check_open()
        other: Store[Any, Any] = Store.__new__(Store)
        other._set_coding(coding.encoding, any_keys)
        other._set_up(self._pool, checked_namespace(namespace), coding.encode, coding.decode)
        other.__first = self if self.__first is None else self.__first
        other._kvql_adapt_to(())
        other._kvql_backend = BorrowedBackend(self._kvql_backend, namespace, other._kvql_prepare_on)
        other._kvql_backend.run(lambda _: None, writes=False)  # the first operation creates the namespace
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
        """Return the job queue in the table ``name``, creating the table if necessary.

        A queue is a table of its own, and doesn't depend on the store's namespace. ``type`` is the class of the jobs'
        values. If you omit it, they are converted in the same way as the store's values. ``lease`` is the default
        number of seconds after which a crashed worker's job becomes available again.

        ``timeout`` is how many seconds a worker's loop waits for an unreachable server, or for the write lock in
        embedded mode, before it raises an error (08006 or 55P03). By default, it waits indefinitely. An empty queue
        never causes a timeout.
        """
        from kvql.mapping.queues.jobs import Queue

        return Queue(self, name, type, lease, timeout)._open()

    if TYPE_CHECKING:

        def _call(self, work: Callable[..., T], *arguments: Any, writes: bool = True) -> T: ...

    else:
        _call = property(attrgetter("_kvql_backend.run"))  # a method would add a Python call to every operation

    def _kvql_atomically(self, work: Callable[[Connection], T]) -> T:
        # the writes of a signal handler must not join a transaction that the program knows nothing about
        run = super()._kvql_atomically
        return run(work) if self._kvql_backend.is_remote else signals.postponing(run, work, is_private=True)

    def _kvql_would_postpone_handlers(self) -> bool:
        backend = self._kvql_backend
        return not backend.is_remote and signals.would_postpone() and not backend.is_in_transaction

    def _waiting_rows(self, statement: str, parameters: Given) -> list[Row]:
        self._kvql_backend.check_write()
        with self._kvql_backend.connection(writes=True) as connection, self._kvql_backend.waiting(connection):
            return self._fetch_own(connection, statement, parameters, bool(self._value_encoding))

    # ── one pair ──────────────────────────────────────────────────────────────────────────────────────────────────

    def __getitem__(self, key: K) -> V:
        if self._kvql_backend.replica is not None and (listed := self._kvql_listing.listed) is not None:
            text = self._stored_key(key)
            pair = listed.pairs.pop(text, None) if listed.place == calling_place() else None
            if pair is None or not listed.pairs:
                self._kvql_listing.listed = None
            if pair is not None:
                return self._value_for(text, self._stored_in(pair))
        text = self._stored_key(key)
        stored = self._stored(text)
        if stored is MISSING:
            raise KeyError(key)
        decode = self._decode
        if self._value_encoding:
            value = self._value_for(text, stored)
        else:
            value = stored if decode is unchanged else decode(stored)  # even this call is noticeable in a read
        kind = type(stored)
        # a pickle or a decoder's result can stand for something outside the store, which a change would reach
        if ((kind is dict or kind is list) and (decode is unchanged or decode is with_floats)) or kind is Json:
            _lost_changes().refuse_lost_change(sys._getframe(1), value)
        return value

    def _stored(self, key: str) -> Any:
        if self._is_plain and (rows := self._kvql_backend.read_directly(key)) is not None:
            value = rows[0][1] if rows else MISSING
            return value.to_python() if type(value) is Json and not self._value_encoding else value
        replica = self._kvql_backend.replica  # the property ``_replica`` is slower
        if replica is not None and not self._kvql_backend.holds_connection and (found := replica.find(key)) is not None:
            return self._stored_in(found[0]) if found else MISSING
        return self._kvql_backend.read(self._read, key)

    def _stored_in(self, pair: Pair) -> Any:
        return Json(pair.value) if self._value_encoding and pair.is_json else pair.load()

    def _stored_many(self, keys: list[str]) -> dict[str, Any]:
        pairs = (
            self._replica.find_many(keys)
            if self._replica is not None and not self._kvql_backend.holds_connection
            else None
        )
        if pairs is None:
            return super()._stored_many(keys)
        return {key: self._stored_in(pair) for key, pair in pairs.items()}

    def __contains__(self, key: Any) -> bool:
        text = self._stored_key(key)
        replica = self._replica
        if (
            replica is not None
            and not self._kvql_backend.holds_connection
            and (found := replica.find(text)) is not None
        ):
            return bool(found)
        return super().contains(key)

    def contains(self, key: K) -> bool:
        return key in self

    def __setitem__(self, key: K, value: V) -> None:
        self.set(key, value)

    def __delitem__(self, key: K) -> None:
        if not self.delete(key):
            raise KeyError(key)

    # ── many pairs ────────────────────────────────────────────────────────────────────────────────────────────────

    def __len__(self) -> int:
        count = self._replica.count() if self._replica is not None and not self._kvql_backend.holds_connection else None
        return super().count() if count is None else count

    def count(self, *, prefix: str = "") -> int:
        if not checked_prefix(prefix):
            return len(self)
        pairs = self._copied(prefix)
        return super().count(prefix=prefix) if pairs is None else len(pairs)

    def __iter__(self) -> Iterator[K]:
        return self._keys()

    def keys(self, *, prefix: str = "") -> KeysView[K]:
        """Return a view of the keys that start with ``prefix``. ``items`` and ``values`` accept a prefix too."""
        if checked_prefix(prefix):
            return KeysView(_Prefixed(self, prefix))
        return KeysView(self) if self._replica is None else _CopiedKeys(self, calling_place())

    def items(self, *, prefix: str = "") -> ItemsView[K, V]:
        """Return a view of the pairs whose keys start with ``prefix``."""
        return _Items(_Prefixed(self, prefix))

    def values(self, *, prefix: str = "") -> ValuesView[V]:
        """Return a view of the values whose keys start with ``prefix``."""
        return _Values(_Prefixed(self, prefix))

    def _keys(self, prefix: str = "") -> Iterator[K]:
        if (pairs := self._copied(prefix)) is not None:
            return (self._listed_key(key) for key, _ in pairs)
        return super()._keys(prefix)

    def _items(self, prefix: str = "") -> Iterator[tuple[K, V]]:
        if (pairs := self._copied(prefix)) is not None:
            return ((self._listed_key(key), self._value_for(key, self._stored_in(pair))) for key, pair in pairs)
        return super()._items(prefix)

    def _copied(self, prefix: str = "") -> list[tuple[str, Pair]] | None:
        """Return the pairs of the replica in their order, or None if the server must be asked."""
        pairs = (
            self._replica.in_order() if self._replica is not None and not self._kvql_backend.holds_connection else None
        )
        if pairs and prefix and self._any_keys:
            return [pair for pair in pairs if self._is_below(pair[0], prefix)]
        if pairs and prefix:
            return [pair for pair in pairs if pair[0].startswith(prefix)]
        return pairs

    # ── changes ───────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def revision(self) -> int:
        """The revision that the replica currently shows. Without a replica, this is the store's latest revision."""
        if (state := self._state()) is not None:
            return state[0]
        return self._newest_revision()

    @property
    def age(self) -> float:
        """Seconds since the replica was last known to be up to date (usually under 0.5), or 0 without a replica."""
        return (self._state() or _DIRECT)[1]

    @property
    def restores(self) -> int:
        """How many times the replica has found a restored backup or a different store on its server, or 0."""
        return (self._state() or _DIRECT)[2]

    def _state(self) -> tuple[int, float, int] | None:
        return None if self._replica is None else self._replica.state()

    def on_change(self, function: F) -> F:
        """Call ``function`` with a ``Change`` whenever pairs change, until the store is closed.

        You can use this method as a decorator. It also works without a replica, in which case it starts a watch.

        The function is called once the change is visible to reads, and is called for your own writes too. Commits that
        arrive together, or while the function is running, are combined into one ``Change``. An expired pair is reported
        when the server removes it, which can't happen while the server is down.

        One background thread calls all the functions, and each forked child gets its own thread. A function may write
        to the store, and its exceptions are sent to the ``kvql.replica`` logger. It can't be ``async``, so use
        ``loop.call_soon_threadsafe`` if you need to reach an event loop.
        """
        if not callable(function):
            raise TypeError(f"on_change requires a function, not {type(function).__name__}")
        if inspect.iscoroutinefunction(function):
            raise TypeError(
                "on_change does not support async functions; pass a regular function that calls "
                "loop.call_soon_threadsafe"
            )
        self._kvql_backend.check_open()
        if self._local is not threading.local:  # gevent has replaced threads by greenlets, which need another lock
            self._local = threading.local
            self._registering = threading.RLock()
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
        listeners = Listeners(functions, self._listed_key)
        try:
            if self._replica is None:
                with self._kvql_backend.connection(writes=False) as connection:
                    start = self._newest_revision() if self._namespace in connection._absent else None
                    client = connection._client.sibling()
                self._own(Notices(self._pool, client, listeners, start))
        except BaseException:
            listeners.stop()
            raise
        self._own(listeners)
        if self._replica is not None:
            self._replica.listeners = listeners
        return functions

    # ── the end ───────────────────────────────────────────────────────────────────────────────────────────────────

    def close(self) -> None:
        """Close the store's connections and stop its threads. It is safe to call this more than once.

        A ``pull`` that is still waiting raises an error: 08003 normally, or 40003 if an item may have been lost.
        """
        if self._threads:
            from kvql.replica import threads

            _stop_all(self._threads)
            for owner in self._threads:
                threads.join(owner)
        self._kvql_backend.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> None:
        self.close()


class _CopiedKeys(KeysView[Any]):
    _mapping: Store[Any, Any]

    def __init__(self, store: Store[Any, Any], place: Place | None) -> None:
        super().__init__(store)
        self._place = place

    def __iter__(self) -> Iterator[Any]:
        store = self._mapping
        if self._place is None or self._place != calling_place() or (pairs := store._copied()) is None:
            return iter(store)
        store._kvql_listing.listed = Listed(self._place, dict(pairs)) if pairs else None
        return (store._listed_key(key) for key, _ in pairs)


class _Prefixed(Mapping[Any, Any]):
    """The pairs of a store whose keys begin with a prefix."""

    def __init__(self, store: Store[Any, Any], prefix: str) -> None:
        self.store = store
        self.prefix = checked_prefix(prefix)

    def __repr__(self) -> str:
        return f"{self.store!r}, prefix={self.prefix!r}"

    def __getitem__(self, key: Any) -> Any:
        if not self._covers(key):
            raise KeyError(key)
        return self.store[key]

    def __contains__(self, key: object) -> bool:
        return self._covers(key) and key in self.store

    def _covers(self, key: object) -> bool:
        return self.store._is_below(self.store._stored_key(key), self.prefix)

    def __iter__(self) -> Iterator[Any]:
        return self.store._keys(self.prefix)

    def __len__(self) -> int:
        return self.store.count(prefix=self.prefix)


class _Items(ItemsView[Any, Any]):
    _mapping: _Prefixed

    def __iter__(self) -> Iterator[tuple[Any, Any]]:
        return self._mapping.store._items(self._mapping.prefix)


class _Values(ValuesView[Any]):
    _mapping: _Prefixed

    def __iter__(self) -> Iterator[Any]:
        return (value for _, value in _Items(self._mapping))

    def __contains__(self, value: object) -> bool:
        return value in iter(self)
