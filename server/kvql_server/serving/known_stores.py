"""Remember where a server has had a store, so that a missing store isn't mistaken for a first start.

The record is kept beside the certificates, because it must survive when the store's disk isn't mounted. Each location
has its own file there, so servers that share the folder never overwrite each other's records.

A server in a cluster also leaves a record for its data folder, which identifies the server even if the URL is mistyped
or forgotten. That record names the cluster's store, and any store that was left behind in the folder.
"""

from __future__ import annotations

import hashlib
import logging
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from kvql_server.engines import opening
from kvql_server.system.settings import Settings

_LOG: Final = logging.getLogger("kvql.server")
_FOLDER: Final = ".stores"
_URL: Final = re.compile(r"([^:]*)://(?:[^/?#]*@)?([^/?#]*)([^?#]*)")


class ClusterStore(NamedTuple):
    """The store in etcd or MongoDB that a server used last."""

    url: str
    """Its URL, without a login or options."""
    left_behind: str
    """The ID of the store that was in the data folder at that time, or ""."""


def _folders(settings: Settings) -> set[str]:
    return {os.path.abspath(settings.data), os.path.realpath(settings.data)}


def _locations(settings: Settings) -> set[str]:
    """Return the spellings of the store's location. A cluster has one for each host, because members can change."""
    if url := _URL.match(settings.engine):
        scheme, hosts, path = url.groups()
        return {f"{scheme}://{host}/{path.strip('/')}" for host in hosts.split(",")}
    if settings.engine == "hashtable":
        return _folders(settings)
    return set()


def _file(settings: Settings, location: str) -> Path:
    return Path(settings.certs, _FOLDER, hashlib.sha256(os.fsencode(location)).hexdigest()[:16])


def has_existed(settings: Settings) -> bool:
    """Return whether a server with these certificates has had a store at this location."""
    return any(os.path.exists(_file(settings, location)) for location in _locations(settings))


def has_started(settings: Settings) -> bool:
    """Return whether a server with these certificates and this data folder has had a store anywhere."""
    return any(os.path.exists(_file(settings, folder)) for folder in _folders(settings))


def last_in_cluster(settings: Settings) -> ClusterStore | None:
    """Return the store that the server with this data folder used last, unless that was the folder itself."""
    for folder in _folders(settings):
        with suppress(OSError):
            url, _, left_behind = os.fsdecode(_file(settings, folder).read_bytes()).partition("\n")
            if _URL.match(url):
                return ClusterStore(url, left_behind.strip())
    return None


def _records(settings: Settings) -> dict[str, str]:
    """Return the content of the record for each location."""
    records = {location: f"{location}\n" for location in _locations(settings)}
    if url := _URL.match(settings.engine):
        scheme, hosts, path = url.groups()
        content = f"{scheme}://{hosts}{path}\n{opening.store_in(settings.data)}\n"
        records |= dict.fromkeys(_folders(settings), content)
    return records


def remember(settings: Settings) -> None:
    """Record that the store exists. A failure is only logged, because the folder may be read-only."""
    try:
        for location, text in _records(settings).items():
            file = _file(settings, location)
            content = os.fsencode(text)
            if not file.exists() or file.read_bytes() != content:
                Path(settings.certs).mkdir(mode=0o700, parents=True, exist_ok=True)
                file.parent.mkdir(exist_ok=True)
                file.write_bytes(content)
    except OSError as e:
        if settings.create_store is None:
            _LOG.warning(
                "cannot record the store's location in %s (%s); pass --no-create, so that the server never replaces a "
                "missing store with an empty one",
                settings.certs,
                e.strerror,
            )
