"""Open an embedded store, which runs in this process without a server.

Start with ``open_folder`` and ``LocalStore`` in this module, and then read ``session``, which runs statements with the
server's own code, but without an event loop. ``shared`` holds the engine and the executor for all the sessions of a
store. ``single_writer_lock`` makes writing transactions queue, ``time_slicing`` lets threads take turns, and
``signal_reentrancy`` runs the statements of signal handlers. ``foreign`` opens another system's store, such as Redis.

If a program opens the same folder several times, all its stores share one storage engine, which is closed with the last
store. Several threads may use one store, but each needs its own session. Other programs can open the same folder too:
see ``engines.hashtable.multiprocess``.

This module imports very little, so that the shell's first prompt appears sooner. The code that runs statements is
loaded with the first session.
"""

from __future__ import annotations

import atexit
import os
import sys
import threading
import weakref
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from kvql import __version__, errors
from kvql.hosts import process
from kvql.support.imports import deferring_gc
from kvql_server.engines import base, opening
from kvql_server.engines.admin_interface import ManagedEngine, Sharing
from kvql_server.frontends.local.shared import Shared, settings
from kvql_server.request.errors import engine_error
from kvql_server.request.origin import new_session
from kvql_server.system import budget
from kvql_server.system.clock import ProgramClock, SystemClock
from kvql_server.system.settings import Settings

if TYPE_CHECKING:
    from kvql_server.frontends.local.session import LocalSession

__all__ = ["LocalStore", "Shared", "open_folder"]

MEMORY: Final = ":memory:"


_open: dict[str, Shared] = {}
"""The open stores, by their path. That of a read-only one is followed by a NUL character."""
_open_lock = threading.RLock()  # a signal handler may open a store while its thread waits for another process
_syncs_late = False
"""Whether this process has opened a store whose commits are confirmed before they are written."""


def _forget_after_fork() -> None:
    """Forget the storage engines of the parent process after a fork, because a child process must not write to their
    files."""
    global _open_lock, _syncs_late
    for shared in _open.values():
        shared.is_inherited = True
    _open.clear()
    _open_lock, _syncs_late = threading.RLock(), False


process.in_child(_forget_after_fork)


@atexit.register
def _flush_at_exit() -> None:
    """Write the last commits of stores that sync late and were not closed."""
    process.notice()
    if not _syncs_late:
        return
    with _open_lock:  # a thread may be closing a store that the program has dropped
        for shared in _open.values():
            if shared.sync_mode != "always":
                with suppress(base.OutcomeUnknown):  # the log has reported it
                    cast(opening.Flushing, shared.engine).flush()


def _expect_exit() -> None:
    """Let ``_flush_at_exit`` do its work, also in a child of ``multiprocessing``, which ignores ``atexit``."""
    global _syncs_late
    if not _syncs_late and (util := sys.modules.get("multiprocessing.util")) is not None:
        util.Finalize(None, _flush_at_exit, exitpriority=-1000)
    _syncs_late = True


def open_folder(
    target: str,
    *,
    read_only: bool = False,
    sync: str = "always",
    timeout: float = 10.0,
    limits: Mapping[str, Any] | None = None,
) -> LocalStore:
    """Open the store in the folder ``target``, or create it. ``:memory:`` creates a new store in memory. An address
    such as ``redis://localhost`` opens a foreign store. A folder that cannot be written is always ``read_only``.
    ``timeout`` is the number of seconds to wait for another program that is opening or closing the folder.
    ``limits`` apply to the sessions of the returned store; ``memory_bytes`` only if the folder is not open yet."""
    process.notice()
    clock = ProgramClock() if target == MEMORY else SystemClock()
    own, memory = settings(limits or {})
    given = own if limits else None
    if target == MEMORY:
        shared = Shared(opening.in_memory(clock), clock)
        shared.users = 1
        return LocalStore(shared, None, given)
    if "://" in target:
        from kvql_server.frontends.local.foreign import open_foreign

        foreign = open_foreign(target)
        foreign.users = 1
        return LocalStore(foreign, None, given)
    place = os.path.realpath(os.path.expanduser(target))
    is_store = os.path.exists(os.path.join(place, "MANIFEST"))
    read_only = read_only or (
        is_store and not os.access(place, os.W_OK, effective_ids=os.access in os.supports_effective_ids)
    )
    sync = "always" if read_only else sync
    key = place + "\0" * read_only
    with _open_lock:
        found = _open.get(key)
        if found is None or found.is_replaced():
            before = budget.CHOSEN.set(memory)
            try:
                found = _open[key] = Shared(_open_engine(place, clock, read_only, sync, timeout), clock)
            finally:
                budget.CHOSEN.reset(before)
            found.sync_mode = sync
            if sync != "always":
                _expect_exit()
        elif found.sync_mode != sync:
            message = f"this process has already opened the store in {place} with sync={found.sync_mode!r}"
            raise errors.error(
                errors.CANNOT_CONNECT, message, hint="use the same sync setting for all connections to this store"
            )
        found.users += 1
        if found.users == 1 and found.sharing is not None:
            _watch_layers(found, found.sharing)
    store = LocalStore(found, key, given)
    store.reopen = partial(
        open_folder, place, read_only=read_only, sync=sync, timeout=max(timeout, 10.0), limits=limits
    )
    return store


def _watch_layers(shared: Shared, sharing: Sharing) -> None:
    """As soon as the store is large, let a thread close its removed layers."""
    store = weakref.ref(shared)

    def start() -> None:
        sharing.on_large_layers = None
        with suppress(ImportError):  # Python is exiting
            from kvql_server.frontends.local import removed_file_cleanup

            process.start_thread(partial(removed_file_cleanup.start, store))

    sharing.on_large_layers = start
    sharing.report_layers()


def _open_engine(place: str, clock: SystemClock, read_only: bool, sync: str, timeout: float) -> ManagedEngine:
    hint: str | None
    if os.path.isfile(place):
        hint = "specify a folder; to import an SQLite database, load the output of its .dump with kvql run"
        raise errors.error(
            errors.CANNOT_CONNECT, f"cannot open the store in {place}: it is a file, not a folder", hint=hint
        )
    try:
        # This mode locks other programs out, because they follow only commits that are written. It can't start
        # read-only, so an older store or a backup gets the more durable "interval" until it is opened again.
        if sync == "checkpoint" and not opening.changes_on_opening(place):
            return opening.in_folder(place, clock, is_brief=True, sync=sync)
        return opening.beside_others(place, clock, read_only=read_only, wait_s=timeout, syncs_late=sync != "always")
    except base.Locked as e:
        hint = None
        if isinstance(e, base.Served):
            hint = f"to connect, run: {e.command}" if e.command else "connect to the server as one of its users"
        elif isinstance(e, base.Opening):
            hint = "try again or pass a longer timeout; if the other process is suspended, resume it"
        raise errors.error(errors.CANNOT_CONNECT, str(e), hint=hint) from e
    except base.Nested as e:
        raise errors.error(errors.CANNOT_CONNECT, str(e), hint=_namespace_hint(place, e.outer)) from e
    except base.Corrupted as e:
        raise errors.error(errors.CORRUPTED, str(e)) from e
    except base.StoreFull as e:
        hint = "to read the store, open it without sync" if sync == "checkpoint" else None
        raise errors.error(errors.DISK_FULL, str(e), hint=hint) from e
    except base.EngineError as e:
        raise errors.error(errors.CANNOT_CONNECT, str(e)) from e
    except OSError as e:
        raise errors.error(errors.CANNOT_CONNECT, f"cannot open the folder {place}: {e.strerror}") from e


def _namespace_hint(place: str, outer: str) -> str | None:
    """Return a hint for a user who tried to open the path ``place``, which is inside the store ``outer``. The user
    probably meant a namespace of that store."""
    from urllib.parse import quote

    folder, name = os.path.split(place)
    if folder != outer or not (name.isascii() and name.isalnum()):
        return None
    return f"to open namespace {name} in that store, use kvql+file:{quote(outer)}?ns={name}"


class LocalStore:
    """A store that this program has opened without a server. Call ``close`` after use."""

    reopen: Callable[[], LocalStore] | None = None
    """Opens the same folder again, as a forked child must. None for other stores."""
    version = __version__

    def __init__(self, shared: Shared, place: str | None, settings: Settings | None = None) -> None:
        self._shared, self._settings = shared, settings
        self.foreign = shared.foreign
        self._place = place
        self._id = new_session()
        """All its sessions belong to one connection, and have this id in the history."""
        self._closed = False

    @property
    def is_writing(self) -> bool:
        """Whether this process keeps other programs from writing."""
        return self._shared.sharing is not None and self._shared.sharing.holds

    def may_load(self) -> bool:
        return not self._closed and self._shared.may_load()

    def finish_load(self) -> None:
        """Do the upkeep that the requests of one call have put off."""
        if not self._closed:
            self._shared.finish_load()

    @deferring_gc
    def session(self) -> LocalSession:
        """Return a new session. Each session has its own current namespace and transaction."""
        from kvql_server.frontends.local.session import LocalSession

        return LocalSession(self._shared, self._settings, self._id)

    def close(self) -> None:
        """Close this store. The engine is closed with the last store that uses it. Further calls do nothing."""
        if self._closed:
            return
        if (thread := threading.get_ident()) in self._shared.lock.callers:
            # A signal handler has interrupted a statement, which still needs the engine. The process may end first.
            self._shared.lock.deferred.setdefault(thread, []).append(self.close)
            for work in self._shared.lock.callers[thread]:
                if work is not None and work.writes and self._shared.users == 1:
                    work.cancel(engine_error(base.Closed("the store was closed")))
            _flush_at_exit()
            return
        self._closed = True
        with _open_lock:
            self._shared.users -= 1
            if self._shared.users:
                return
            if self._place is not None and _open.get(self._place) is self._shared:
                del _open[self._place]
            with self._shared.lock:
                self._shared.lock.wait_for_paused()
                try:
                    # import nothing here: a program may close the store while Python exits, as in a ``__del__``
                    with suppress(StopIteration):
                        self._shared.engine.close().send(None)  # without a server, this coroutine never waits
                except base.EngineError as e:
                    raise engine_error(e) from e

    def __enter__(self) -> LocalStore:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()
