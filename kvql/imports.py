"""Let a fork wait for the imports that KVQL runs in other threads.

KVQL imports most modules when they are first needed. A child that is forked meanwhile would inherit half a module, and
its import lock, which only a thread of the parent can release. So the child's first statement would hang.
"""

from __future__ import annotations

import _imp

# These two modules take a lock before a fork, and release it afterwards. Their handlers must be registered before ours,
# so that they run after it: the awaited imports need the locks, and must not register only the second half.
import concurrent.futures.thread  # noqa: F401 - see above
import logging  # noqa: F401 - see above
import os
import sys
import threading
import time
from types import FrameType
from typing import Final

_PACKAGES: Final = ("kvql", "kvql_server", "kvql_shell")
_WAIT_S: Final = 30.0
"""How long a fork waits at most, because an import may itself wait for the thread that forks."""


def _is_ours(module: object) -> bool:
    return str(module).partition(".")[0] in _PACKAGES


def _is_busy(frame: FrameType | None) -> bool:
    """Return whether a thread imports a module of KVQL, or another one for KVQL. ``frame`` is its innermost frame."""
    imports = False
    while frame is not None:
        module = frame.f_globals.get("__name__")
        if frame.f_code.co_name == "_find_and_load":
            imports = True
            module = frame.f_locals.get("name")
        # ``logging.config`` imports while it holds the lock of ``logging``, which the fork takes next
        if (imports and _is_ours(module)) or module == "logging.config":
            return True
        frame = frame.f_back
    return False


def _before_fork() -> None:
    """Wait for the imports. Return with Python's global import lock, so that no thread begins another one."""
    me, ends = threading.get_ident(), time.monotonic() + _WAIT_S
    _imp.acquire_lock()
    while time.monotonic() < ends and any(_is_busy(top) for id, top in sys._current_frames().items() if id != me):
        _imp.release_lock()
        try:
            time.sleep(0.002)
        finally:
            _imp.acquire_lock()


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(before=_before_fork, after_in_parent=_imp.release_lock, after_in_child=_imp.release_lock)
