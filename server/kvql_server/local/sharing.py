"""Let other programs of the same user use the store that this process has opened, over a Unix socket in its folder.

It needs threads, so only shells do this, and programs that have used the folder through another one before. Most of the
code is in ``connection`` and is loaded when the first program connects. The module ``kvql.transport.shared`` is the
other end (``docs/adr/0037``).
"""

from __future__ import annotations

import logging
import os
import socket
import threading
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from kvql import sockets
from kvql_server.engines.disk.os_files import OsFiles, OsLock
from kvql_server.local import Shared

if TYPE_CHECKING:
    from kvql_server.local.connection import Connection

_log: Final = logging.getLogger("kvql.server")
_PAUSE_S: Final = 0.1
_STOP_S: Final = 2.0
"""The time, in seconds, for which a shell that ends waits for its last answers to other programs."""


class _SharingLock(OsLock):
    """The lock on the folder of a store, and a socket that exists as long as the lock is held.

    So a program that cannot lock the folder can connect at once. It waits until the store is loaded, or closed.
    """

    def __init__(self, folder: str) -> None:
        super().__init__(folder)
        self._folder = folder
        self.listener = _listen(folder)

    def release(self) -> None:
        listener, self.listener = self.listener, None
        if listener is None:
            super().release()
            return
        with suppress(OSError):
            self.check()  # the folder may have been renamed, and another shell may have made a store at its old place
            os.unlink(os.path.join(self._folder, sockets.NAME))
        super().release()
        with suppress(OSError):  # Linux wakes the thread that waits for connections only with ``shutdown``
            listener.shutdown(socket.SHUT_RDWR)
        listener.close()


class SharingFiles(OsFiles):
    """The files of a store that other programs can use, too."""

    listener: socket.socket | None = None
    """The socket on which the store can be reached. None if the folder cannot have one."""

    def lock(self, folder: str) -> OsLock:
        lock = _SharingLock(folder)
        self.listener = lock.listener
        return lock


def _listen(folder: str) -> socket.socket | None:
    listener = socket.socket(socket.AF_UNIX)
    try:
        with sockets.address(folder) as path:
            with suppress(FileNotFoundError):
                os.unlink(path)  # a shell that was killed has left it
            listener.bind(path)
            os.chmod(path, 0o600)  # before ``listen``, so that nobody else can connect in between
        listener.listen()
    except OSError:  # some network file systems have no sockets
        listener.close()
        return None
    return listener


class Sharing:
    """Accepts the connections of other programs."""

    def __init__(self, shared: Shared, listener: socket.socket) -> None:
        self._shared = shared
        self._listener = listener
        self._connections: list[Connection] = []
        self._stopped = False
        threading.Thread(target=self._accept, name="kvql-sharing", daemon=True).start()

    def _accept(self) -> None:
        late = []
        while True:
            try:
                accepted, _ = self._listener.accept()
            except OSError:
                if self._stopped:
                    break
                time.sleep(_PAUSE_S)  # too many files are open
                continue
            if self._stopped:
                late.append(accepted)  # it is closed when the folder is free, and then the program opens the folder
                continue
            try:
                self._serve(accepted)
            except Exception:  # noqa: BLE001 - otherwise one failed connection would lock out all other programs
                _log.debug("cannot serve another program", exc_info=True)
                accepted.close()
        for connection in late:
            connection.close()

    def _serve(self, accepted: socket.socket) -> None:
        if sockets.peer(accepted)[1] != os.getuid():
            accepted.close()
            return
        accepted.settimeout(None)  # the program may have set another default
        accepted.sendall(sockets.GREETING)
        from kvql_server.local.connection import Connection
        from kvql_server.local.scheduler import LocalScheduler

        self._shared.scheduler = self._shared.scheduler or LocalScheduler(self._shared.lock)
        connection = Connection(self._shared, accepted)
        connection.start()
        self._connections = [*(each for each in self._connections if each.is_alive()), connection]
        if self._stopped:
            connection.stop()

    def stop(self) -> None:
        """End all connections, because the store is being closed. Running statements are cancelled."""
        self._stopped = True
        ends_s = time.monotonic() + _STOP_S
        connections = self._connections
        for connection in connections:
            connection.stop()
        for connection in connections:
            connection.join(max(0.0, ends_s - time.monotonic()))
