"""Remember where a server has had a store, so that a missing store isn't mistaken for a first start.

The record is kept beside the certificates, because it must survive when the store's disk isn't mounted. Each location
has its own file there, so servers that share the folder never overwrite each other's records.
"""

from __future__ import annotations

import hashlib
import logging
import os
import re
from pathlib import Path
from typing import Final

from kvql_server.system.settings import Settings

_LOG: Final = logging.getLogger("kvql.server")
_FOLDER: Final = ".stores"
_URL: Final = re.compile(r"([^:]*)://(?:[^/?#]*@)?([^/?#]*)([^?#]*)")


def _locations(settings: Settings) -> set[str]:
    """Return the spellings of the store's location. A cluster has one for each host, because members can change."""
    if url := _URL.match(settings.engine):
        scheme, hosts, path = url.groups()
        return {f"{scheme}://{host}/{path.strip('/')}" for host in hosts.split(",")}
    if settings.engine == "hashtable":
        return {os.path.abspath(settings.data), os.path.realpath(settings.data)}
    return set()


def _file(settings: Settings, location: str) -> Path:
    return Path(settings.certs, _FOLDER, hashlib.sha256(os.fsencode(location)).hexdigest()[:16])


def has_existed(settings: Settings) -> bool:
    """Return whether a server with these certificates has had a store at this location."""
    return any(os.path.exists(_file(settings, location)) for location in _locations(settings))


def remember(settings: Settings) -> None:
    """Record that the store exists. A failure is only logged, because the folder may be read-only."""
    try:
        for location in _locations(settings):
            file = _file(settings, location)
            if not file.exists():
                Path(settings.certs).mkdir(mode=0o700, parents=True, exist_ok=True)
                file.parent.mkdir(exist_ok=True)
                file.write_bytes(os.fsencode(f"{location}\n"))
    except OSError as e:
        if settings.create_store is None:
            _LOG.warning(
                "cannot record the store's location in %s (%s); pass --no-create, so that the server never replaces a "
                "missing store with an empty one",
                settings.certs,
                e.strerror,
            )
