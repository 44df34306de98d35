"""The options of ``kvql.open``, ``kvql.aio.open`` and ``kvql.Cache``: their types, and errors for useless ones."""

from __future__ import annotations

import os
from collections.abc import Mapping
from datetime import timedelta
from typing import Any, TypedDict

from kvql import errors
from kvql.client.opening import ConnectOptions, PoolOptions
from kvql.mapping.values import Coder
from kvql.transport.target import Target
from kvql.values.limits import LARGE_VALUE_BYTES_MAX


class ValueOptions(TypedDict, total=False):
    """Like the next three, this lacks ``type`` and ``any_keys``, by which the overloads differ."""

    pickle: bool
    encoder: Coder | None
    decoder: Coder | None
    floats: bool


class AioOptions(ValueOptions, ConnectOptions, total=False):
    timeout: float


class CacheOptions(AioOptions, PoolOptions, total=False):
    min_size: int
    max_size: int


class OpenOptions(CacheOptions, total=False):
    replica: bool | str | os.PathLike[str]
    max_stale: float | timedelta | None
    max_bytes: int


def take_value_limit(target: Target, options: dict[str, Any]) -> int | None:
    """Return the option ``max_value_bytes`` as a number. Remove it from ``options`` unless the store is embedded."""
    given = options.get("max_value_bytes")
    if given is None:
        return None
    from kvql.values.sizes import parse_size

    size = parse_size(given) if type(given) is str else given
    if type(size) is not int or not 0 < size <= LARGE_VALUE_BYTES_MAX:
        hint = 'pass a number of bytes, or a string such as "5MB"; the maximum is "16MB"'
        raise errors.error(errors.INVALID, f"invalid max_value_bytes={given!r}", hint=hint)
    if target.kind not in ("folder", "memory"):
        del options["max_value_bytes"]
    return size


def no_effect(option: str, reason: str) -> ValueError:
    return ValueError(f"{option} has no effect {reason}")


def refuse_unused(target: Target, options: Mapping[str, Any]) -> None:
    """Raise ValueError for an option of a connection that this kind of target would ignore."""
    if target.kind in ("folder", "memory"):
        for name in ("user", "password", "ca", "insecure"):
            if options.get(name):
                raise no_effect(name, "without a server")
    if target.kind == "memory" and options.get("sync", "always") != "always":
        raise no_effect("sync", "on :memory:")
