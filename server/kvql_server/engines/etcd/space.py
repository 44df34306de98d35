"""Refuse writes before the database of etcd is full.

When etcd reaches its quota, it refuses every write until an operator has made room: the store could then not even be
opened, because this needs a lease. So the log stops growing early enough for one more checkpoint. Reads go on.

etcd keeps replaced data until it is compacted, so the faster a store is written, the less of it fits.
"""

from __future__ import annotations

import errno
import logging
import sys
from typing import Final

from kvql_server.engines.etcd import etcd_pb2 as pb
from kvql_server.engines.etcd.address import quota_of
from kvql_server.engines.etcd.cluster import PATIENCE_S, Cluster

_log: Final = logging.getLogger(__name__)

_PATIENCE_S: Final = 1.0
_USABLE: Final = 0.95
"""The part of the quota that the stores may use. The rest is for leases, and for servers that open a full store."""
_SPARE: Final = 4 << 20
"""The space, in bytes, that stays free when the log stops growing. The next checkpoint needs a new log file."""


class Space:
    """Knows how much of etcd's quota is left.

    Only the size of etcd's file counts: removed data makes it no smaller, and stays in it until etcd is compacted.
    """

    def __init__(self, cluster: Cluster, quota_bytes: int) -> None:
        self._cluster = cluster
        self._quota_bytes = quota_bytes
        self.sizes: dict[bytes, int] = {}
        """The size of each file of this store. The next checkpoint may need as much again."""
        self.saved: dict[bytes, int] = {}
        """The number of bytes by which some of these files are smaller in etcd, because they are compressed there."""
        self.reserved: dict[bytes, int] = {}
        """The size that some of these files may reach without another check."""
        self._left = 0
        self._is_known = False
        self._status = pb.StatusResponse()
        self._is_hidden = False
        """Whether etcd does not let this user see its size."""

    @property
    def left(self) -> int:
        """The number of bytes that the log can still grow, when etcd was asked last."""
        sizes = list(self.sizes.items())  # another thread may add files meanwhile
        # Compression may save less in the next checkpoint than in the log: pairs that are alike may be far apart there.
        return self._left - sum(min(size, 2 * (size - self.saved.get(file, 0))) for file, size in sizes)

    def refresh(self) -> None:
        """Ask etcd for the size of its database. Raises OSError if it has never answered. Later, the last answer counts
        until there is a new one: the thread that renews the lease must not wait."""
        try:
            self._status = self._cluster.status(_PATIENCE_S if self._is_known else PATIENCE_S)
            size, self._is_hidden = self._status.db_size, False
        except PermissionError as e:
            size = self._least_size(e)
        except OSError as e:
            if not self._is_known:
                raise
            _log.warning("cannot determine how much space is left in etcd: %s", e)
            return
        self._is_known = True
        quota = quota_of(self._status.db_size_quota, self._quota_bytes)
        self._left = sys.maxsize if quota is None else int(quota * _USABLE) - size

    def _least_size(self, refusal: OSError) -> int:
        """Return the size that etcd's database has at least, because etcd does not report it."""
        if not self._is_hidden:
            self._is_hidden = True
            _log.warning(
                "cannot determine the size of the etcd database, "
                "so only this store's data is counted and etcd may fill up: %s",
                refusal.strerror,
            )
        return max(self._status.db_size, sum(size - self.saved.get(file, 0) for file, size in list(self.sizes.items())))

    def wrote(self, length: int) -> None:
        """Count bytes that were written after the last :meth:`refresh`."""
        self._left -= length

    def check_log(self, length: int) -> None:
        """Raise OSError if there is no room for ``length`` more bytes of the log, and for the next checkpoint."""
        reserved = list(self.reserved.items())  # the thread of a checkpoint may remove files meanwhile
        unwritten = sum(max(0, end - self.sizes.get(file, 0)) for file, end in reserved)
        self.check_checkpoint(2 * (unwritten + length) + _SPARE)

    def check_extent(self) -> None:
        """Raise OSError if a checkpoint, which is being written, has become so large that it would fill etcd."""
        if self._left < _SPARE:
            raise _full()

    def check_checkpoint(self, more: int = 0) -> None:
        """Raise OSError if there is no room for a checkpoint, and for ``more`` bytes."""
        if more > self.left:
            raise _full()


def _full() -> OSError:
    return OSError(
        errno.ENOSPC, "the etcd database has nearly reached its quota; raise the quota, or compact and defragment etcd"
    )
