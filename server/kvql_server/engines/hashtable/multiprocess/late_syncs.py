"""With ``sync="interval"``, sync the published commits of this process a second later, in a background thread.

The thread takes no lock and opens the file itself. So no statement waits for it, and the log may close its files.
"""

from __future__ import annotations

import sys
import threading
from contextlib import closing

from kvql.hosts import process
from kvql_server.engines.disk import log
from kvql_server.engines.hashtable.wal import WriteAheadLog


class LateSyncs:
    def __init__(self) -> None:
        self._newest: tuple[WriteAheadLog, str, int] | None = None
        """The log, the path of its file, and the last revision that was written there. Earlier files are synced."""
        self._timer: threading.Timer | None = None
        self._generation = process.generation

    def expect(self, wal: WriteAheadLog) -> None:
        """Sync all that this log has written, within the interval."""
        self._newest = wal, wal.log.segment.path, wal.store.revision
        # while Python exits, no timer runs, and 3.11 would wait forever for a new one to start
        if sys.is_finalizing() or (self._timer is None and not self._start()):
            wal.log.flush()

    def _start(self) -> bool:
        if not process.may_have_threads():
            return False
        timer = self._timer = threading.Timer(log.INTERVAL_S, self.sync)
        timer.name = "kvql-log"
        timer.daemon = True
        try:
            timer.start()
        except RuntimeError:  # the process may have no more threads, or Python is exiting
            self._timer = None
            return False
        return True

    def sync(self) -> None:
        self.cancel()  # first, so that each commit which this call misses starts a new timer
        # under gevent the timer is a greenlet, which a forked child inherits
        if self._newest is None or self._generation != process.generation:
            return
        wal, path, revision = self._newest
        try:
            file = wal.folder.files.open(path)
        except FileNotFoundError:  # layers have replaced it
            return
        except OSError:  # the process may be out of descriptors for a moment
            if not wal.is_closed:
                self._start()
            return
        try:
            with closing(file):
                file.sync()
        except OSError as e:
            wal.log.fail(e)
        else:
            wal.log.note_synced(revision)

    def cancel(self) -> None:
        timer = self._timer
        self._timer = None
        if timer is not None:
            timer.cancel()
