"""The addresses at which others reach this server."""

from __future__ import annotations

import logging
import os
import socket
from typing import Final
from urllib.parse import quote

from kvql_server.engines.store_lock import Lock
from kvql_server.system.config import is_loopback
from kvql_server.system.settings import Settings

_LOG: Final = logging.getLogger("kvql.server")


def local_url(host: str, port: int) -> str:
    """Return the URL with which clients on this machine connect to the server."""
    if port < 0:
        return f"kvql+unix://{quote(os.path.abspath(host))}"
    everywhere = host in ("0.0.0.0", "::") or is_loopback(host, port)
    name = "localhost" if everywhere else f"[{host}]" if ":" in host else host
    return f"kvql://{name}:{port}"


def advertised_url(settings: Settings, host: str, port: int) -> str:
    """Return the URL for those who find the store locked. They are on this machine, unless the store is in etcd
    or MongoDB."""
    if settings.in_etcd or settings.in_mongodb:
        if settings.advertise:
            return f"kvql://{settings.advertise}"
        if host in ("0.0.0.0", "::"):
            return f"kvql://{socket.gethostname()}:{port}"
    return local_url(host, port)


def announce(lock: Lock, url: str, command: str = "") -> None:
    """Store the server's URL beside the data, and the shell command that connects to it. If another program finds the
    store locked, its error message shows them."""
    try:
        lock.announce(url, command)
    except OSError as e:
        _LOG.warning("cannot store the server's address: %s", e.strerror or e)
