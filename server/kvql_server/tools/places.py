"""Find the files of a store, which is in a folder or in etcd."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from kvql_server.engines.disk.file_snapshot import Published
from kvql_server.engines.disk.files import Files, Reader
from kvql_server.engines.disk.os_files import GATEWAYS, OsFiles, OsReader, lock_holder
from kvql_server.engines.disk.program_lock import ProgramLock
from kvql_server.engines.store_lock import Lock
from kvql_server.system import gateway_reports
from kvql_server.tools.store_copy.destinations import EtcdTarget, FolderTarget, Target
from kvql_server.tools.verify.check_store import NoStore

if TYPE_CHECKING:
    from kvql_server.engines import etcd


class Place(Protocol):
    """The place of a store."""

    folder: str
    """The folder, or the URL without options. The paths of all files begin with it."""
    reader: Reader
    """Reads the files. Those in etcd do not change there, even if a server writes to them meanwhile."""
    files: Files

    @property
    def in_use(self) -> bool:
        """Whether a server has opened the store."""

    def lock(self, *, to_change: bool) -> Lock | None:
        """Keep servers from opening the store, and with ``to_change`` also programs. Return None if it can be read
        without a lock. This may replace ``reader``."""

    def state(self) -> dict[str, Any]:
        """Return whether a server has opened the store, and which one."""


class _Folder:
    def __init__(self, folder: str) -> None:
        self.folder = folder
        self.reader: Reader = OsReader()
        self.files: Files = OsFiles()

    @property
    def in_use(self) -> bool:
        return lock_holder(self.folder).held

    def lock(self, *, to_change: bool) -> Lock | None:
        if to_change:
            return self.files.lock(self.folder)
        lock = ProgramLock(self.folder, read_only=True)
        try:
            if not lock.is_alone:
                self.reader = Published(self.reader, lock)
            lock.admit()
        except BaseException:
            lock.release()
            raise
        return lock

    def state(self) -> dict[str, Any]:
        space = OsFiles().space(self.folder)
        return self._users() | ({} if space is None else space.figures())

    def _users(self) -> dict[str, Any]:
        holder = lock_holder(self.folder)
        if not holder.held:
            return {"state": "stopped", "process": None, "url": None}
        try:
            reports = Path(self.folder, GATEWAYS).read_bytes()
        except FileNotFoundError:
            reports = b""
        shown = gateway_reports.shown(reports)
        return {"state": "running", "process": holder.process, "url": holder.url, "gateways": shown}


class _InEtcd:
    def __init__(self, address: etcd.Address, files: etcd.EtcdFiles) -> None:
        self._address = address
        self.folder = address.name
        self.files: Files = files
        self.reader: Reader = files.as_of_now()
        self._etcd = files

    @property
    def in_use(self) -> bool:
        return bool(self._etcd.leader().token)

    def lock(self, *, to_change: bool) -> Lock | None:
        if not to_change:
            return None
        self.reader = self.files  # it must see the changes
        return self.files.lock(self.folder)

    def state(self) -> dict[str, Any]:
        from kvql_server.engines import etcd

        leader = self._etcd.leader()
        return {
            "state": "running" if leader.token else "stopped",
            "process": None,
            "url": leader.url or None,
            "gateways": gateway_reports.shown(self._etcd.gateways()),
            "standbys": [
                {"url": each.url, "revision": each.revision, "behind_s": round(each.behind_s)}
                for each in self._etcd.standbys()
            ],
            "etcd": [etcd.member_state(member, self._address) for member in self._address.members],
        }


def is_url(target: str) -> bool:
    return target.startswith("etcd:")


@contextmanager
def opened(target: str) -> Iterator[Place]:
    """Return a context manager with the place of a store. Raises :class:`NoStore` if there is no such folder, and
    ``BadAddress`` if the URL is wrong."""
    if not is_url(target):
        if not os.path.isdir(target):
            raise NoStore(f"folder {target} does not exist")
        place = _Folder(target)
        try:
            yield place
        finally:
            if isinstance(place.reader, Published):
                place.reader.close()
        return
    from kvql_server.engines import etcd

    address = etcd.read(target)
    with closing(etcd.EtcdFiles.at(address)) as files:
        yield _InEtcd(address, files)


def target_at(to: str) -> Target:
    """Return the place for a copy. Raises ``BadAddress`` if it is a wrong URL."""
    if not is_url(to):
        return FolderTarget(OsReader(), OsFiles(), to)
    from kvql_server.engines import etcd

    address = etcd.read(to)
    return EtcdTarget(etcd.NewStore.at(address), address.name)
