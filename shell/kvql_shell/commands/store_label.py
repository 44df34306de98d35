"""The short name of a store that the prompt begins with, so that production and staging look different."""

from __future__ import annotations

import os
from pathlib import PurePath
from typing import Final
from urllib.parse import urlsplit

from kvql.transport.target import PORT
from kvql_shell.config import Target

_LENGTH_MAX: Final = 24
"""The maximum number of characters of a name, a path or a host. A port comes on top of that."""
_REDIS_PORT: Final = 6379


def store_label(target: Target, data_file: str | None = None) -> str:
    """Return the target's name in the configuration file, or else its folder or host. It is empty for ``:memory:``.

    ``data_file`` is the path of the file that was opened in place of a store, as in ``kvql orders.csv``.
    """
    if data_file is not None:
        return _shorten(PurePath(data_file).name)
    if target.name:
        return _shorten(target.name)
    parsed = target.parsed
    match parsed.kind:
        case "memory":
            return ""
        case "server":
            return _host(parsed.place, None if parsed.port == PORT else parsed.port)
        case "redis":
            url = urlsplit(parsed.place)
            if url.scheme == "redis+unix":
                return _path(url.path)
            return _host(url.hostname or "localhost", None if url.port == _REDIS_PORT else url.port)
    return _path(parsed.place)


def _host(host: str, port: int | None) -> str:
    host = _shorten(host)
    if port is None:
        return host
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _path(path: str) -> str:
    """Return as many of the last parts of a path as fit, because ``prod/data`` and ``staging/data`` must differ."""
    path = os.path.normpath(path)
    if os.path.basename(path) in (os.curdir, os.pardir):
        path = os.path.abspath(path)
    if len(path) <= _LENGTH_MAX:
        return path
    *parents, shown = PurePath(path).parts
    while parents and len(longer := os.path.join(parents.pop(), shown)) <= _LENGTH_MAX:
        shown = longer
    return _shorten(shown)


def _shorten(name: str) -> str:
    """Leave out the middle of a long name. Similar names mostly differ at their start or at their end."""
    if len(name) <= _LENGTH_MAX:
        return name
    tail = _LENGTH_MAX // 3
    return f"{name[: _LENGTH_MAX - tail - 1]}…{name[-tail:]}"
