"""Keep the work with files off a server's event loop: one thread writes them, and a few others read them.

Code that uses this module also runs in a program, which has no such threads. All calls are then made at once.

Threads read the files, so other clients do not wait for the disk. On Linux, a look-up of a few keys needs no thread if
the system's cache has their blocks. The exceptions concern only a namespace that is not loaded: the removal of expired
pairs, a ``TRUNCATE`` and its events, the check of a unique index inside ``BEGIN``, and a statement after 16 conflicts.
"""

from __future__ import annotations

import threading
import time
from bisect import bisect_right
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import chain
from operator import getitem
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

from kvql.hosts import signals
from kvql_server.engines import base
from kvql_server.engines.errors import Unusual

if TYPE_CHECKING:
    from concurrent.futures import Future, ThreadPoolExecutor

T = TypeVar("T")

READERS: Final = 8
SLICE_S: Final = 0.0003
"""The time for which a thread computes before it lets the event loop run. Python would switch later."""
_REST_MAX_S: Final = 0.01
_SORT_TEXTS: Final = 1024
_SAMPLE_STEP: Final = 32
_RUNS_MAX: Final = 64
_POLL_S: Final = 0.001
FEW_KEYS: Final = 4
"""The number of keys, or of ranges of an index, that :meth:`Threads.read_cached` may look up."""
_CACHED_BYTES: Final = 128 << 10
_CACHED_IN_A_ROW: Final = 16
"""After so many look-ups in the system's cache, one is refused, so that a long series lets other requests run."""


class _Own(threading.local):
    threads: Threads | None = None
    """The object that has started this thread, or None for other threads."""
    until_s = 0.0
    cached_bytes: int | None = None
    """Inside :meth:`Threads.read_cached`: the number of bytes that may still be read."""
    admits_handlers = False


_own: Final = _Own()


def pace() -> None:
    """In a thread of this module, release Python's lock from time to time. Call this often in long work, but not while
    you hold the store's mutex. Raises :class:`base.Closed` if the store is being closed."""
    if signals.postponed and _own.admits_handlers and signals.is_overdue():
        signals.run_postponed()
    if (threads := _own.threads) is not None and (over_s := time.monotonic() - _own.until_s) >= 0:
        if threads.is_cancelled:
            raise base.Closed("the store was closed")
        if not threads.is_working:
            time.sleep(1e-6)
        elif threads.rest:
            time.sleep(min(threads.rest * (SLICE_S + over_s), _REST_MAX_S))
        _own.until_s = time.monotonic() + SLICE_S


@contextmanager
def admitting_handlers(is_safe: bool) -> Iterator[None]:
    """If ``is_safe``, let :func:`pace` run a program's postponed signal handlers, which may read and commit."""
    before = _own.admits_handlers
    try:
        _own.admits_handlers = is_safe
        yield
    finally:
        _own.admits_handlers = before


class ReadableFile(Protocol):
    def read_at(self, length: int, offset: int, /) -> bytes: ...


def read_at(file: ReadableFile, length: int, offset: int) -> bytes:
    """Read from a layer. Inside :meth:`Threads.read_cached`, raise ``Unusual`` instead of waiting for the disk."""
    if _own.cached_bytes is None:
        return file.read_at(length, offset)
    _own.cached_bytes -= length
    read = getattr(file, "read_cached", None)
    data: bytes | None = None if read is None or _own.cached_bytes < 0 else read(length, offset)
    if data is None:
        raise Unusual
    return data


def sort(items: list[T], key: Callable[[T], Any] | None = None) -> list[T]:
    """Sort a list, perhaps in place. In a thread, do it in pieces: one call of ``sorted`` keeps Python's lock."""
    by: Any = key
    if _own.threads is None or len(items) <= _SORT_TEXTS:
        items.sort(key=by)
        return items
    size = max(_SORT_TEXTS, -(-len(items) // _RUNS_MAX))
    runs = []
    for at in range(0, len(items), size):
        runs.append(sort(items[at : at + size], key))
        pace()
    # Merge the runs as a sample sort does: a sample gives the limits of small buckets, and ``sorted`` merges each.
    sample = sort([item for run in runs for item in run[_SAMPLE_STEP - 1 :: _SAMPLE_STEP]], key)
    limits = sample[_SORT_TEXTS // _SAMPLE_STEP :: _SORT_TEXTS // _SAMPLE_STEP]
    starts = [0] * len(runs)
    out: list[T] = []
    bounds: list[Any] = limits if key is None else list(map(key, limits))
    for limit in bounds:
        ends = [bisect_right(run, limit, start, key=by) for run, start in zip(runs, starts, strict=True)]
        out += sorted(chain.from_iterable(map(getitem, runs, map(slice, starts, ends))), key=by)
        starts = ends
        pace()
    out += sorted(chain.from_iterable([run[start:] for run, start in zip(runs, starts, strict=True)]), key=by)
    return out


class Threads:
    """The threads of one store. The *worker* runs one job at a time, such as a save or a merge."""

    def __init__(self, *, is_on: bool = False) -> None:
        self.is_on = is_on
        """Whether layers are read and loaded in threads."""
        self.is_cancelled = False
        self.rest = 1.0
        """How many times as long as it has computed the worker then sleeps."""
        self.waits = 0
        """The number of reads for which a request has waited."""
        self._blocking = 0
        self._cached_reads = 0
        self._readers: ThreadPoolExecutor | None = None
        self._worker: threading.Thread | None = None
        self._calls: list[tuple[Callable[[], Any], Future[Any]]] = []

    def _enter(self) -> None:
        _own.threads = self

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def may_wait(self) -> bool:
        """Whether :meth:`read` lets other requests run."""
        return self.is_on and not self._blocking

    @contextmanager
    def blocking(self) -> Iterator[None]:
        """Read in the caller's thread inside this context, so that no other request runs."""
        self._blocking += 1
        try:
            yield
        finally:
            self._blocking -= 1

    def read_cached(self, function: Callable[[], T]) -> T:
        """Call a function that looks up a few keys in layers. Raise ``Unusual`` unless the system's cache has all that
        it needs. A thread would take several times as long as the look-up itself."""
        self._cached_reads += 1
        if not self._cached_reads % _CACHED_IN_A_ROW:
            raise Unusual
        _own.cached_bytes = _CACHED_BYTES
        try:
            return function()
        finally:
            _own.cached_bytes = None

    async def read(self, function: Callable[[], T], *, is_short: bool = False) -> T:
        """Call a function that reads layers. It may run in another thread, so it must use nothing that changes.
        If it ``is_short``, try :meth:`read_cached` first."""
        if not self.may_wait:
            return function()
        if is_short:
            with suppress(Unusual):
                return self.read_cached(function)
        import asyncio
        from concurrent.futures import ThreadPoolExecutor

        self._readers = self._readers or ThreadPoolExecutor(READERS, "kvql-read", self._enter)
        try:
            return await asyncio.get_running_loop().run_in_executor(self._readers, function)
        finally:
            self.waits += 1

    # ── the worker ────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def is_busy(self) -> bool:
        return self._worker is not None and self._worker.is_alive()

    @property
    def is_working(self) -> bool:
        """Whether the caller is the worker."""
        return self._worker is not None and threading.current_thread() is self._worker

    def start(self, job: Callable[[], object]) -> None:
        """Run a job in the worker, which must not be busy. Call :meth:`serve` until it has ended."""

        def run() -> None:
            self._enter()
            job()

        self._worker = threading.Thread(target=run, name="kvql-save", daemon=True)
        self._worker.start()

    def inside(self, function: Callable[[], T]) -> T:
        """Call a function in the engine's thread, between two requests. The worker waits for this."""
        if not self.is_working:
            return function()
        from concurrent.futures import Future

        result: Future[T] = Future()
        self._calls.append((function, result))
        try:
            return result.result()
        finally:
            del result  # a cycle with the traceback of its exception would keep the job's layers open

    def serve(self) -> None:
        """Make the call for which the worker waits, if there is one."""
        if self._calls:
            function, result = self._calls.pop()
            try:
                result.set_result(function())
            except BaseException as e:  # noqa: BLE001 - the worker raises it again
                result.set_exception(e)
                del result  # as in ``inside``

    def finish(self) -> None:
        """Serve the worker until its job has ended."""
        while self._worker is not None and self._worker.is_alive():
            self.serve()
            self._worker.join(_POLL_S)

    def close(self) -> None:
        """Stop all threads, and wait for them. Later work is done in the caller's thread."""
        self.is_on, self.is_cancelled = False, True
        self.finish()
        if self._readers is not None:
            self._readers.shutdown()
