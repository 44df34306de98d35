"""Publish that this server is a standby, and how far it has followed the leader. ``kvql-server status`` shows it."""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Callable
from typing import Final

import msgspec

from kvql_server.engines.etcd import etcd_pb2 as pb
from kvql_server.engines.etcd.cluster import Cluster, after, put

_LOGGER_NAME: Final = "kvql_server.engines.etcd.presence"
"""The module's former name, which logging configurations may refer to."""

_log: Final = logging.getLogger(_LOGGER_NAME)

STANDBY: Final = b"standby/"
_EVERY_S: Final = 2.0
_LEASE_S: Final = 10


class Standby(msgspec.Struct, frozen=True):
    """The content of a key under ``standby``."""

    url: str
    revision: int
    """The last commit that the server has read."""
    behind_s: float
    """The time, in seconds, since the server had read all commits."""


class Presence:
    """Writes a key at regular intervals, inside a ``with`` statement. If that fails, nothing else is affected."""

    def __init__(self, cluster: Cluster, prefix: bytes, state: Callable[[], Standby]) -> None:
        self._cluster = cluster
        self._key = prefix + STANDBY + os.urandom(8).hex().encode()
        self._state = state
        self._ended = threading.Event()

    def __enter__(self) -> None:
        threading.Thread(target=self._run, name="kvql-presence", daemon=True).start()

    def __exit__(self, *error: object) -> None:
        self._ended.set()  # the thread then removes the key; nobody waits for this

    def _run(self) -> None:
        lease = 0
        while not self._ended.is_set():
            try:
                if not lease or self._cluster.call("LeaseKeepAlive", pb.LeaseKeepAliveRequest(id=lease)).ttl <= 0:
                    lease = self._cluster.call("LeaseGrant", pb.LeaseGrantRequest(ttl=_LEASE_S)).id
                value = msgspec.json.encode(self._state())
                self._cluster.call("Txn", pb.TxnRequest(success=[put(self._key, value, lease)]))
            except OSError as e:
                _log.debug("cannot register this server as a standby: %s", e)
            self._ended.wait(_EVERY_S)
        try:
            self._cluster.call("LeaseRevoke", pb.LeaseRevokeRequest(id=lease))
        except OSError as e:
            _log.debug("could not release this server's lease, so it will be left to expire: %s", e)


def find_standbys(cluster: Cluster, prefix: bytes) -> list[Standby]:
    """Return the servers that stand by."""
    found = cluster.range(prefix + STANDBY, after(prefix + STANDBY)).kvs
    return [msgspec.json.decode(kv.value, type=Standby) for kv in found]
