"""Notice that this process is a forked child, and renew what it cannot share with its parent.

This is the only module with fork hooks. A program that forks in C, as uWSGI does, does not run Python's hooks. So each
way into KVQL calls ``notice`` before it uses a lock, a connection or a replica. That includes ``close``, finalizers and
functions for ``atexit``. Whichever comes first, the hook or ``notice``, calls the functions of ``in_child``.

Until a child of such a program first uses KVQL, it runs no callbacks, and the store stays locked if the parent is
killed during a write.
"""

from __future__ import annotations

import _thread
import mmap
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvql.hosts import greenlets, uwsgi

Hook = Callable[[], object]
_MADV_WIPEONFORK: Final = 18


def _wiped_page() -> mmap.mmap | None:
    """Return memory that the kernel fills with zeros in a forked child (Linux 4.14, ``man 2 madvise``), or None."""
    if sys.platform == "linux":
        with suppress(OSError):
            page = mmap.mmap(-1, mmap.PAGESIZE, mmap.MAP_PRIVATE)
            try:
                page.madvise(-1)  # an emulator that accepts this invalid advice may ignore the real one
            except OSError:
                page.madvise(_MADV_WIPEONFORK)
                page[0] = 1
                return page
    return None


_page: Final = _wiped_page()
SAME: Final = _page or bytes(1)
"""If ``SAME[0]`` is true, ``notice`` has nothing to do. Reads by key test this first, to save a call."""
generation = 0
"""The number of noticed forks between this process and the one that imported this module."""
was_announced = False
"""Whether the last noticed fork has run Python's hooks."""
_id = os.getpid()
_announced_id = 0
_renewing_id = 0
_locks: Final[dict[int, _thread.RLock]] = {}
"""A lock for each process id, because a thread that no longer exists may hold that of the parent."""
_in_child: Final[list[Hook]] = []
_starts: Final[list[Hook]] = []


def in_child(renew: Hook) -> None:
    """Call ``renew`` in each forked child, before KVQL is used there. It must not wait for an inherited lock."""
    notice()
    _in_child.append(renew)


def around_fork(before: Hook, after: Hook) -> None:
    """Call ``before`` ahead of each fork that runs Python's hooks, and ``after`` in both processes."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=before, after_in_parent=after, after_in_child=after)


def may_have_threads() -> bool:
    """Return false in a process that forks without hooks later.

    If another thread holds the GIL during such a fork, or has asked for it, the child waits for that thread forever.
    """
    return not uwsgi.is_master()


def start_thread(start: Hook) -> None:
    """Call ``start`` as soon as this process may have threads. A forked child does not inherit this request."""
    if _renewing_id or not may_have_threads():
        _starts.append(start)
    else:
        start()


def current() -> int:
    """Return ``generation``. If an object finds another one than at its creation, it belongs to a parent process."""
    notice()
    return generation


def notice() -> None:
    """Do the work of a forked child, unless it was done. Other threads wait for it."""
    if SAME[0] or (_page is None and os.getpid() == _id):
        return
    own = os.getpid()
    with _locks.setdefault(own, _thread.RLock()):
        is_done = SAME[0] if _page is not None else own == _id
        if is_done or own == _renewing_id:  # a finalizer may have interrupted ``_renew``
            return
        _renew(own)
    _start_threads()


def _renew(own: int) -> None:
    global _id, _renewing_id, generation, was_announced
    try:
        _renewing_id = own
        generation += 1
        was_announced = own == _announced_id
        _starts.clear()
        for renew in list(_in_child):
            renew()
        _id = own
        if _page is not None:
            _page[0] = 1
    finally:
        _renewing_id = 0


def _start_threads() -> None:
    while _starts and may_have_threads():
        with suppress(RuntimeError):  # the child has first used KVQL while Python exits
            _starts.pop(0)()


def _begin_worker() -> None:
    notice()
    _start_threads()  # without --master, uWSGI's first worker is the process that has loaded the application


def _after_fork() -> None:
    """Do not wait for the first use: an idle child must follow its replicas, and not keep its parent's locks."""
    if greenlets.is_patch_ahead():
        greenlets.after_patch(_begin_worker)  # locks and threads that are made before it would not fit
    else:
        _begin_worker()


def _after_announced_fork() -> None:
    global _announced_id
    _announced_id = os.getpid()
    _after_fork()


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(after_in_child=_after_announced_fork)
    uwsgi.in_worker(_after_fork)
