"""Wait for the events of a watch, both for stores in this process and for servers."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any

import msgspec

from kvql import errors
from kvql.protocol.codec import with_checksum
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import from_micros

if TYPE_CHECKING:
    import asyncio

Rows = list[tuple[Any, ...]]
MEMBER_WIDTH = 9
"""The number of columns that only WATCH MEMBERS OF has. The last one takes the place of the key in a position."""


class _Fields(NamedTuple):
    store: str
    since: int
    revision: int
    key: str = ""
    initial: bool = False


class Position(str):
    """A string that marks how far a watch has read. Save it, and pass it as ``after`` to resume the watch.

    For compatibility with the named tuple that it replaced, it also has the attributes ``store``, ``since``,
    ``revision``, ``key`` and ``initial``. You can create one with
    ``Position(store, since, revision, key="", initial=False)``.
    """

    __slots__ = ()
    _fields = _Fields._fields

    def __new__(cls, *values: Any, **named: Any) -> Position:
        # programs for the tuple restore a saved position as ``Position(*saved)``, which now passes its characters
        if values and not named and all(isinstance(value, str) for value in values):
            return super().__new__(cls, "".join(values))
        store, since, revision, key, initial = _Fields(*values, **named)
        content = msgspec.msgpack.encode((store, since, revision, initial, key, ""))
        return super().__new__(cls, with_checksum(content.hex()))

    def _read(self) -> tuple[_Fields, str]:
        """Return the fields, and the namespace if the server has made the position. Raise 22023 if it is damaged."""
        text = self.rpartition(".")[0]
        try:
            if with_checksum(text) != self:
                raise ValueError
            last, last_key, content = text.split(".")[:3] if "." in text else ("", "", text)
            store, since, revision, initial, key, namespace, *_ = msgspec.msgpack.decode(bytes.fromhex(content))
            if last:
                revision, key = int(last), bytes.fromhex(last_key).decode()
        except (ValueError, TypeError, msgspec.MsgspecError):
            raise errors.error(errors.INVALID, "invalid watch position") from None
        return _Fields(store, since, revision, key, initial), namespace

    def __getattr__(self, name: str) -> Any:
        if name not in self._fields:
            raise AttributeError(f"'Position' object has no attribute {name!r}")
        return getattr(self._read()[0], name)

    def _asdict(self) -> dict[str, Any]:
        return self._read()[0]._asdict()

    def _replace(self, **changed: Any) -> Position:
        return Position(**self._asdict() | changed)


def resume(request: pb.Request, after: str) -> None:
    """Let the WATCH in ``request`` continue after a position."""
    if not isinstance(after, str):
        raise errors.InterfaceError(
            f"a position must be str, not {type(after).__name__}", sqlstate=errors.INVALID, hint="pass watch.position"
        )
    with contextlib.suppress(errors.Error):  # the server judges a position that this release cannot read
        fields, namespace = Position(after)._read()
        if not namespace:
            watch = request.watch
            watch.store, watch.since, watch.from_revision, watch.after_key, watch.initial = fields
            return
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
