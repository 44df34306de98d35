"""Protect the parent's connections in a forked child.

The child must neither use nor free them: both processes share the sockets and the epoll set, so that freeing a call or
an event loop would break the parent's transactions and watches. So the child marks inherited objects as closed, and
keeps them in memory until it exits.
"""

from __future__ import annotations

import atexit
import gc
import sys
from types import GeneratorType
from typing import Final, Protocol
from weakref import WeakKeyDictionary

from kvql import errors
from kvql.errors import Error
from kvql.hosts import process
from kvql.support import imports


class Inherited(Protocol):
    """An open connection, or a part of one, which a forked process inherits."""

    def after_fork(self) -> None:
        """Refuse all later use of the connection. This runs in the forked child.

        It must not take a lock, because a thread of the parent may have held the lock during the fork.
        """


_open: Final[WeakKeyDictionary[Inherited, bool]] = WeakKeyDictionary()
"""All open connections and their parts, each with the argument ``in_memory`` of ``add``."""


def add(opened: Inherited, *, in_memory: bool = False) -> None:
    """Protect a new connection, or a part of one, in forked children.

    A store ``in_memory`` shares nothing. After a fork without hooks, the child goes on with its copy, because
    applications under uWSGI rely on that.
    """
    process.notice()
    _open[opened] = in_memory


def closed(*, forked: bool) -> Error:
    """Create the error for the use of a closed connection.

    ``forked`` means that the parent process has opened the connection.
    """
    if forked:
        return errors.InterfaceError(
            "the connection was opened before this process was forked",
            sqlstate="08003",
            hint="open a separate connection in each process",
        )
    return errors.InterfaceError("the connection is closed", sqlstate="08003", hint="connect again")


def keep(thing: object) -> None:
    """Never free the object ``thing``.

    Python frees all objects with ordinary references when it exits, so this adds a reference that Python does not know.
    """
    import ctypes

    ctypes.pythonapi.Py_IncRef(ctypes.py_object(thing))


def _before_fork() -> None:
    if _open:
        import ctypes  # noqa: F401 - in the child, the import could wait for a thread that no longer exists


def _after_fork() -> None:
    for each, in_memory in list(_open.items()):
        if process.was_announced or not in_memory:
            del _open[each]
            keep(each)
            each.after_fork()


@atexit.register
def _before_exit() -> None:
    """Load the code for all statements if a finalizer of the program may still use an open connection, as a ``__del__``
    can. Python cannot import any more when it calls these."""
    process.notice()
    if all(getattr(each, "closed", True) for each in list(_open)):
        return
    harmless = {*sys.stdlib_module_names, "kvql", "kvql_server"}
    for kind in set(map(type, gc.get_objects())):
        package = str(kind.__module__).partition(".")[0]
        if kind is GeneratorType or (hasattr(kind, "__del__") and package not in harmless):
            imports.keep_importable()
            return


process.around_fork(_before_fork, lambda: None)
process.in_child(_after_fork)
