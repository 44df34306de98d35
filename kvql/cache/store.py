"""A ``Store`` on a namespace with ``evict = TRUE``."""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import timedelta
from typing import Any, Literal, Self, TypeVar, Unpack, cast, overload

from kvql import errors
from kvql.cache.captures import Captures
from kvql.cache.claims import Claims
from kvql.cache.function import Function
from kvql.cache.keys import SPELLING, CallKeys, SpeltKey
from kvql.cache.memoizing import Decorator, wrap
from kvql.cache.namespace import Namespace
from kvql.cache.naming import FunctionNames, named, refuse_unknown_objects
from kvql.cache.quick_claims import QuickClaims
from kvql.cache.statements import if_present
from kvql.cache.traits import Traits
from kvql.cache.waiting import limit_of
from kvql.cache.wrappers import has_true_signature
from kvql.client.opening import options_of
from kvql.client.rows import Row
from kvql.dbapi import Attempts, Connection
from kvql.mapping.backend import Backend
from kvql.mapping.coding import PICKLE, Coding, Holder, Place, coding_for
from kvql.mapping.options import CacheOptions, no_effect, refuse_unused
from kvql.mapping.store import Store
from kvql.mapping.values import Coder, K, V, duration, pattern_of
from kvql.pool import ConnectionPool
from kvql.transport.target import MEMORY, parse_target
from kvql.values.sizes import parse_size

T = TypeVar("T")


class Cache(Store[V, K]):
    """A ``Store`` with a size limit, which evicts pairs when it is full.

    ``max_bytes`` is a number, or a string such as ``"100MB"``. If you omit it, a new cache gets 1 GiB and an existing
    cache keeps its limit. The namespace defaults to the one in the URL, or else to ``cache``. If it already exists, it
    must have ``evict = TRUE`` (22023). Because the application may use the same URL, the URL's namespace is only
    created if its name contains ``cache``, or if you also pass it as ``namespace``. The other
    arguments are the same as for ``kvql.open``, except that a cache can't
    have a replica.
    """

    _first_page_rows = 8  # each value may have 16 MiB
    _may_create = True

    @overload
    def __init__(
        self: Cache[T],
        target: str | os.PathLike[str],
        max_bytes: int | str | None = None,
        *,
        type: type[T],
        any_keys: Literal[False] = False,
        **options: Unpack[CacheOptions],
    ) -> None: ...
    @overload
    def __init__(
        self: Cache[T, Any],
        target: str | os.PathLike[str],
        max_bytes: int | str | None = None,
        *,
        type: type[T],
        any_keys: bool,
        **options: Unpack[CacheOptions],
    ) -> None: ...
    @overload
    def __init__(
        self,
        target: str | os.PathLike[str],
        max_bytes: int | str | None = None,
        *,
        type: object = None,
        any_keys: Literal[False] = False,
        **options: Unpack[CacheOptions],
    ) -> None: ...
    @overload
    def __init__(
        self: Cache[Any, Any],
        target: str | os.PathLike[str],
        max_bytes: int | str | None = None,
        *,
        type: object = None,
        any_keys: bool,
        **options: Unpack[CacheOptions],
    ) -> None: ...
    def __init__(
        self,
        target: str | os.PathLike[str],
        max_bytes: int | str | None = None,
        *,
        namespace: str | None = None,
        type: Any = None,
        any_keys: bool = False,
        pickle: bool = False,
        encoder: Coder | None = None,
        decoder: Coder | None = None,
        floats: bool = False,
        **options: Any,
    ) -> None:
        coding_for(type, encoder, decoder, pickle=pickle, floats=floats)  # fail before a folder is created
        self._max_bytes = _checked_size(max_bytes)
        if "max_size" in options and max_bytes is None:
            raise no_effect(
                "max_size",
                "on the size of the cache, only on the number of connections; "
                "use max_bytes to limit the size, with or without max_size",
            )
        if options.pop("max_value_bytes", None) is not None:
            raise no_effect("max_value_bytes", "on a cache, which allows values of up to 16 MiB")
        refuse_unused(parse_target(target), options)
        url_namespace = None if namespace else parse_target(target).namespace
        namespace = namespace or url_namespace or "cache"
        self._may_create = not url_namespace or "cache" in url_namespace.lower()
        if os.fspath(target) == MEMORY:
            options.setdefault("max_size", 1)
        with options_of("kvql.Cache", options):
            pool = _open_pool(target, namespace, options)
        try:
            super().__init__(
                pool,
                namespace,
                type=type,
                any_keys=any_keys,
                pickle=pickle,
                encoder=encoder,
                decoder=decoder,
                floats=floats,
            )
        except BaseException:
            pool.close()
            raise

    def __getstate__(self) -> tuple[Any, ...]:
        return self._home.max_bytes, super().__getstate__()

    def __setstate__(self, state: tuple[Any, ...]) -> None:
        has_limit = isinstance(state[0], int)  # the pickles of 0.6.0 have none
        super().__setstate__(state[1] if has_limit else state)
        if has_limit:
            self._home.max_bytes = state[0]

    def _set_up(self, *arguments: Any, **more: Any) -> None:
        super()._set_up(*arguments, **more)
        backend = self._kvql_backend
        backend.stay_independent()
        self._home = Namespace(backend, self._namespace)
        self._claims = (QuickClaims if backend.syncs_lazily else Claims)(backend, self._namespace)
        self._names = FunctionNames(None if backend.target.kind == "memory" else (backend.location, self._namespace))

    def _kvql_parts(self) -> tuple[Backend, Namespace, Claims]:
        """Return the objects with which a memoized function works."""
        return self._kvql_backend, self._home, self._claims

    def _create_namespace(self) -> None:
        self._kvql_adapt_to((), Holder.CACHE)
        self._home.may_create = self._may_create
        self._home.open_unless_damaged(self._max_bytes)
        self._home.may_create = True  # it is a cache, so it can be created again if it is lost

    # ── the dict: it raises the error of a lost cache, and creates the cache again for the next operation ─────────

    def _stored(self, key: str) -> Any:
        try:
            return Store._stored(self, key)
        except errors.DatabaseError as e:
            if not self._kvql_backend.holds_connection:
                self._home.recover(e)
            raise

    def _call(self, work: Callable[..., T], *arguments: Any, writes: bool = True) -> T:
        if self._kvql_backend.holds_connection:
            return self._kvql_backend.run(work, *arguments, writes=writes)
        try:
            if not writes:
                return self._kvql_backend.run(work, *arguments, writes=False)
            result: T = self._kvql_backend.run(lambda connection: if_present(connection, work, *arguments))
        except errors.DatabaseError as e:
            self._home.recover(e)
            if not writes or e.sqlstate != errors.NO_SUCH_NAMESPACE:
                raise
            return self._kvql_backend.run(work, *arguments)
        return result

    def transaction(self, *, read_only: bool = False, retries: int = 0) -> Attempts[Connection]:
        if not (read_only or self._kvql_backend.is_in_block):
            with suppress(errors.Error):  # this creates a dropped namespace; the transaction reports other errors
                self._rows("HAS ?", ["any"], writes=False)
        return super().transaction(read_only=read_only, retries=retries)

    def _remove_pair(self, key: K, returned: str, condition: str = "") -> list[Row]:
        rows = super()._remove_pair(key, returned, condition)
        delete = f"DELETE FROM {self._name} WHERE key"
        if isinstance(key, SpeltKey):
            rows += self._value_rows(f"{delete} = ? RETURNING {returned}", [key.usual])
            rows += self._value_rows(f"{delete} LIKE ? RETURNING {returned}", [pattern_of(key.usual + SPELLING)])
        elif isinstance(key, str) and "(" in key:  # another application may have spelt out the key of a call
            versions = pattern_of(key + SPELLING).removesuffix("%") + "_" * 24
            rows += self._value_rows(f"{delete} LIKE ? RETURNING {returned}", [versions])
        return rows[:1]

    # ── the cache ─────────────────────────────────────────────────────────────────────────────────────────────────

    def stats(self) -> dict[str, int]:
        """Return the number of ``hits``, ``misses`` and ``evictions``.

        The counts cover the whole server, or only this process in embedded mode.
        """
        try:
            rows = self._rows(f"DESCRIBE {self._name}", writes=False)
        except errors.Error as e:
            if e.sqlstate != errors.NO_SUCH_NAMESPACE:
                raise
            return {}
        return {name: int(count) for kind, name, count in rows if kind == "cache"}

    def memoize(
        self,
        ttl: float | timedelta | None = None,
        *,
        name: str | None = None,
        ignore: Iterable[str] = (),
        key: Callable[..., object] | None = None,
        type: object = None,
        wait: float | timedelta | None = None,
    ) -> Decorator:
        """Return a decorator that caches the results of a function or coroutine function for ``ttl`` seconds.

        **Arguments** can be plain data, times, paths, enums, dataclasses, pydantic models and NumPy arrays. ``1``,
        ``1.0`` and ``True`` count as different arguments, and so do dicts in different orders. Two models differ if
        only one of them has set a field explicitly. Any other type raises ``TypeError``. To avoid this, list the
        parameter in ``ignore``, or pass a ``key`` function that takes the same arguments and returns something that
        identifies the call. The decorated function's ``cache_key`` method returns the key for a call.

        **The function** is identified by its module or script, its name, its code, and the plain data that it has
        captured. Each call checks whether other code has changed that data, which takes longer if there is a lot of it.
        Globals and their code aren't included. If the function is bound to another kind of object, or has captured one,
        you must pass a ``key`` function that covers that object (``TypeError``). You get a warning if captured data
        differs from the previous run of the same code.

        Changes that the function itself makes to captured data, such as ``calls.append(item)``, don't invalidate its
        results. KVQL can't tell them from another thread's changes during the call, so keep such counters apart from
        your settings.

        Pass ``name`` to start the keys with a fixed name, so that another application can remove results with
        ``delete``. The code and the captured data still count, except for the current time in a decorator.

        **Results** that are too large, or that would come back as a different type, are returned without being cached,
        and you get a warning. For your own classes, pass ``type`` as you would to ``kvql.open``, or create the cache
        with ``pickle=True``. A stored result whose fields differ from those of ``type`` is a miss. Exceptions are never
        cached.

        **Concurrent callers** that miss the same key wait for one of them to compute the result, even across processes.
        They warn after waiting for 30 seconds. A caller stops waiting and computes the result itself after ``wait``
        seconds, after two other callers have failed, in a deadlock, or inside a transaction. With ``sync="interval"``,
        a function that usually takes less than a millisecond may run once in each process.

        **Cache failures** are treated as misses, with a single warning. A deleted folder or namespace is recreated with
        its size limit, but damaged files are left alone. If the server is unreachable, only the first calls wait for
        it, for up to the cache's ``timeout`` (30 seconds by default). Dictionary methods and transactions still raise
        errors.

        **Privileges.** Memoizing also creates and writes to helper namespaces, whose privileges follow those on the
        cache. If you can't create or write to them, results are still cached, under keys that include a digest of the
        code. Their names start with the cache's name. Only copy or drop them together with the cache.

        All these warnings are of the class ``CacheWarning``, except for the ``ResultWarning`` about captured data that
        has changed.
        """
        if callable(cast(object, ttl)):
            raise TypeError("memoize requires parentheses: @cache.memoize()")
        period = duration(ttl)
        if period is not None and period < timedelta(milliseconds=1):
            raise errors.error(errors.INVALID, f"invalid ttl={ttl!r}", hint="pass at least a millisecond, or None")
        ignored = frozenset([ignore] if isinstance(ignore, str) else ignore)
        if key is not None and (not callable(cast(object, key)) or inspect.iscoroutinefunction(key)):
            raise TypeError(f"key must be a regular (non-async) function, not {key!r}")
        if key is not None and ignored:
            raise TypeError("pass only one of key= and ignore=")
        wait_s = limit_of(wait)
        coding = self._coding_of_results(type)

        def decorate(function: Callable[..., Any]) -> Any:
            has_defaults_in_keys = key is None and has_true_signature(function)
            bound = inspect.unwrap(getattr(function, "__func__", function)) if has_defaults_in_keys else None
            traits = Traits(function, bound, self)
            if key is None:
                refuse_unknown_objects(traits.unknown, name or traits.plain_name)
            identity = named(name, traits, coding, key) if name else self._names.identify(function, traits, coding, key)
            keys = CallKeys(function, identity.name, ignored, key, identity.version)
            return wrap(function, Function(self, identity, keys, coding, period, wait_s, Captures(traits.variables())))

        return decorate

    def _coding_of_results(self, kind: object) -> Coding:
        # the dict could not read such results
        if kind is not None and self._has_decoder and self._value_encoding in ("", PICKLE):
            raise TypeError("memoize(type=…) cannot be used on a cache opened with pickle=True, encoder= or decoder=")
        return self._kvql_coding_for(kind).at(Place(Holder.RESULT, self._namespace))

    def close(self) -> None:
        self._claims.close()
        super().close()

    def __enter__(self) -> Self:
        return self


def _open_pool(target: str | os.PathLike[str], namespace: str, options: dict[str, Any]) -> ConnectionPool:
    """Return a pool. If the store is damaged, return one without connections, which tries again when it is used."""
    try:
        return ConnectionPool(target, namespace=namespace, autocommit=True, **options)
    except errors.DatabaseError as e:
        if e.sqlstate != errors.CORRUPTED:
            raise
    pool = ConnectionPool(target, namespace=namespace, autocommit=True, **(options | {"min_size": 0}))
    pool._min_size = options.get("min_size", 1)  # for the time after a repair
    return pool


def _checked_size(max_bytes: int | str | None) -> int | None:
    if max_bytes is None:
        return None
    limit = parse_size(max_bytes) if type(max_bytes) is str else max_bytes
    if type(limit) is not int or limit <= 0:
        hint = 'pass a positive integer, or a string such as "100MB"'
        raise errors.error(errors.INVALID, f"invalid max_bytes={max_bytes!r}", hint=hint)
    return limit
