"""Warn operators if their etcd endangers the store: by a release with known faults, or because it never removes old
data."""

from __future__ import annotations

import errno
import logging
import threading
import time
from typing import Final

from kvql_server.engines.etcd import etcd_pb2 as pb
from kvql_server.engines.etcd.address import Address
from kvql_server.engines.etcd.cluster import Cluster, put
from kvql_server.engines.etcd.members import EtcdMember, member_state

_log: Final = logging.getLogger(__name__)

_SOUND: Final = {(3, 4): 22, (3, 5): 6}
"""For some releases of etcd, the first version without known faults that lose data
(https://groups.google.com/g/etcd-dev/c/8S7u6NqW6C4). Earlier releases have no such version."""
SEEN: Final = b"seen"
KEPT_S: Final = 3_600
"""etcd should remove old data after a shorter time than this, in seconds."""


def watch(address: Address) -> None:
    """Look now and every hour, in a thread of its own."""
    threading.Thread(target=_look, args=(address,), name="kvql-advice", daemon=True).start()


def _look(address: Address) -> None:
    warn_about_versions(address)
    while True:
        cluster = Cluster([EtcdMember(member, address) for member in address.members])
        try:
            warn_about_compaction(cluster, address.prefix)
        except OSError as e:
            _log.info("cannot determine whether etcd has auto-compaction enabled: %s", e)
        finally:
            cluster.close()
        time.sleep(KEPT_S)


def warn_about_versions(address: Address) -> None:
    """Log a warning for each member of etcd whose version may lose data."""
    for place in address.members:
        version = member_state(place, address).get("version", "")
        if has_faults(version):
            _log.warning("etcd at %s is running version %s, which may lose data; upgrade etcd", place, version)


def has_faults(version: str) -> bool:
    parts = version.partition("-")[0].partition("+")[0].split(".")
    if len(parts) != 3 or not all(part.isdecimal() for part in parts):
        return False
    major, minor, patch = map(int, parts)
    return (major, minor) < min(_SOUND) or patch < _SOUND.get((major, minor), 0)


def warn_about_compaction(cluster: Cluster, prefix: bytes) -> None:
    """Log a warning if etcd still has data that was replaced an hour ago. Its settings cannot be read, so this tries to
    read such data. All servers of a store share the key with the time at which one of them has looked."""
    key = prefix + SEEN
    found = cluster.range(key, b"").kvs
    if found and time.time() < int(found[0].value) + KEPT_S:
        return
    if found and _is_readable(cluster, key, found[0].mod_revision - 1):
        _log.warning(
            "etcd has not compacted its data for an hour; "
            "start etcd with --auto-compaction-retention, or it will eventually fill up"
        )
    cluster.call("Txn", pb.TxnRequest(success=[put(key, b"%d" % time.time())]))


def _is_readable(cluster: Cluster, key: bytes, revision: int) -> bool:
    try:
        cluster.range(key, b"", revision=revision)
    except OSError as e:
        if e.errno != errno.ENODATA:
            raise
        return False
    return True
