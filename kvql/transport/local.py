"""Send requests to a store in this process, without network, login or event loop.

This module imports the server's package only when a store is opened. So the client can be installed without the server.
If another program shares the same store, ``shared`` sends the requests there.
"""

from __future__ import annotations

import os
import sys
import threading
from asyncio import Future
from collections.abc import Callable, Iterator
from getpass import getuser
from importlib import import_module
from itertools import islice
from typing import Any, Final, Protocol

from kvql import __version__, errors, sockets
from kvql.compiler.single_keys import SingleKeyStatement
from kvql.errors import Error
from kvql.result import Result
from kvql.transport import OnCommit, cancelled, forks, warn_unclosed
from kvql.transport.failures import skipped
from kvql.transport.fetching import Fetching, Rows, position_after
from kvql.v1 import kvql_pb2 as pb

SERVER: Final = "kvql_server"
NAMESPACE: Final = "main"
CHUNK_ROWS: Final = 1000
_TRIES: Final = 3
_used_elsewhere: Final[set[str]] = set()
"""The folders that this process has used through another program. If it opens one of them itself, it shares it, because
others may have used it through the same program."""


class LocalSession(Protocol):
    """The methods of a session that the client calls. The server's package implements them."""

    on_commit: OnCommit | None

    def execute(self, request: pb.Request) -> list[Result]: ...
    def watch(self, request: pb.Request) -> Any: ...
    def cancel(self) -> None: ...
    def close(self) -> None: ...


class LocalStore(Protocol):
    """The methods of an open store that the client calls. The server's package implements them."""

    @property
    def process(self) -> int | None:
        """The id of the process that has opened the store. None if it is this process."""

    def session(self) -> LocalSession: ...
    def close(self) -> None: ...


class Opener(Protocol):
    def __call__(self, target: str, *, share: bool) -> LocalStore:
        """Open a store. If ``share`` is true, let other programs of the same user use it, too."""


def opener() -> Opener:
    """Load the function that opens a store. Fail with 0A000 if the server's package is not installed."""
    try:
        # finding it by an entry point would take a tenth of the time in which the shell starts
        loaded: Opener = import_module(f"{SERVER}.local").open_folder
    except ModuleNotFoundError as e:
        missing = "are not installed" if e.name == SERVER else f"need the package {e.name}"
        raise _missing(f"stores in process {missing}") from None
    return loaded


def _missing(message: str) -> Error:
    return errors.error(errors.NOT_SUPPORTED, message, hint="run: pip install kvql")


def open_store(target: str, *, share: bool) -> LocalStore:
    """Open a store, or use it through the program that shares it."""
    folder = os.path.realpath(os.path.expanduser(target))
    socket = os.path.join(folder, sockets.NAME)
    tries = 0
    while True:
        if os.path.exists(socket):
            from kvql.transport import shared

            link = shared.link_to(folder)
            if link is not None:
                _used_elsewhere.add(folder)
                return shared.SharedStore(folder, link, lambda: open_store(folder, share=share))
        try:
            return opener()(target, share=share or folder in _used_elsewhere)
        except Error as e:
            # try again if a shell has just opened the store
            tries += 1
            if tries == _TRIES or e.sqlstate != errors.CANNOT_CONNECT or not os.path.exists(socket):
                raise


class LocalTransport:
    """A connection to a store in this process. It has one session of the store for each lane.

    A lane is a series of requests that run in order. The connection that opened the store also closes it.
    """

    submit_single_key: Callable[[SingleKeyStatement, str, int], Future[Result]] | None = None
    server_version: Final = __version__

    def __init__(self, store: LocalStore, namespace: str | None = None, *, owner: bool = True) -> None:
        self._store = store
        self.foreign = getattr(store, "foreign", None)
        self._owner = owner
        self._session: LocalSession | None = None
        """The session of the first lane. It is opened with the first request, which loads most of the server's code."""
        self._lanes: dict[int, LocalSession] = {}
        self._stopped: set[int] = set()
        self._open: set[LocalExchange | LocalWatched] = set()
        self._closed = False
        self._process = os.getpid()
        self.forked = False
        self.namespace = NAMESPACE if namespace is None else namespace
        self.user = getuser()
        self.direct: Callable[[pb.Request], Result] | None = self._direct
        forks.OPEN.add(self)

    @classmethod
    def open(cls, target: str, namespace: str | None = None, *, share: bool = False) -> LocalTransport:
        """Open a store. If ``share`` is true, let other programs of the same user use it, too."""
        store = open_store(target, share=share)
        try:
            return cls(store, namespace)
        except BaseException:
            store.close()
            raise

    @property
    def closed(self) -> bool:
        return self._closed

    @property
    def process(self) -> int | None:
        return self._store.process

    async def sibling(self) -> LocalTransport:
        return LocalTransport(self._store, self.namespace, owner=False)

    def _direct(self, request: pb.Request) -> Result:
        if self._session is None:
            self._session = self._of_lane(1)
        return self._session.execute(request)[-1]

    def check_known(self, request: pb.Request) -> None:
        pass

    def submit(self, request: pb.Request, *, own_stream: bool = False) -> LocalExchange | LocalWatched:
        """Execute ``request`` at once. If it fails, the method ``result`` of the returned object raises the error."""
        lane = request.lane
        if own_stream and request.HasField("watch"):
            return LocalWatched(self, self._store.session(), request)
        if lane in self._stopped:
            return LocalExchange(self, skipped())
        try:
            outcome: Result | Error = self._of_lane(lane).execute(request)[-1]
        except Error as e:
            outcome = e
            # after a lost connection, the lane must not go on without its transaction until the client knows of it
            if request.on_error == pb.ON_ERROR_STOP or e.sqlstate == errors.CONNECTION_LOST:
                self._stopped.add(lane)
        return LocalExchange(self, outcome, lane)

    def on_commit(self, lane: int, function: OnCommit | None) -> None:
        self._of_lane(lane).on_commit = function

    def _of_lane(self, lane: int) -> LocalSession:
        session = self._lanes.get(lane)
        if session is None:
            session = self._lanes[lane] = self._store.session()
        return session

    def error_seen(self, lane: int) -> None:
        self._stopped.discard(lane)

    def end_lane(self, lane: int) -> None:
        if self._closed:  # perhaps in a forked child, which must not end the parent's transaction
            return
        self._stopped.discard(lane)
        session = self._lanes.pop(lane, None)
        if session is not None:
            session.close()

    def cancel(self) -> None:
        for session in list(self._lanes.values()):
            session.cancel()
        for exchange in list(self._open):
            exchange.stop()

    def read(self, exchange: LocalExchange | LocalWatched) -> None:
        self._open.add(exchange)

    def done(self, exchange: LocalExchange | LocalWatched) -> None:
        self._open.discard(exchange)

    async def close(self) -> None:
        self._end()

    def _end(self) -> None:
        if self._closed:
            return
        self._closed = True
        self.direct = None
        for exchange in list(self._open):
            exchange.abandon()
        for session in self._lanes.values():
            session.close()
        if self._owner:
            self._store.close()

    def after_fork(self) -> None:
        self.forked = self._closed = True
        self._session = _Inherited()
        for exchange in self._open:
            forks.keep(vars(exchange).copy())
            exchange.after_fork()

    def dropped(self) -> None:
        if self._closed or self._process != os.getpid():
            return
        warn_unclosed("a store in process", self)
        if not sys.is_finalizing():
            # close the store in another thread: this thread may hold the store's locks, because the garbage collector
            # can interrupt it anywhere
            threading.Thread(target=self._end, name="kvql-unclosed", daemon=True).start()


class _Inherited:
    """Takes the place of the store's sessions in a forked child, which must not use the parent's locks and files."""

    on_commit: OnCommit | None = None

    def execute(self, request: pb.Request) -> list[Result]:
        raise forks.closed(forked=True)

    def watch(self, request: pb.Request) -> Any:
        raise forks.closed(forked=True)

    def cancel(self) -> None:
        """Do nothing, because the session belongs to the parent process."""

    close = cancel


class LocalExchange:
    """A request that was executed in this process, and its result or error."""

    endless: Final = False

    def __init__(self, transport: LocalTransport, outcome: Result | Error, lane: int = 0) -> None:
        self._transport = transport
        self._outcome = outcome
        self._lane = lane
        self._rows: Iterator[Any] | None = None
        self.cancelled = False

    async def result(self) -> Result:
        outcome = self._outcome
        if isinstance(outcome, Error):
            if outcome.sqlstate == errors.CONNECTION_LOST:
                self._transport.error_seen(self._lane)
            raise outcome
        if outcome.columns is not None and not isinstance(outcome.rows, list):
            self._rows = iter(outcome.rows)
            self._transport.read(self)
            outcome.rows = await self.more()
        return outcome

    @property
    def complete(self) -> bool:
        return self._rows is None

    async def more(self) -> list[tuple[object, ...]]:
        if self._rows is None:
            return []
        if self.cancelled:
            self.abandon()
            raise cancelled()
        rows = list(islice(self._rows, CHUNK_ROWS))
        if len(rows) < CHUNK_ROWS:
            self.abandon()
        return rows

    def stop(self) -> None:
        self.cancelled = True

    def abandon(self) -> None:
        self._rows = None
        self._transport.done(self)

    discard = abandon

    def after_fork(self) -> None:
        self._rows = None


class LocalWatched(Fetching):
    """A watch of a store in this process. Only waiting for its events needs an event loop."""

    endless: Final = True

    def __init__(self, transport: LocalTransport, session: LocalSession, request: pb.Request) -> None:
        super().__init__()
        self._transport = transport
        self._session = session
        self._request = request
        self._watch: Any = None
        self.complete = False

    async def result(self) -> Result:
        result, self._watch = self._session.watch(self._request)
        self._transport.read(self)
        self.position = self._fetched = self._watch.start.position
        return Result(result.columns, [])

    async def _fetch(self) -> Rows:
        while True:
            try:
                rows, progress = await self._watch.page()
            except Error as e:
                self._go_on(e)
                continue
            if progress is not None:
                self._fetched = progress.position
            elif rows and self._fetched is not None:
                self._fetched = position_after(self._fetched, rows[-1])
            if rows:
                return list(rows)
            self.position = self._fetched

    def _go_on(self, error: Error) -> None:
        """Start the watch again after the last event if another process had opened the store, and has ended.

        Raise all other errors.
        """
        try:
            if error.sqlstate != errors.CONNECTION_LOST or self._fetched is None:
                raise error
            self._watch.close()
            self._request.resume = self._fetched
            _, self._watch = self._session.watch(self._request)
        except Error:
            self._end()
            raise

    def stop(self) -> None:
        if self._watch is not None:
            self._watch.cancel()

    def abandon(self) -> None:
        self._drop()
        self._end()

    discard = abandon

    def after_fork(self) -> None:
        self._watch, self._session = None, _Inherited()

    def _end(self) -> None:
        self.complete = True
        if self._watch is not None:
            self._watch.close()
        self._session.close()
        self._transport.done(self)
