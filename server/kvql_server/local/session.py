"""Carry out statements on a store in this process. The code is the same as on a server, but without an event loop.

A lock lets one statement run at a time. If other programs use the store, too, a long query lets them run in between.
Results are returned only when all commits that they show are durable.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any, Final

from kvql import errors
from kvql.commands import COMMANDS
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values.times import without_months
from kvql_server.access.auth import LOCAL
from kvql_server.executor import Lane, Pages, Watching, Work, step
from kvql_server.local import START_NAMESPACE, Shared
from kvql_server.protocols import text
from kvql_server.request.context import Changed
from kvql_server.watching.watcher import Shown, Watcher

TICK_STATEMENTS: Final = 64
"""The number of statements, of all sessions together, after which the store's maintenance runs, such as the
removal of expired pairs."""
TICK_S: Final = 0.1
"""The interval, in seconds, at which a WATCH that waits for changes runs the store's maintenance. Without a server,
this maintenance otherwise runs only together with statements."""
_MAY_PURGE: Final = frozenset({"drop_namespace", "transaction", "text"})
_LONG_QUERIES: Final = frozenset(name for name, command in COMMANDS.items() if command.query and command.long)


class LocalSession:
    """A session of a store in this process. It carries out requests with the rights of an administrator."""

    def __init__(self, shared: Shared, *, in_pages: bool = False) -> None:
        """Open a session. With ``in_pages``, the rows of a large result are an iterator over lists of rows."""
        self._shared = shared
        self._in_pages = in_pages
        if "executor" in vars(shared):
            self._executor = shared.executor
        else:
            with shared.lock:  # the first session creates the executor
                self._executor = shared.executor
        self._lane = Lane(START_NAMESPACE)
        self._principal = LOCAL
        self._work: Work | None = None
        self.on_commit: Callable[[int, int, int], None] | None = None
        """A function that is called after each commit of a statement with BATCHES. Its arguments are the number of
        changed pairs, the number of commits, and how much of the namespace was read, in percent (0: unknown)."""

    def work(self, request: pb.Request) -> Work:
        """Return the object with which a request can be cancelled, also before ``execute`` is called."""
        return self._executor.work(request.deadline_ms)

    def execute(self, request: pb.Request, work: Work | None = None) -> list[Result]:
        """Carry out a request and return a list of results. A request with the text of several statements has one
        result for each; other requests have one. All changes are durable when this returns."""
        shared = self._shared
        work = self._work = work or self._executor.work(request.deadline_ms)
        work.on_commit = self._between
        command = request.WhichOneof("command")
        if shared.scheduler is not None and command in _LONG_QUERIES:
            work.scheduler = shared.scheduler
        shared.lock.take(work)
        try:
            self._tick()
            try:
                if command == "text":
                    return self._settle(self._text(request, work), work)
                return self._settle([step(self._executor.execute(request, self._lane, self._principal, work))], work)
            finally:
                if work.revision:
                    shared.sync(work.revision)
                if command in _MAY_PURGE:
                    shared.erase()
        finally:
            shared.lock.release()

    def watch(self, request: pb.Request, work: Work | None = None) -> tuple[Result, LocalWatch]:
        """Start a WATCH. Returns a result with the columns of the events, and an object that delivers the events."""
        shared = self._shared
        work = self._work = work or self.work(request)
        shared.lock.take(work)
        try:
            result = step(self._executor.execute(request, self._lane, self._principal, work))
        finally:
            shared.lock.release()
        assert isinstance(result.rows, Watching)
        return result, LocalWatch(shared, result.rows.watcher, work)

    def _between(self, changed: Changed) -> None:
        """Let other threads use the store between two commits of a statement with BATCHES."""
        self._tick()
        self._shared.lock.release()
        try:
            if self.on_commit is not None and self._work is not None:
                self._shared.sync(self._work.revision)
                self.on_commit(*changed)
        finally:
            self._shared.lock.take()

    def _tick(self) -> None:
        self._shared.statements += 1
        if self._shared.statements % TICK_STATEMENTS == 1:
            self._shared.tick()

    def _text(self, request: pb.Request, work: Work) -> list[Result]:
        results: list[Result] = []
        for single in text.requests(request):
            results.append(step(text.carry_out(self._executor, single, self._lane, self._principal, work)))
        return results

    def _settle(self, results: list[Result], work: Work) -> list[Result]:
        for result in results:
            if isinstance(result.rows, Watching):
                result.rows.close()
                raise errors.error(errors.NOT_SUPPORTED, "a watch in process is begun by watch()")
            if isinstance(result.rows, Pages):
                pages = self._pages(result.rows, work)
                rows: Any = pages if self._in_pages else chain.from_iterable(pages)
                result.rows = rows
            elif result.rows and isinstance(result.rows, list):
                result.rows = without_months(result.rows)
        return results

    def _pages(self, pages: Pages, work: Work) -> Iterator[list[tuple[Any, ...]]]:
        """Yield the rows of a query in pages. The store is locked only while a page is computed, so other threads can
        use it in between."""
        try:
            while True:
                self._shared.lock.take(work)
                try:
                    page = pages.next_page()
                finally:
                    self._shared.lock.release()
                if page is None:
                    return
                yield without_months(page)
        finally:
            with self._shared.lock:
                pages.close()

    def cancel(self) -> None:
        """Cancel the running statement, which then raises the error 57014. Signal handlers and other threads may call
        this."""
        if self._work is not None:
            self._work.cancel()

    def close(self) -> None:
        """Close the session: roll back its open transaction. Further calls do nothing."""
        with self._shared.lock:
            self._lane.rollback()


class LocalWatch:
    """A running WATCH of a store in this process. While it waits for events, other threads can use the store."""

    def __init__(self, shared: Shared, watcher: Watcher, work: Work) -> None:
        self._shared = shared
        self._watcher = watcher
        self._work = work
        self._ticked_s = 0.0
        self.start = watcher.start

    async def page(self) -> Shown:
        """Wait for the next events of the watch, or for the report that there are none. Raises the error that ends the
        watch."""
        shared = self._shared
        while True:
            shared.lock.take(self._work)
            try:
                if time.monotonic() - self._ticked_s > TICK_S:
                    shared.tick()
                    self._ticked_s = time.monotonic()
                shown = step(self._watcher.page())
                if shown is not None:
                    shared.sync(self._work.revision)
                    return shown
            finally:
                shared.lock.release()
            await self._watcher.wait(TICK_S)

    def cancel(self) -> None:
        """End the watch with the error 57014. Signal handlers and other threads may call this."""
        self._work.cancel()

    def close(self) -> None:
        """Close the watch. Further calls do nothing."""
        with self._shared.lock:
            self._watcher.close()
