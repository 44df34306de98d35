"""Write commits to the log on the disk. They wait in a queue, so that one write and one sync make many durable.

The engine's thread adds commits to the queue. The log's own thread, or a caller of :meth:`Log.flush`, writes them to
the disk. After a failed write or sync, the log accepts no more commits: it is not known what is on the disk, and a
second sync may report success for data that is lost (https://wiki.postgresql.org/wiki/Fsync_Errors).
"""

from __future__ import annotations

import contextlib
import errno
import os
import threading
import time
from collections.abc import Callable, Sequence
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Final, Literal, NoReturn, TypeAlias

from msgspec import Struct

from kvql.hosts import process
from kvql_server.engines import base
from kvql_server.engines.disk.files import File
from kvql_server.engines.disk.record import (
    RECORD_EXTRA_BYTES,
    RECORD_HEADER_BYTES,
    SEGMENT_HEADER_BYTES,
    frame_commits,
    previous_crc,
)
from kvql_server.engines.store_lock import Lock
from kvql_server.system.logs import logger

if TYPE_CHECKING:
    import asyncio


SyncMode: TypeAlias = Literal["always", "interval", "checkpoint"]

ALLOCATE_MIN: Final = 1 << 20
ALLOCATE_MAX: Final = 1 << 24
"""The smallest and the largest number of bytes by which the log file grows. This disk space is reserved before it is
needed. So a write cannot fail because the disk is full, and syncs are faster."""
SECTOR_BYTES: Final = 512
WRITE_BYTES: Final = 1 << 20
"""About how many bytes of the queue are written at once. Joining a whole large commit would block other threads."""
_GROUP_SPARE: Final = 1 << 17
"""The disk space, in bytes, that the first commit of a group must leave for the others."""
INTERVAL_S: Final = 1.0
_LOCK_AGAIN_S: Final = 0.01
_NO_RECORD: Final = bytes(RECORD_HEADER_BYTES)
FULL: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


class Segment:
    """An open file of the log. The next record starts at offset ``end``; disk space is reserved up to ``allocated``."""

    __slots__ = ("allocated", "end", "file", "number", "path")

    def __init__(self, file: File, path: str, number: int, end: int) -> None:
        self.file = file
        self.path = path
        self.number = number
        self.end = end
        self.allocated = end

    def reserve(self, length: int, *, is_tight: bool = False, limit: Callable[[], int] | None = None) -> None:
        """Reserve disk space for ``length`` more bytes, and for later records unless it ``is_tight``. Raises
        :class:`base.StoreFull` if there is not enough."""
        if self.end + length <= self.allocated:
            return
        step = min(max(ALLOCATE_MIN, self.end), ALLOCATE_MAX)
        want = length if is_tight else max(length, step)
        if limit is not None and not is_tight:
            want = min(want, limit())
            if want < length:
                raise _full(self.path, OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)))
        try:
            self.file.allocate(self.end, want)
        except OSError as e:
            if e.errno not in FULL:
                raise
            if want > length + ALLOCATE_MIN // 16:
                # if the disk has no space for the usual reservation, reserve only the bytes that are needed now
                try:
                    self.file.allocate(self.end, length)
                except OSError as again:
                    raise _full(self.path, again) from None
                want = length
            else:
                raise _full(self.path, e) from None
        self.allocated = self.end + want


def _full(path: str, error: OSError) -> base.StoreFull:
    folder = os.path.dirname(path)
    return base.StoreFull(
        f"no space left for the log in {folder} ({error.strerror}); writes will fail until you free some space"
    )


class _Batch(Struct, frozen=True):
    segment: Segment
    offset: int
    data: bytes
    revision: int


class _Waiter(Struct, frozen=True):
    revision: int
    future: asyncio.Future[None]


class Log:
    """The queue of commits that are not on the disk yet, and the thread that writes them.

    After each sync, the log calls ``on_synced`` with the newest revision that is on the disk. This can happen in any
    thread.
    """

    def __init__(
        self,
        segment: Segment,
        epoch: int,
        crc: int,
        revision: int,
        mode: SyncMode,
        lock: Lock,
        on_synced: Callable[[int], None],
    ) -> None:
        self.segment = segment
        self.epoch = epoch
        self.crc = crc
        self.synced_revision = revision
        self.begun = revision
        """The newest revision when the log began to use its present file, which has only later commits."""
        self.failed: str | None = None
        self.is_tight = False
        """Whether no more disk space is reserved than each record needs."""
        self.mode: SyncMode = mode
        self.has_timer = mode != "always"
        """Whether the log's thread writes the queue at intervals."""
        self.on_failure: Callable[[], None] | None = None
        self._lock = lock
        self._on_synced = on_synced
        self._queue: list[_Batch] = []
        self._group: list[bytes] | None = None
        """The records that will be written as one. None if each is written alone."""
        self._group_bytes = 0
        self._queue_lock = threading.Lock()
        self._io_lock = threading.Lock()
        self._waiters: list[_Waiter] = []
        self._wake: SimpleQueue[bool] = SimpleQueue()
        self._unsynced: set[Segment] = set()
        self._written_revision = revision
        self._thread = threading.Thread(target=self._run, name="kvql-log", daemon=True)
        self._started = False

    # ── the engine's side ─────────────────────────────────────────────────────────────────────────────────────

    def append(self, data: bytes, revision: int, *more: bytes) -> None:
        """Add encoded records to the queue. ``revision`` is that of the last one. Reserve disk space for them first."""
        if self._group is not None:
            self._group += (data, *more)
            self._group_bytes += sum(map(len, (data, *more)))
            return
        segment = self.segment
        with self._queue_lock:
            for piece in (data, *more):
                self._queue.append(_Batch(segment, segment.end, piece, revision))
                segment.end += len(piece)
        if self.has_timer and not self._started:
            self._start()

    def append_commits(self, payloads: Sequence[bytes], revision: int, commit_time: int) -> None:
        """Add a record for each of some consecutive commits. ``revision`` is that of the last one."""
        first = revision + 1 - len(payloads)
        data, self.crc = frame_commits(self.epoch, self.crc, first, self.synced_revision, commit_time, payloads)
        self.append(data, revision)

    def reserve(self, size: int, limit: Callable[[], int] | None = None) -> None:
        """Reserve disk space for ``size`` more bytes. Raises :class:`base.StoreFull` if there is not enough.

        ``limit`` returns the most by which the log may grow. It does not apply while the spare space is in use."""
        spare = _GROUP_SPARE if self._group == [] else 0
        segment = self.segment
        size += self._group_bytes + spare
        if segment.end + size > segment.allocated:
            segment.reserve(size, is_tight=self.is_tight, limit=limit)

    @property
    def is_in_group(self) -> bool:
        return self._group is not None

    def begin_group(self) -> None:
        """Collect all records until ``end_group``."""
        assert self._group is None, "another request has begun a group"
        self._group, self._group_bytes = [], RECORD_EXTRA_BYTES

    def end_group(self) -> list[bytes]:
        """Return the records that were collected."""
        group, self._group, self._group_bytes = self._group, None, 0
        assert group is not None
        return group

    def rotate(self, segment: Segment, revision: int) -> None:
        """Write all commits after ``revision`` to a new log file."""
        with self._queue_lock:
            self.segment = segment
            self.begun = revision

    def skip(self, size: int, revision: int, *, is_synced: bool = True) -> None:
        """Record that another process has written ``size`` more bytes, which end with this revision."""
        with self._io_lock:
            segment = self.segment
            segment.end += size
            segment.allocated = max(segment.allocated, segment.end)
            self._written_revision = revision
            if is_synced:
                self.synced_revision = revision
                self._unsynced.clear()
            else:
                self._unsynced.add(segment)
        self._on_synced(revision)

    def note_synced(self, revision: int) -> None:
        """Record that the file was synced through another descriptor, after this revision was written."""
        with self._io_lock:
            self.synced_revision = max(self.synced_revision, revision)

    async def synced(self, revision: int) -> None:
        """Wait until commits up to ``revision`` are on the disk, and no other server can have newer ones."""
        await self._written(revision)
        while time.monotonic() > self._lock.held_until:
            try:
                self._lock.check()
            except OSError as e:
                self.fail(e)
            self.check()
            import asyncio

            await asyncio.sleep(_LOCK_AGAIN_S)

    async def _written(self, revision: int) -> None:
        self.check()
        if self.mode != "always" or revision <= self.synced_revision:
            return
        import asyncio

        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        with self._queue_lock:
            self.check()  # check again whether the log has failed: a failed log would never end the wait
            self._waiters.append(_Waiter(revision, future))
        self.poke()
        await future

    def sync(self, revision: int) -> None:
        """Make all commits up to ``revision`` durable: write and sync the queue in the caller's thread."""
        if self.mode == "always" and revision > self.synced_revision:
            self.flush()
        else:
            self.check()

    def poke(self) -> None:
        """Wake the log's thread, so that it writes the queue to the disk."""
        if not self._started:
            self._start()
        self._wake.put(True)

    @property
    def has_queued(self) -> bool:
        return bool(self._queue)

    def check(self) -> None:
        if self.failed is not None:
            raise base.OutcomeUnknown(self.failed)

    # ── the writing side ──────────────────────────────────────────────────────────────────────────────────────

    def flush(self, *, sync: bool = True) -> None:
        """Write the queue to the disk, and sync it unless ``sync`` is false.

        Raises :class:`base.OutcomeUnknown` if this fails, or if the log has failed before.
        """
        with self._io_lock:
            self.check()
            with self._queue_lock:
                batches, self._queue = self._queue, []
            try:
                self._lock.check()
                if batches and self._lock.is_advisory:
                    _check_end(batches[0].segment, batches[0].offset, batches[0].data)
                self._write(batches)
                if batches:
                    self._written_revision = batches[-1].revision
                if sync:
                    self._sync()
                # report an error if another process has opened the store, because it may have read the log without
                # these commits
                self._lock.check()
            except BaseException as e:  # noqa: BLE001 - it is raised again
                self._abort(e)
            revision = self._written_revision if sync else self.synced_revision
            self.synced_revision = revision
        self._on_synced(revision)
        if self._waiters:  # a later one wakes the thread again
            self._release(revision)

    def _abort(self, error: BaseException) -> NoReturn:
        """Stop the log after a failed write. Commits may be missing, and recovery ignores everything after a gap."""
        self.fail(error)
        if not isinstance(error, Exception):
            raise error
        raise base.OutcomeUnknown(self.failed) from None

    def _write(self, batches: list[_Batch]) -> None:
        if len(batches) == 1 and not self._unsynced:  # the usual case in embedded mode, where nothing needs joining
            batch = batches[0]
            self._unsynced.add(batch.segment)
            if (written := batch.segment.file.write_at(batch.data, batch.offset)) != len(batch.data):
                raise _short_write(written, batch.data)
            return
        at, rest = 0, b""
        while at < len(batches):
            segment, offset = batches[at].segment, batches[at].offset - len(rest)
            end, size = at, 0
            pieces = [rest]
            while end < len(batches) and batches[end].segment is segment and size < WRITE_BYTES:
                pieces.append(batches[end].data)
                size += len(batches[end].data)
                end += 1
            if self._unsynced and segment not in self._unsynced:
                # sync the old log file before anything is written to the next one, so that a crash can damage only the
                # newest file
                self._sync()
            data, rest = b"".join(pieces), b""
            at = end
            if end < len(batches) and batches[end].segment is segment:
                # End this write at the border of a disk sector. Otherwise, the next write would change a sector that
                # contains earlier commits, and a crash could destroy them.
                cut = max(0, len(data) - (offset + len(data)) % SECTOR_BYTES)
                data, rest = data[:cut], data[cut:]
                if not data:
                    continue
            self._unsynced.add(segment)
            written = segment.file.write_at(data, offset)
            if written != len(data):
                raise _short_write(written, data)

    def _sync(self) -> None:
        for segment in self._unsynced:
            segment.file.sync()
        self._unsynced.clear()

    def fail(self, error: BaseException) -> None:
        """Stop the log for good, and report the first error to all who wait for their commits."""
        if self.failed is not None:
            return
        why = (error.strerror if isinstance(error, OSError) else None) or str(error) or type(error).__name__
        # Log a traceback only for unexpected errors. An interrupt (Ctrl+C) needs none, because the caller raises it
        # again.
        unforeseen = error if isinstance(error, Exception) and not isinstance(error, OSError) else None
        self.failed = (
            f"could not write to the log {self.segment.path} ({why}): unconfirmed commits "
            "may be lost, and writes are disabled until the store is reopened"
        )
        if self.on_failure is not None:
            self.on_failure()
        logger(__name__).critical("%s", self.failed, exc_info=unforeseen)
        with self._queue_lock:
            waiters, self._waiters = self._waiters, []
            self._queue.clear()
        for waiter in waiters:
            _call(waiter.future, _refuse, waiter.future, self.failed)

    def _release(self, revision: int) -> None:
        by_loop: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = {}
        with self._queue_lock:
            later = []
            for waiter in self._waiters:
                if waiter.revision > revision:
                    later.append(waiter)
                else:
                    by_loop.setdefault(waiter.future.get_loop(), []).append(waiter.future)
            self._waiters = later
        for futures in by_loop.values():
            _call(futures[0], _accept, futures)

    # ── the thread ────────────────────────────────────────────────────────────────────────────────────────────

    def _start(self) -> None:
        self._started = True
        self._thread.start()

    def _run(self) -> None:
        generation = process.generation  # under gevent this is a greenlet, which a forked child inherits
        timeout = None if self.mode == "always" else INTERVAL_S
        while True:
            try:
                go_on = self._wake.get(timeout=timeout)
            except Empty:
                go_on = True
            while go_on and not self._wake.empty():
                go_on = self._wake.get()
            if not go_on or generation != process.generation:
                return
            if not self._queue and not self._waiters and not self._unsynced:
                continue
            try:
                self.flush(sync=self.mode != "checkpoint")
            except base.OutcomeUnknown:
                return

    def stop(self) -> None:
        """End the log's thread without writing the queue. Tests use this to simulate a crash."""
        if self._started:
            self._wake.put(False)
            self._thread.join()

    def drain(self) -> None:
        """End the log's thread, and write the queue unless the log has failed."""
        self.stop()
        if self.failed is None:
            self.flush()

    def close(self, final: bytes, revision: int) -> None:
        """Write ``final``, the last record of the log, and close the file. Call :meth:`drain` before."""
        if self.failed is None:
            with contextlib.suppress(base.StoreFull):
                self.segment.reserve(len(final))
                self.append_final(final, revision)
            self.flush()
            # Remove the unused space at the end of the log file. If this fails, readers ignore the zeros there.
            with contextlib.suppress(OSError):
                self.segment.file.truncate(self.segment.end)
        self.segment.file.close()

    def append_final(self, final: bytes, revision: int) -> None:
        """Add the last record of the log to the queue. The log's thread must have ended before."""
        with self._queue_lock:
            self._queue.append(_Batch(self.segment, self.segment.end, final, revision))
            self.segment.end += len(final)


def _short_write(written: int, data: bytes) -> OSError:
    return OSError(errno.EIO, f"short write: {written} of {len(data)} bytes")


def _check_end(segment: Segment, offset: int, data: bytes) -> None:
    """Raise OSError unless the record that ``data`` continues ends at ``offset``. Only zeros may follow it."""
    expected = previous_crc(data) if offset > SEGMENT_HEADER_BYTES else b""
    found = segment.file.read_at(len(expected) + RECORD_HEADER_BYTES, offset - len(expected))
    if found == expected + _NO_RECORD:
        return
    if not found.startswith(expected) or found[len(expected) :].strip(b"\0"):  # the file may end before a whole header
        raise OSError(errno.ESTALE, f"another process has changed the file, which should end at offset {offset}")


def _call(future: asyncio.Future[None], callback: Callable[..., None], *arguments: object) -> None:
    with contextlib.suppress(RuntimeError):  # a closed event loop raises RuntimeError, and nobody waits for its results
        future.get_loop().call_soon_threadsafe(callback, *arguments)


def _accept(futures: list[asyncio.Future[None]]) -> None:
    for future in futures:
        if not future.done():
            future.set_result(None)


def _refuse(future: asyncio.Future[None], message: str) -> None:
    if not future.done():
        future.set_exception(base.OutcomeUnknown(message))
