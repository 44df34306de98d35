"""Write a whole store into etcd, such as a copy of a folder.

No server can see the files before all are complete. If this process is killed, the next one that locks the store
deletes what was written.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from typing import Any, Final

from kvql_server.engines.disk import manifest
from kvql_server.engines.etcd.cluster import Cluster, delete, put
from kvql_server.engines.etcd.files import EtcdFile, EtcdFiles
from kvql_server.engines.etcd.leadership import REST, Leadership

_TOGETHER: Final = 60
"""The number of files that get their names at once. etcd accepts 128 operations in a transaction."""


class _NewFile(EtcdFile):
    """A file of a copy. Raises OSError before there is too little space for the next checkpoint."""

    def _send(self) -> None:
        self._files.space.check_checkpoint()
        super()._send()


class NewStore(EtcdFiles):
    """The files of a store that does not exist yet. Call ``lock`` first, and ``publish`` at the end."""

    def __init__(self, cluster: Cluster, prefix: bytes, *, lease_s: int, quota_bytes: int) -> None:
        super().__init__(cluster, prefix, lease_s=lease_s, quota_bytes=quota_bytes)
        self._made: dict[str, bytes] = {}
        """The id of each file, by its name."""

    def lock(self, folder: str) -> Leadership:
        """Lock the store. Raises FileExistsError if it has files already."""
        lock = super().lock(folder)
        if super().names(folder):
            lock.release()
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), folder)
        return lock

    def names(self, folder: str) -> list[str]:
        return sorted(self._made)

    def create(self, path: str) -> EtcdFile:
        file = os.urandom(8).hex().encode()
        # a file without a name counts as removed, so that the next server deletes it
        self.write(REST, put(self.mark(file), b""))
        self._made[os.path.basename(path)] = file
        return _NewFile(self, file, path, size=0)

    def rename(self, path: str, new_path: str) -> None:
        self._made[os.path.basename(new_path)] = self._made.pop(os.path.basename(path))

    def _existing(self, path: str) -> bytes:
        if (file := self._made.get(os.path.basename(path))) is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return file

    def publish(self) -> None:
        """Give all files their names. From now on, a server can open the store."""
        # servers refuse files without MANIFEST, so this one is the last
        names = sorted(self._made, key=lambda name: name == manifest.NAME)
        for at in range(0, len(names), _TOGETHER):
            self.write(REST, *self._naming(names[at : at + _TOGETHER]))
        self._made.clear()

    def _naming(self, names: list[str]) -> Iterator[Any]:
        for name in names:
            yield put(self._name(name), self._made[name])
            yield delete(self.mark(self._made[name]))

    def discard(self) -> None:
        """Delete what was written, unless it is published."""
        for file in self._made.values():
            self._erase(file)
        self._made.clear()
