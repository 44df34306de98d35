"""Define the destinations to which a store can be copied: a new folder, or an empty prefix in etcd. In both, no server
can open the copy before it is complete."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, Protocol

from kvql_server.engines.base import Nested
from kvql_server.engines.disk.files import Files, Reader
from kvql_server.engines.disk.manifest import refuse_nested
from kvql_server.engines.store_lock import Lock
from kvql_server.system.os_calls import native

if TYPE_CHECKING:
    from kvql_server.engines.etcd import NewStore


class NoBackup(Exception):
    """The error that a backup has failed. ``damaged`` is true if the store itself is damaged."""

    def __init__(self, message: str, *, damaged: bool = False) -> None:
        super().__init__(message)
        self.damaged = damaged


def damaged_file(path: str, problem: str) -> NoBackup:
    """Return the error for a damaged file of the store that is being backed up, which says where to run ``verify``."""
    return NoBackup(f"{path} {problem}; run kvql-server verify on {os.path.dirname(path)}", damaged=True)


class Target(Protocol):
    """The place of a copy. Its files are written to ``folder`` with ``files``, and read again with ``reader``."""

    name: str
    folder: str
    reader: Reader
    files: Files

    def check(self) -> None:
        """Raise :class:`NoBackup` if there is something already."""

    def begin(self) -> None:
        """Get ready for the files."""

    def finish(self) -> None:
        """Make the complete copy visible to servers."""

    def close(self) -> None:
        """Remove the copy if it is not complete."""


class FolderTarget:
    """A new folder. The copy is written to ``to.tmp``, and renamed when it is complete."""

    def __init__(self, reader: Reader, files: Files, to: str) -> None:
        self.name = os.path.abspath(to)
        self.folder = f"{self.name}.tmp"
        self.reader = reader
        self.files = files
        self._made = False

    def check(self) -> None:
        to = self.name
        if os.path.lexists(to) and (os.path.islink(to) or not os.path.isdir(to) or os.listdir(to)):
            raise NoBackup(f"{to} exists and is not an empty folder; choose another path")
        try:
            refuse_nested(to)
        except Nested as e:  # who moves or removes the folder of the store would take its backup along
            raise NoBackup(str(e)) from None

    def begin(self) -> None:
        half = self.folder
        with _undisturbed():
            try:
                os.mkdir(half, 0o700)
            except FileExistsError:
                raise NoBackup(
                    f"the temporary folder {half} already exists; "
                    "if no other backup is running, remove it and try again"
                ) from None
            except OSError as e:
                raise NoBackup(f"cannot create the folder {half}: {e.strerror}") from None
            self._made = True

    def finish(self) -> None:
        native.rename(self.folder, self.name)
        try:
            self.files.sync_folder(os.path.dirname(self.name))
        except OSError:
            shutil.rmtree(self.name, ignore_errors=True)
            raise

    def close(self) -> None:
        if self._made:
            shutil.rmtree(self.folder, ignore_errors=True)


@contextlib.contextmanager
def _undisturbed() -> Iterator[None]:
    """Return a context manager that delays signals, so that Ctrl+C cannot interrupt the code inside it."""
    if sys.platform == "win32":  # it cannot delay them; at worst, an empty folder stays
        yield
        return
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM, signal.SIGINT})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


class EtcdTarget:
    """A prefix in etcd that has no store yet."""

    def __init__(self, files: NewStore, name: str) -> None:
        self.name = self.folder = name
        self.reader: Reader = files
        self.files: Files = files
        self._new = files
        self._lock: Lock | None = None

    def check(self) -> None:
        """Do nothing: ``begin`` checks this when no other server can write."""

    def begin(self) -> None:
        try:
            self._lock = self.files.lock(self.name)
        except FileExistsError:
            raise NoBackup(f"{self.name} already contains a store; choose another prefix") from None

    def finish(self) -> None:
        self._new.publish()

    def close(self) -> None:
        if self._lock is not None:
            with contextlib.suppress(OSError):  # otherwise, the next server that uses this prefix deletes the files
                self._new.discard()
            self._lock.release()
        self._new.close()
