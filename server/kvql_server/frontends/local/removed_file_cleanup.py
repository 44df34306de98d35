"""Close the layer files that other processes have removed, even while this process is idle.

A removed file keeps its disk space while it is open. Only a store with large files gets the thread for this.
"""

from __future__ import annotations

import threading
import time
import weakref
from contextlib import suppress

from kvql import errors
from kvql_server.engines import base
from kvql_server.frontends.local.shared import Shared

LOOK_S = 1.0


def start(store: weakref.ref[Shared]) -> None:
    """Start the thread. It ends after the store was closed."""
    with suppress(RuntimeError):  # the process may have no more threads, or Python is exiting
        threading.Thread(target=_run, args=(store,), name="kvql-idle", daemon=True).start()


def _run(store: weakref.ref[Shared]) -> None:
    time.sleep(LOOK_S)
    while _look(store()):
        time.sleep(LOOK_S)


def _look(shared: Shared | None) -> bool:
    """Return whether the store is still open."""
    if shared is None or not shared.users or shared.is_inherited:  # a forked child inherits greenlets
        return False
    assert shared.sharing is not None
    with suppress(OSError, base.EngineError, errors.Error):  # the next statement reports these
        if not shared.lock.takers and shared.sharing.holds_removed_layers():
            with shared.lock:
                shared.sharing.close_removed_layers()
    return True
