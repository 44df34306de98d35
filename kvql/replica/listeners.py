"""Call the functions of ``Store.on_change``, in a thread of their own.

So a function may be slow, fail or write to the store, and the replica still follows its server.
"""

from __future__ import annotations

import logging
import queue
import threading
import time
import weakref
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.hosts import process
from kvql.replica import threads

if TYPE_CHECKING:
    from kvql.client.events import Events
    from kvql.client.sync import Client
    from kvql.pool import ConnectionPool

LOG: Final = logging.getLogger("kvql.replica")
_KEYS_MAX: Final = 1_000_000
"""The number of changed keys that wait for a slow function. Beyond it, the function only gets ``reloaded``."""
_LOOK_S: Final = 0.1
_RETRY_S: Final = 0.5


class Change(NamedTuple):
    """One or more whole commits that have just become visible in a store.

    ``keys`` is the set of keys that were written, deleted or expired, and ``revision`` is the store's revision
    afterwards. If ``reloaded`` is true, some individual changes were missed, so any other key may have changed too.
    ``restored`` is true if the server now has a different store, such as a restored backup.
    """

    revision: int
    keys: frozenset[Any]
    reloaded: bool = False
    restored: bool = False


class Functions(list[Callable[[Change], object]]):
    """The functions of a store. Only the store keeps them alive, because they usually refer to it."""


class Listeners:
    """Passes changes to the functions. Changes that arrive during a call are passed as one afterwards."""

    def __init__(self, functions: Functions, listed_key: Callable[[str], Any] = str) -> None:
        self._listed_key = listed_key
        self._functions = weakref.ref(functions)
        self._keys: set[str] = set()
        self._waiting: Change | None = None
        """The change for the next call, without its keys."""
        self._is_stopped = False
        self._start(is_forked=False)

    def _start(self, *, is_forked: bool) -> None:
        self.lock = threading.RLock()
        self._wake: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._wake.put(None)
        threads.start(self, self._run, "kvql on_change", is_forked=is_forked)

    def after_fork(self) -> None:
        self._start(is_forked=True)

    def stop(self) -> None:
        self._is_stopped = True
        self._wake.put(None)

    def put(self, revision: int, keys: Iterable[str], *, reloaded: bool = False, restored: bool = False) -> None:
        with self.lock:
            before = self._waiting
            if before is None:
                self._wake.put(None)
            else:
                reloaded |= before.reloaded
                restored |= before.restored
            self._keys.update(keys)
            if len(self._keys) > _KEYS_MAX:
                self._keys.clear()
                reloaded = True
            self._waiting = Change(revision, frozenset(), reloaded, restored)

    def _run(self) -> None:
        wake = self._wake  # a greenlet that a forked child inherits must not take the changes of the new one
        while not self._is_stopped:
            wake.get()
            with self.lock:
                change, self._waiting = self._waiting, None
                keys, self._keys = self._keys, set()
            if change is not None:
                self._call(change._replace(keys=frozenset(map(self._listed_key, keys))))

    def _call(self, change: Change) -> None:
        for function in list(self._functions() or ()):
            if self._is_stopped:
                return
            try:
                function(change)
            except (Exception, SystemExit):
                LOG.exception("an on_change callback raised an exception")


class Notices:
    """Finds the changes of a store without a replica, by a watch in a thread."""

    def __init__(self, pool: ConnectionPool, client: Client, listeners: Listeners, start: int | None = None) -> None:
        """Begin to watch with ``client``, which this object closes. A forked child gets another one from ``pool``.

        If the namespace may not exist yet, ``start`` is the current revision. The watch then begins there once it does.
        """
        self._start = start
        self._pool = pool
        self._namespace = client.namespace
        self._listeners = listeners
        self.lock = threading.RLock()
        self._is_stopped = False
        try:
            watch = self._watch(client, None) if start is None else None
        except BaseException:
            client.close()
            raise
        self._position = None if watch is None else watch.position
        """The position after the last change that was passed on, or None if changes were missed."""
        self._revision = 0
        threads.start(self, lambda: self._run(client, watch), "kvql watch")

    def after_fork(self) -> None:
        self.lock = threading.RLock()
        if self._pool._parsed.kind != "memory":  # a child cannot use such a store
            threads.start(self, lambda: self._run(None, None), "kvql watch", is_forked=True)

    def stop(self) -> None:
        self._is_stopped = True

    def _watch(self, client: Client, position: str | None) -> Events:
        watch = client.watch_keys(position, self._start)
        watch.open()
        if self._start is not None:
            self._position = watch.position
            self._start = None
        return watch

    def _run(self, client: Client | None, watch: Events | None) -> None:
        generation = process.generation  # a forked child inherits greenlets
        try:
            while not self._is_stopped and generation == process.generation:
                try:
                    if client is None:
                        with self._pool.connection() as connection:
                            client = connection._client.sibling()
                        client.namespace = self._namespace
                    self._follow(watch or self._watch(client, self._position))
                except Error as e:
                    self._fail(e)
                watch = None
        finally:
            if client is not None:
                client.close()

    def _follow(self, watch: Events) -> None:
        keys: list[str] = []
        while not self._is_stopped:
            event = watch.next(_LOOK_S)
            if event is not None and event.key is not None:
                keys.append(event.key)
            elif event is not None:
                self._revision = event.revision
                if keys or self._position is None:
                    self._listeners.put(event.revision, keys, reloaded=self._position is None)
                keys = []
                self._position = watch.position
        watch.close()

    def _fail(self, error: Error) -> None:
        if error.sqlstate == errors.LOGIN_FAILED:  # more attempts would be counted as guesses
            LOG.error("on_change has stopped watching for changes: %s", error.message)
            self._is_stopped = True
        elif error.sqlstate in (errors.COMPACTED, errors.INVALID, errors.NO_SUCH_NAMESPACE) and self._position:
            self._position = None
            self._listeners.put(self._revision, (), reloaded=True)
        elif error.sqlstate in (errors.COMPACTED, errors.INVALID) and self._start is not None:
            self._start = None  # the next watch reports ``reloaded``
        else:
            time.sleep(_RETRY_S)
