"""Deliver commits to those who watch a namespace, as soon as the commits are on the disk."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Protocol

from kvql_server.engines import base
from kvql_server.engines.interests import Interest, Interests
from kvql_server.engines.journal import Journal
from kvql_server.engines.journal_records import Record, changes_of

if TYPE_CHECKING:
    import asyncio


class Replay(Protocol):
    """Reads those commits of a namespace whose changes are not in its journal."""

    async def older(self, after: int) -> tuple[list[base.Commit], int]:
        """Return the next commits after a revision that is before ``Journal.whole_after``, and where to go on."""

    def large(self, revision: int) -> Iterable[base.Change]:
        """Return the changes of one commit, which are read only when they are needed."""


class _Waiting:
    """The watchers of one namespace: their number, and a future for each one that waits for the next commit."""

    __slots__ = ("count", "interests", "journal", "waiters")

    def __init__(self, journal: Journal) -> None:
        self.journal = journal
        self.count = 0
        self.interests = Interests()
        self.waiters: set[asyncio.Future[None]] = set()

    def wake(self) -> None:
        waiters, self.waiters = self.waiters, set()
        for waiter in waiters:
            # a closed event loop raises RuntimeError, and its watchers no longer wait
            with contextlib.suppress(RuntimeError):
                waiter.get_loop().call_soon_threadsafe(_finish, waiter)

    def expect(self, interest: Interest) -> None:
        """Let the watcher of an interest wait for the next commit, like one that watches all keys."""
        if interest.waiter is not None:
            self.waiters.add(interest.waiter)
            interest.waiter = None


class Watchers:
    """All watchers of an engine. They are woken when a new commit is on the disk.

    Call :meth:`durable` and :meth:`close` from any thread, and the other methods from the engine's thread.
    """

    def __init__(self, revision: int) -> None:
        self._durable = revision
        # a reentrant lock, because the garbage collector may end a watch while this thread already holds the lock
        self._mutex = threading.RLock()
        self._waiting: dict[Journal, _Waiting] = {}
        self._changed: set[_Waiting] = set()  # namespaces whose newest commits may not be on the disk yet
        self._closed = False

    @property
    def revision(self) -> int:
        """The newest revision that watchers may see."""
        return self._durable

    def durable(self, revision: int) -> None:
        """Let watchers see all commits up to ``revision``, because these are on the disk now."""
        if revision <= self._durable:
            return
        with self._mutex:
            if revision > self._durable:  # another thread may have been faster
                self._durable = revision
            if not self._changed:
                return
            changed, self._changed = self._changed, set()
            for waiting in changed:
                waiting.wake()
                if waiting.journal.newest > revision:
                    self._changed.add(waiting)

    def completed(self, journal: Journal) -> None:
        """Wake the watchers of a namespace, because all changes of a large commit are now in its ``journal``."""
        with self._mutex:
            if waiting := self._waiting.get(journal):
                waiting.wake()

    def archived(self, journal: Journal) -> None:
        """Note that the newest commit of a namespace has no records in its journal, and may have changed any key."""
        with self._mutex:
            if waiting := self._waiting.get(journal):
                self._changed.add(waiting)
                for interest in waiting.interests.all:
                    interest.changed(journal.newest, journal.newest)
                    waiting.expect(interest)

    def close(self) -> None:
        """End all watches with :class:`base.Closed`."""
        self._closed = True
        with self._mutex:
            for waiting in list(self._waiting.values()):
                for interest in list(waiting.interests.all):
                    waiting.expect(interest)
                    interest.close()  # so that it can be used with a store that was read again
                waiting.wake()

    async def watch(
        self,
        journal: Journal,
        from_revision: int,
        check: Callable[[], None],
        interest: Interest | None = None,
        replay: Replay | None = None,
    ) -> AsyncIterator[base.Commit]:
        """Return the commits after ``from_revision``, each as soon as it is on the disk.

        ``check`` is called before each wait, and raises an error if the engine has stopped.
        """
        seen = from_revision
        waiting = self._enter(journal)
        try:
            if interest is not None and interest.leave is None:
                self._follow(journal, interest)
            while True:
                check()
                if self._closed:
                    raise base.Closed("the store was closed")
                if interest is not None:
                    seen = interest.resume(seen, journal.shown(self._durable))
                if interest is not None and interest.last <= seen:
                    due: list[base.Commit] = []
                elif replay is not None and seen < journal.whole_after:
                    due, seen = await replay.older(seen)
                    if not due:
                        continue
                else:
                    due = journal.commits(seen, self._durable, None if replay is None else replay.large)
                if not due:
                    await self._wait(waiting, seen, interest)
                for commit in due:
                    seen = commit.revision
                    yield commit
        finally:
            self._leave(waiting)

    async def _wait(self, waiting: _Waiting, seen: int, interest: Interest | None) -> None:
        import asyncio

        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        with self._mutex:
            if interest is not None and interest.last <= seen and not self._closed:
                interest.passed, interest.waiter = seen, waiter
            elif self._closed or waiting.journal.has_news(seen, self._durable):
                return  # do not wait, because a new commit has arrived since the last check
            else:
                waiting.waiters.add(waiter)
                if waiting.journal.newest > self._durable:
                    self._changed.add(waiting)
        try:
            await waiter
        finally:
            waiting.waiters.discard(waiter)
            if interest is not None and interest.waiter is waiter:
                interest.waiter = None

    def _follow(self, journal: Journal, interest: Interest) -> None:
        """Record the changes that concern an interest, until it is closed."""
        waiting = self._enter(journal)

        def leave() -> None:
            with self._mutex:
                waiting.interests.remove(interest)
            self._leave(waiting)

        with self._mutex:
            interest.last, interest.leave = max(journal.newest, journal.whole_after), leave
            waiting.interests.add(interest)

    def _on_change(self, waiting: _Waiting, records: Sequence[Record]) -> None:
        with self._mutex:
            self._changed.add(waiting)
            if waiting.interests.all:
                first = records[0].revision - changes_of(records[0]) + 1
                for interest in waiting.interests.concerned(records):
                    interest.changed(first, records[-1].revision)
                    waiting.expect(interest)

    def _enter(self, journal: Journal) -> _Waiting:
        waiting = self._waiting.get(journal)
        if waiting is None:
            waiting = self._waiting[journal] = _Waiting(journal)
            journal.on_change = partial(self._on_change, waiting)
        waiting.count += 1
        return waiting

    def _leave(self, waiting: _Waiting) -> None:
        waiting.count -= 1
        if not waiting.count:
            waiting.journal.on_change = None
            with self._mutex:
                del self._waiting[waiting.journal]
                self._changed.discard(waiting)


def _finish(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
