"""A pool of connections for programs with threads. Asyncio tasks can share one connection and need no pool."""

from __future__ import annotations

import _thread
import os
import queue
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, TypeVar, Unpack, cast

from kvql import errors
from kvql.client.opening import PoolOptions, absolute, ca_of, folder_of, options_of, place_of
from kvql.dbapi import Connection, connect
from kvql.errors import Error
from kvql.hosts import greenlets, process, signals
from kvql.transport import forks
from kvql.transport.target import parse_target

if TYPE_CHECKING:
    from kvql.transport.silence import Group
    from kvql.transport.wire import WireTransport

T = TypeVar("T")
IDLE_S: Final = 600.0
"""The number of seconds after which an unused connection is closed, if the pool has more than ``min_size`` connections.
The pool checks this when a thread returns a connection."""
_LOOK_S: Final = 0.05
"""The interval, in seconds, at which a waiting thread looks for a free connection if nothing wakes it."""
END_WAITS_S: Final = 5.0
"""How long ``close`` waits for a server to confirm that a waiting ``pull`` has taken nothing."""


class _Loan:
    """One use of the pool. Signal handlers run at calls, so ``connection`` must change hands without one."""

    connection: Connection | None = None
    thread = 0
    """The borrower, if KVQL has borrowed the connection for one of its own calls."""
    gives_up: Callable[[], bool] | None = None
    """Returns True if the borrower no longer wants to wait for an absent server."""


class ConnectionPool:
    """A pool of connections for multithreaded applications::

        with kvql.ConnectionPool("kvql://ann@localhost:7443/shop") as pool:
            with pool.connection() as con:
                con.execute("PUT apples 5")

    The pool opens ``min_size`` connections immediately, and opens more as needed, up to ``max_size``. ``timeout`` is
    how many seconds to wait for a free connection. The other arguments are passed to ``kvql.connect``.

    When a connection is returned, the pool ends its transaction and resets its namespace, ``autocommit``,
    ``row_factory`` and anything set with ``set_origin``. Temporary tables are kept.

    In a forked process, the pool opens new connections. If the server restarts, existing connections reconnect
    automatically, and the pool waits for the server before it opens new ones.
    """

    _closed_texts = ("the pool is closed", "create a new pool")

    def __init__(
        self,
        target: str | os.PathLike[str],
        *,
        min_size: int = 1,
        max_size: int = 10,
        timeout: float = 30.0,
        autocommit: bool = False,
        **options: Unpack[PoolOptions],
    ) -> None:
        if not 0 <= min_size <= max_size or not max_size:
            raise errors.error(errors.INVALID, f"invalid pool size: min_size={min_size}, max_size={max_size}")
        if os.fspath(target) == ":memory:" and (min_size, max_size) != (1, 1):
            raise errors.error(
                errors.NOT_SUPPORTED,
                "a pool cannot use :memory:, because each connection would have its own store",
                hint="use a folder, or pass max_size=1",
            )
        self._parsed = parse_target(target)
        # later connections must find the same files, also after ``os.chdir``
        self._target = place_of(self._parsed, None, None) if self._parsed.kind == "folder" else target
        self._options: dict[str, Any] = dict(options) | {
            "namespace": options.get("namespace") or self._parsed.namespace,
            "ca": absolute(ca_of(options.get("ca"))) or options.get("ca"),  # an empty text overrides KVQL_CA
            "files": folder_of(options.get("files")),
        }
        self._marker = frozenset([object()])
        self._places = self._marker | self._parsed.addresses
        """See ``open_blocks`` for these two."""
        self._absent: dict[str, str] = {}
        """See ``absent_namespaces``."""
        self._autocommit = autocommit
        self._min_size = min_size
        self._max_size = max_size
        self._timeout = timeout
        self._closed = False
        self._namespace: str | None = None
        """The namespace of new connections. None until the first one was opened."""
        self._group: Group | None = None
        if self._parsed.remote:
            from kvql.transport import silence  # a folder needs neither asyncio nor ssl, which are slow to load

            self._group = silence.Group()
        self._begin()
        try:
            with options_of("kvql.ConnectionPool", options):
                for _ in range(min_size):
                    self._idle.append((time.monotonic(), self._connect(timeout)))
        except BaseException:
            self.close()
            raise

    def _begin(self) -> None:
        """Prepare the pool without connections, when it is created and in a process that was forked.

        A forked process must open new connections, because the existing ones belong to its parent process.
        """
        # A signal handler may use the pool while its thread holds the lock. gevent's RLock is written in Python, so a
        # handler could interrupt it half-way. Greenlets need no lock here, because nothing waits while it is held.
        self._lock = _thread.RLock()
        self.__first: Connection | None = None
        """In ``:memory:``: the connection that has the store. Further connections are its siblings."""
        self._idle: deque[tuple[float, Connection]] = deque()
        """The unused connections, each with the time at which a thread returned it. The one that was returned last is
        lent first."""
        # not a ``Semaphore``: the exception of a signal handler could leave it locked, or lose one of its places
        self._loans: set[_Loan] = set()
        self._waiters: dict[Connection, int] = {}
        """The lent connections that wait for an item, with their threads. They do not count for ``max_size``."""
        self._returned: queue.SimpleQueue[None] = queue.SimpleQueue()
        forks.add(self, in_memory=self._parsed.kind == "memory")

    after_fork = _begin

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the arguments. The copy connects at its first use, because an error in ``loads`` would hang a pool of
        processes."""
        return partial(ConnectionPool, **self._options_for_copy()), (self._target,), {"_absent": dict(self._absent)}

    def _copy(self, namespace: str) -> ConnectionPool:
        """Return a separate pool for another namespace, which connects at its first use."""
        pool = ConnectionPool(self._target, **self._options_for_copy() | {"namespace": namespace})
        pool._absent.update(self._absent)
        return pool

    def _options_for_copy(self) -> dict[str, Any]:
        self._check_open()
        if self._parsed.kind == "memory":
            raise TypeError("cannot pickle a store in :memory:; use a folder")
        options = dict(self._options)
        options |= {"min_size": 0, "max_size": self._max_size, "timeout": self._timeout, "autocommit": self._autocommit}
        return options

    def _connect(self, timeout: float, gives_up: Callable[[], bool] | None = None) -> Connection:
        connection = self._open(timeout) if self._group is None else self._open_remote(self._group, timeout, gives_up)
        self._namespace = connection.namespace
        if self._parsed.kind == "memory":
            self.__first = connection
        return connection

    def _open(self, timeout: float) -> Connection:
        return self._adopt(connect(self._target, autocommit=self._autocommit, timeout=timeout, **self._options))

    def _adopt(self, connection: Connection) -> Connection:
        connection._is_managed = True
        connection._places = self._places
        connection._absent = self._absent
        return connection

    def _open_remote(self, group: Group, timeout: float, gives_up: Callable[[], bool] | None) -> Connection:
        """Open a connection. If the server was there before, it may restart now, so try again until the timeout."""
        from kvql.transport import repeats
        from kvql.transport.reconnecting import Reconnector, Wait

        reconnector = Reconnector(Wait.ANSWER)
        began_s = time.monotonic()
        ends = began_s + timeout
        # a short timeout must not end the patience of other threads; the loan has used a moment of the default one
        is_patient = timeout > repeats.RETURN_S - 1
        while True:
            try:
                with group.joined():
                    return self._open(timeout)
            except Error as e:
                decision = reconnector.failed(e.sqlstate, time.monotonic())
                timeout = ends - time.monotonic() - decision.pause_s
                may_return = self._namespace is not None and not group.has_given_up(self._parsed.places)
                if may_return and is_patient and decision.leaves_server and timeout <= 0:
                    group.note_refusals(self._parsed.places, began_s)
                if (
                    not (may_return and decision.tries_again)
                    or self._closed
                    or timeout <= 0
                    or (gives_up and gives_up())
                ):
                    raise
                time.sleep(decision.pause_s)

    def connection(self, timeout: float | None = None) -> AbstractContextManager[Connection]:
        """Borrow a connection for a ``with`` block, which commits at the end or rolls back if it raises.

        An error is raised (53400) if no connection becomes free within ``timeout`` seconds, which defaults to the
        pool's ``timeout``. This method can also raise any of the errors of ``kvql.connect``.
        """
        return self._lend(timeout, None, is_own=False)

    @property
    def _is_exhausted(self) -> bool:
        return len(self._loans) >= self._max_size + len(self._waiters)

    @contextmanager
    def _waiting(self, connection: Connection) -> Iterator[None]:
        """Allow one more loan while a connection waits, perhaps for the thread that needs this loan."""
        try:
            self._waiters[connection] = threading.get_ident()
            self._check_open()
            yield
        except Error as e:
            if e.sqlstate == errors.CANCELLED:
                self._check_open()
            raise
        finally:
            self._waiters.pop(connection, None)
            connection._client.shield.cancels_all = False

    def _end_waits(self) -> None:
        """Cancel all waits, and return when they can take no further item."""
        ends = time.monotonic() + END_WAITS_S
        while waiters := self._waiters.copy():
            for connection in waiters:
                connection._client.shield.cancels_all = True
                connection._client.cancel()
            if threading.get_ident() in waiters.values() or greenlets.is_in_hub():
                return  # this is a signal handler, and the wait can end only after it
            if time.monotonic() >= ends:
                break
            time.sleep(_LOOK_S / 5)
        if self._parsed.remote:
            for connection in waiters:
                cast("WireTransport", connection._client._transport).give_up_waits()

    @contextmanager
    def _lend(
        self,
        timeout: float | None,
        beside: Connection | None,
        *,
        is_own: bool = True,
        is_urgent: bool = False,
        gives_up: Callable[[], bool] | None = None,
    ) -> Iterator[Connection]:
        """``beside`` is a connection that the thread already holds. Such a thread may exceed ``max_size``, because it
        could wait for itself. So may a signal handler that has interrupted one of KVQL's own loans, and an urgent
        loan, except for ``:memory:``."""
        ends = time.monotonic() + (self._timeout if timeout is None else timeout)
        process.notice()
        loan = _Loan()
        loan.gives_up = gives_up
        thread = threading.get_ident()
        is_nested = beside is not None or any(other.thread == thread for other in self._loans.copy())
        loan.thread = thread if is_own else 0
        try:
            if not is_nested and (not is_urgent or self._parsed.kind == "memory"):
                self._admit(loan, ends)
            else:
                self._loans.add(loan)
            connection = self._take(loan, ends)
            yield connection
            if not connection.closed:
                connection.commit()
        finally:
            try:
                self._give_back(loan)
            except BaseException:  # a signal handler has raised
                self._give_back(loan)
                raise
            finally:
                self._loans.discard(loan)
                if self._returned.empty():
                    self._returned.put(None)

    def _call(self, work: Callable[[Connection, Any], T], argument: Any) -> T:
        """Return ``work(connection, argument)``. It must leave the settings alone, and begin no transaction.

        So an idle connection needs no commit and no reset afterwards, which would cost more than a read."""
        if not process.SAME[0]:
            process.notice()
        loan = _Loan()
        loan.thread = threading.get_ident()
        idle = self._idle
        try:
            with self._lock:
                if len(self._loans) < self._max_size and self._autocommit and idle:
                    loan.connection = idle[-1][1]
                    del idle[-1]
                    self._loans.add(loan)
            connection = loan.connection
            if connection is None:
                with self._lend(None, None) as connection:
                    return work(connection, argument)
            result = work(connection, argument)
            returned = time.monotonic(), connection
            with self._lock:
                has_surplus = len(idle) >= self._min_size and idle and idle[0][0] < returned[0] - IDLE_S
                if not (self._closed or has_surplus or idle is not self._idle):
                    loan.connection = None
                    idle.append(returned)
            return result
        finally:
            try:
                if loan.connection is not None:
                    self._give_back(loan)
            except BaseException:  # a signal handler has raised
                self._give_back(loan)
                raise
            finally:
                self._loans.discard(loan)
                if self._returned.empty():
                    self._returned.put(None)

    def _admit(self, loan: _Loan, ends: float) -> None:
        """Wait until fewer than ``max_size`` connections are lent, and count this loan."""
        while True:
            with self._lock:
                if not self._is_exhausted:
                    self._loans.add(loan)
                    return
            if (left_s := ends - time.monotonic()) <= 0:
                raise errors.error(
                    errors.LIMIT,
                    f"all {self._max_size} connections in the pool are in use",
                    hint="return connections to the pool sooner, or increase max_size",
                )
            if self._returned.__class__ is not queue.SimpleQueue:  # gevent has patched since
                self._returned = queue.SimpleQueue()
            with suppress(queue.Empty):
                self._returned.get(timeout=min(left_s, _LOOK_S))
            signals.run_postponed()

    def _take(self, loan: _Loan, ends: float) -> Connection:
        self._check_open()
        with self._lock:
            if idle := self._idle:
                loan.connection = idle[-1][1]
                del idle[-1]
                return loan.connection
        if self.__first is not None and not self.__first.closed:
            self._min_size += 1  # close none of them early: the store ends with the first one
            client = self.__first._client.sibling()
            client.namespace = self._namespace or ""
            client.claims = self.__first._first_claims
            loan.connection = self._adopt(Connection(client, autocommit=self._autocommit))
        else:
            loan.connection = self._connect(max(ends - time.monotonic(), 1.0), loan.gives_up)
        return loan.connection

    def _give_back(self, loan: _Loan) -> None:
        """Take a connection back from a thread, and roll back its open transaction.

        Keep the connection for other threads, unless it is broken or the pool is closed.
        """
        connection = loan.connection
        if connection is None or connection.closed:
            return
        try:
            connection._roll_back_open()
        except Error:
            connection.close()
            return
        connection._reset(autocommit=self._autocommit, isolation_level=self._options.get("isolation_level", ""))
        connection._client.namespace = self._namespace or ""
        now, surplus = time.monotonic(), []
        with self._lock:
            loan.connection = None
            if self._closed:
                surplus.append(connection)
            else:
                self._idle.append((now, connection))
            while len(self._idle) > self._min_size and self._idle[0][0] < now - IDLE_S:
                surplus.append(self._idle.popleft()[1])
        for each in surplus:
            each.close()

    def _close_idle(self) -> None:
        with self._lock:
            idle, self._idle = self._idle, deque()
        for _, connection in list(idle):
            with suppress(Error):
                connection.close()

    def _check_open(self) -> None:
        if self._closed:
            message, hint = self._closed_texts
            raise errors.InterfaceError(message, sqlstate="08003", hint=hint)

    def close(self) -> None:
        """Close the pool. Connections in use are closed after their ``with`` blocks. A second call does nothing."""
        process.notice()
        with self._lock:
            self._closed = True
            idle, self._idle = self._idle, deque()  # in a signal handler, the interrupted call may be using the old one
        try:
            self._end_waits()
        finally:
            for _, connection in list(idle):
                connection.close()

    def __enter__(self) -> ConnectionPool:
        self._check_open()
        return self

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> None:
        self.close()
