"""The options of ``kvql.open``, ``kvql.aio.open`` and ``kvql.Cache``: their types, and warnings for useless ones."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import timedelta
from typing import Any, TypedDict

from kvql import errors
from kvql.client.opening import ConnectOptions, PoolOptions
from kvql.mapping.values import Coder
from kvql.transport.target import Target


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
    replica: bool
    max_stale: float | timedelta | None
    max_bytes: int


def warn_of_no_effect(option: str, reason: str) -> None:
    from kvql.support.warning import advise

    advise(errors.DoubtWarning(f"{option} has no effect {reason}"))


def warn_of_unused(target: Target, options: Mapping[str, Any]) -> None:
    """Warn of the options of a connection that this kind of target ignores."""
    if target.kind in ("folder", "memory"):
        for name in ("user", "password", "ca", "insecure"):
            if options.get(name):
                warn_of_no_effect(name, "without a server")
    if target.kind == "memory" and options.get("sync", "always") != "always":
        warn_of_no_effect("sync", "on :memory:")
