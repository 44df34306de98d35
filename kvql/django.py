"""A backend for Django's cache framework: ``"BACKEND": "kvql.django.Cache"``.

``LOCATION`` is a folder, the URL of a server or ``:memory:``. ``OPTIONS`` are the arguments of ``kvql.Cache``.
"""

from __future__ import annotations

import atexit
import os
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final, TypeVar, cast

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache
from django.core.exceptions import ImproperlyConfigured

from kvql import errors
from kvql._sync.upserts import upsert_all
from kvql.cache.invalidation import StaleKeys, delete_keys, seen_revision, try_to_delete
from kvql.cache.namespace import is_loss
from kvql.cache.store import Cache as Pairs
from kvql.mapping.coding import pickled, unpickled
from kvql.mapping.options import no_effect
from kvql.mapping.pairs import catch_up
from kvql.transport.target import parse_target
from kvql.values.limits import INTEGER_MAX, INTEGER_MIN

T = TypeVar("T")
_LONGEST_S: Final = 50 * 365 * 86_400
_opened: Final[dict[str, Pairs[Any, Any]]] = {}
"""Django makes a backend for each thread and task. Those with the same settings share their connections."""
_stale_keys: Final[dict[str, StaleKeys]] = {}
_DAMAGED: Final = object()


class Cache(BaseCache):  # type: ignore[misc]  # Django has no annotations
    """Values are pickled, as in Django's own backends. The default namespace is ``django``.

    Use the option ``max_bytes`` instead of ``MAX_ENTRIES`` and ``CULL_FREQUENCY``.

    ``set_many`` and ``delete_many`` write up to 1,000 keys in each commit. If one value in ``set_many`` is rejected,
    the values before it are stored, and the remaining keys are deleted.

    If ``set`` fails, the old value is deleted before the error is raised. If the server is unreachable, this process
    deletes the key before its next operation instead, unless someone has written it since. It remembers up to 100,000
    such keys.

    While the cache is damaged, reads are misses, ``add`` returns False, ``set_many`` returns all its keys as failed,
    and ``clear`` does nothing.
    """

    def __init__(self, location: str | os.PathLike[str], params: Mapping[str, Any]) -> None:
        super().__init__(params)
        if not isinstance(location, str | os.PathLike) or not location:
            raise ImproperlyConfigured(
                "the LOCATION of kvql.django.Cache must be a single folder, a single URL or :memory:"
            )
        self._location = location
        self._options: dict[str, Any] = dict(params.get("OPTIONS", {}))
        if not parse_target(location).namespace:  # otherwise kvql.Cache uses that one, and warns if it creates it
            self._options.setdefault("namespace", "django")
        for name in ("MAX_ENTRIES", "CULL_FREQUENCY"):
            if self._options.pop(name, None) is not None:
                raise no_effect(name, "in kvql.django.Cache; set max_bytes instead")
        self._settings = repr((location, sorted(self._options.items())))
        self.__stale = _stale_keys.setdefault(self._settings, StaleKeys())

    def __open(self) -> Pairs[Any, Any]:
        pairs = _opened.get(self._settings)
        if pairs is None:
            made: Pairs[Any, Any] = Pairs(
                self._location, any_keys=True, encoder=_encode, decoder=_decode, **self._options
            )
            pairs = _opened.setdefault(self._settings, made)
            if pairs is made:
                atexit.register(_close, self._settings)
            else:
                made.close()
        return pairs

    def _run(self, work: Callable[[Pairs[Any, Any]], T], if_damaged: Any = None) -> T:
        """Return ``work(pairs)``. If the cache is damaged, warn once and return ``if_damaged`` instead."""
        pairs = self.__open()
        if not (pairs._home.is_damaged and pairs._home.absence()):
            try:
                if self.__stale:
                    _retry_after_loss(pairs, self.__stale.delete)
                return _retry_after_loss(pairs, work)
            except errors.DatabaseError as e:
                if e.sqlstate != errors.CORRUPTED:
                    raise
                pairs._home.warn(e.message)
        return cast("T", if_damaged)

    def __replace(self, keys: Collection[str], work: Callable[[Pairs[Any, Any]], T]) -> T | None:
        """Run ``work``, which overwrites or deletes ``keys``. If it fails, don't let their old values survive.

        Django's memcached backend does the same, because callers such as ``cached_db`` sessions only log the error.
        Return None if the cache is damaged.
        """
        try:
            result = self._run(work, _DAMAGED)
        except Exception as e:
            if isinstance(e, errors.Error) and is_loss(e):
                self.__defer(keys)  # a second attempt to reach a lost server would double the caller's wait
            else:
                self.__invalidate(keys)
            raise
        if result is not _DAMAGED:
            return result
        self.__invalidate(keys)
        return None

    def __invalidate(self, keys: Collection[str]) -> None:
        """Delete the keys now if possible, and otherwise before the next operation."""
        with suppress(errors.Error):
            if self._run(lambda pairs: try_to_delete(pairs, list(keys)), _DAMAGED) is not _DAMAGED:
                return
        self.__defer(keys)

    def __defer(self, keys: Collection[str]) -> None:
        pairs = _opened.get(self._settings)
        self.__stale.add(keys, 0 if pairs is None else seen_revision(pairs))

    def __overrides(self, name: str) -> bool:
        """Return whether a subclass replaces a method, for example to encrypt values. A batch must not bypass it."""
        return getattr(type(self), name) is not getattr(Cache, name)

    def _ttl(self, timeout: Any) -> timedelta | None:
        """Return None for a pair that never expires, and zero for one that expires at once."""
        seconds = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        if seconds is None or seconds > _LONGEST_S:
            return None
        return timedelta(seconds=seconds if seconds >= 0.001 else 0)

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        text = self.make_and_validate_key(key, version)
        return self._run(lambda pairs: pairs.get(text, default), default)

    def has_key(self, key: Any, version: int | None = None) -> bool:
        text = self.make_and_validate_key(key, version)
        return self._run(lambda pairs: text in pairs, False)

    def set(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        text = self.make_and_validate_key(key, version)
        ttl = self._ttl(timeout)
        if ttl == timedelta():
            self.__replace([text], lambda pairs: pairs.delete(text))
        else:
            self.__replace([text], lambda pairs: pairs.set(text, value, ttl))

    def set_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        """Store many values with few commits. Return the keys that weren't stored because the cache is damaged.

        If a subclass overrides ``set``, use Django's loop instead, which never reports such keys."""
        if self.__overrides("set"):
            return list(super().set_many(data, timeout, version))
        values = {self.make_and_validate_key(key, version): value for key, value in data.items()}
        ttl = self._ttl(timeout)
        if not values or ttl == timedelta():
            self.__delete_many(list(values))
            return []
        try:
            is_stored = self.__replace(values, lambda pairs: _set_many(pairs, values, ttl))
        except Exception as e:
            if isinstance(e, errors.Error) and is_loss(e):
                raise
            # All the keys have been deleted. As in Django's base class, those before the failing one are stored.
            for key, value in data.items():
                self.set(key, value, timeout, version)
            return []
        return [] if is_stored else list(data)

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        text = self.make_and_validate_key(key, version)
        ttl = self._ttl(timeout)
        if ttl == timedelta():
            self.__catch_up()
            return self._run(lambda pairs: text not in pairs, False)
        return self._run(lambda pairs: pairs.add(text, value, ttl), False)

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        text = self.make_and_validate_key(key, version)
        ttl = self._ttl(timeout)
        if ttl == timedelta():
            return bool(self.__replace([text], lambda pairs: pairs.delete(text)))
        return self._run(lambda pairs: pairs.touch(text, ttl), False)

    def delete(self, key: Any, version: int | None = None) -> bool:
        text = self.make_and_validate_key(key, version)
        return bool(self.__replace([text], lambda pairs: pairs.delete(text)))

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        if self.__overrides("delete"):
            super().delete_many(keys, version)
        else:
            self.__delete_many([self.make_and_validate_key(key, version) for key in keys])

    def __delete_many(self, texts: list[str]) -> None:
        if texts:
            self.__replace(texts, lambda pairs: delete_keys(pairs, texts))

    def incr(self, key: Any, delta: Any = 1, version: int | None = None) -> Any:
        text = self.make_and_validate_key(key, version)
        total = self._run(lambda pairs: _increment(pairs, text, delta), _DAMAGED)
        if total is _DAMAGED:
            raise ValueError(f"key {text!r} not found")
        return total

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        wanted = {self.make_and_validate_key(key, version): key for key in keys}
        found = self._run(lambda pairs: pairs.get_many(wanted), {})
        return {wanted[text]: value for text, value in found.items()}

    def clear(self) -> None:
        self._run(lambda pairs: pairs.clear())

    # Django's own versions of these decide from a read what to write, so that read must not lag
    def get_or_set(self, key: Any, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> Any:
        self.__catch_up()
        return super().get_or_set(key, default, timeout, version)

    def incr_version(self, key: Any, delta: int = 1, version: int | None = None) -> Any:
        self.__catch_up()
        return super().incr_version(key, delta, version)

    async def aget_or_set(
        self, key: Any, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> Any:
        await sync_to_async(self.__catch_up)()
        return await super().aget_or_set(key, default, timeout, version)

    async def aincr_version(self, key: Any, delta: int = 1, version: int | None = None) -> Any:
        await sync_to_async(self.__catch_up)()
        return await super().aincr_version(key, delta, version)

    def __catch_up(self) -> None:
        """Leave it to the next read to report a failure, because a subclass may handle that in its ``get``."""
        pairs = _opened.get(self._settings)  # the first read on a new connection is exact anyway
        if pairs is not None and pairs._kvql_backend.is_remote:
            with suppress(errors.OperationalError):
                pairs._call(catch_up, writes=False)

    # Django's own versions of these take several steps
    async def aincr(self, key: Any, delta: Any = 1, version: int | None = None) -> Any:
        return await sync_to_async(self.incr)(key, delta, version)

    async def aget_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        return await sync_to_async(self.get_many)(keys, version)

    async def aset_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        if self.__overrides("aset"):
            for key, value in data.items():
                await self.aset(key, value, timeout=timeout, version=version)
            return []
        return await sync_to_async(self.set_many)(data, timeout, version)

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        if self.__overrides("adelete"):
            for key in keys:
                await self.adelete(key, version=version)
        else:
            await sync_to_async(self.delete_many)(keys, version)


def _retry_after_loss(pairs: Pairs[Any, Any], work: Callable[[Pairs[Any, Any]], T]) -> T:
    """Return ``work(pairs)``. Run it again if it has failed because the cache was lost, and the cache is back."""
    try:
        return work(pairs)
    except errors.DatabaseError as e:
        has_recovered = is_loss(e) and not pairs._home.absence()
        # a write with an unknown outcome may have happened, unless the cache is a new and empty one
        if not has_recovered or (e.sqlstate == errors.OUTCOME_UNKNOWN and not _is_empty(pairs)):
            raise
    return work(pairs)


def _is_empty(pairs: Pairs[Any, Any]) -> bool:
    pairs._call(catch_up, writes=False)
    return not pairs


def _set_many(pairs: Pairs[Any, Any], values: Mapping[str, Any], ttl: timedelta | None) -> bool:
    rows = [(pairs._stored_key(key), _encode(value)) for key, value in values.items()]
    pairs._call(upsert_all, rows, ttl)
    return True


def _increment(pairs: Pairs[Any, Any], key: str, delta: Any) -> Any:
    """Add atomically, and keep the time to live."""
    if _is_small_int(delta):
        update = f"UPDATE {pairs._name} SET value = value + ?2 WHERE key = ?1 AND typeof(value) = 'INTEGER'"
        with suppress(errors.DataError):  # the sum needs more than 64 bits
            for (total,) in pairs._rows(f"{update} RETURNING value", [pairs._stored_key(key), delta]):
                return total

    def add_in_python(_: object) -> Any:
        if key not in pairs:
            raise ValueError(f"key {key!r} not found")
        total = pairs[key] + delta
        pairs._rows(f"UPDATE {pairs._name} SET value = ?2 WHERE key = ?1", [pairs._stored_key(key), _encode(total)])
        return total

    return pairs._kvql_atomically(add_in_python)


def _is_small_int(value: object) -> bool:
    return type(value) is int and INTEGER_MIN <= value <= INTEGER_MAX


def _encode(value: Any) -> Any:
    return value if _is_small_int(value) else pickled(value)


def _decode(stored: Any) -> Any:
    return stored if type(stored) is int else unpickled(stored)


def _close(settings: str) -> None:
    if (pairs := _opened.pop(settings, None)) is not None:
        pairs.close()
