"""Wait for the events of a watch, both for stores in this process and for servers."""

from __future__ import annotations

import time
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any

import msgspec

from kvql import errors
from kvql.protocol.codec import with_checksum
from kvql.v1 import kvql_pb2 as pb
from kvql.values import from_micros

if TYPE_CHECKING:
    import asyncio

Rows = list[tuple[Any, ...]]
MEMBER_WIDTH = 9
"""The number of columns that only WATCH MEMBERS OF has. The last one takes the place of the key in a position."""


class Position(str):
    """A string that marks how far a watch has read. Save it, and pass it as ``after`` to resume the watch."""

    __slots__ = ()

    def __new__(cls, text: str, *pickled: Any) -> Position:
        if pickled:  # 0.1.0 pickled a position as five fields, starting with the store's ID
            since, revision, key, initial = pickled
            text = with_checksum(msgspec.msgpack.encode((text, since, revision, initial, key)).hex())
        return super().__new__(cls, text)


def resume(request: pb.Request, after: str) -> None:
    """Let the WATCH in ``request`` continue after a position."""
    if not isinstance(after, str):
        raise errors.InterfaceError(
            f"a position must be str, not {type(after).__name__}", sqlstate=errors.INVALID, hint="pass watch.position"
        )
    request.resume = after


def position_after(position: str, row: tuple[Any, ...]) -> str:
    """Return the position after the event ``row``, which came after ``position``.

    Only the server knows what its positions mean. ``Progress`` in kvql.proto says how to add an event to one.
    """
    content, checksum = position.split(".")[-3:][:2]  # leave out an event that was added before
    # COMMIT and PROGRESS have no key: they follow all events of their revision
    key = row[-1 if len(row) == MEMBER_WIDTH else 2] or ""
    return with_checksum(f"{row[1]}.{key.encode().hex()}.{content}.{checksum}")


class Marks:
    """Adds the events COMMIT and PROGRESS to a watch that asks for its progress."""

    def __init__(self, progress_ms: int) -> None:
        self._interval_s = progress_ms / 1000
        self._due_s = 0.0
        self._open = 0
        """The revision of a commit whose end has not been marked yet, or 0."""

    def added(self, rows: Rows, progress: Any) -> Rows:
        """Return the events of a message with their marks. ``progress`` is its ``Progress``, or None."""
        if rows and rows[0][0] in ("INITIAL", "LIVE"):
            return rows
        out: Rows = []
        for row in rows:
            if row[1] != self._open:
                out += self._end_commit()
                self._open = row[1]
            out.append(row)
        if progress is None or progress.initial:
            return out
        if progress.key:  # the watch continues inside a commit
            self._open = progress.revision
            return out
        out += self._end_commit()
        if progress.time and (not out or time.monotonic() >= self._due_s):
            self._due_s = time.monotonic() + self._interval_s
            out.append(("PROGRESS", progress.revision, None, None, from_micros(progress.time), None))
        return out

    def _end_commit(self) -> Rows:
        revision, self._open = self._open, 0
        return [("COMMIT", revision, None, None, None, None)] if revision else []


class Fetching:
    """Waits for the events of a watch.

    If a caller stops waiting after its timeout, no event is lost: the next call returns it.
    """

    def __init__(self) -> None:
        self._task: asyncio.Task[Rows] | None = None
        self._fetched: str | None = None
        """The position after all events that have arrived, also those that the caller has not read yet."""
        self.position: str | None = None
        """The position after all events that the caller has read with the method ``more``."""
        self._marks: Marks | None = None

    def _arrived(self, request: pb.Request, rows: Rows, progress: Any) -> Rows:
        """Move ``_fetched`` past the events of a message, and return them. ``progress`` is its report, or None."""
        if progress is not None:
            self._fetched = progress.position
        elif rows and self._fetched is not None:
            self._fetched = position_after(self._fetched, rows[-1])
        if not request.watch.progress_ms:
            return rows
        self._marks = self._marks or Marks(request.watch.progress_ms)
        return self._marks.added(rows, progress)

    def _fetch(self) -> Coroutine[Any, Any, Rows]:
        """Wait for the next events and return them. Subclasses implement this.

        Pass each message to ``_arrived``. The position can also move on without events, when only
        pairs change that are not watched. Then set ``position``, too.
        """
        raise NotImplementedError

    async def ready(self, seconds: float | None) -> bool:
        """Wait up to ``seconds`` for events (None: no limit). Return whether ``more`` will return at once."""
        import asyncio

        if self._task is None:
            self._task = asyncio.ensure_future(self._fetch())
            self._task.add_done_callback(_retrieve_exception)
            # the loop of a blocking connection may never run again, so the program can end before this task
            self._task._log_destroy_pending = False  # type: ignore[attr-defined]  # asyncio.gather does the same
        task = self._task
        if not task.done():
            await asyncio.wait({task}, timeout=seconds)
        return task.done()

    async def more(self) -> Rows:
        """Wait for the next events and return them. Raises the error if the watch fails."""
        import asyncio

        await self.ready(None)
        task, self._task = self._task, None
        assert task is not None
        try:
            rows = task.result()
            self.position = self._fetched
            return rows
        except asyncio.CancelledError:
            raise errors.cancelled() from None

    def _drop(self) -> asyncio.Task[Rows] | None:
        """Cancel the task that waits for events, and return it. Return None if there is no such task."""
        task, self._task = self._task, None
        if task is not None and not task.get_loop().is_closed():
            task.cancel()
        return task


def _retrieve_exception(task: asyncio.Task[Rows]) -> None:
    """Read the task's exception, because asyncio logs exceptions that nobody has read.

    The exception is not needed if the watch was closed.
    """
    if not task.cancelled():
        task.exception()
