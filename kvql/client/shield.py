"""Delay exceptions of signal handlers, such as ``KeyboardInterrupt``, until the client is in a consistent state.

Python runs signal handlers between any two instructions of the main thread. Their exception could interrupt a commit,
or hit the event loop or a callback of gRPC, which ignores it. So the client replaces the handlers while it works. The
original handler is still called at once. If it raises, the client stops the statement, and raises the exception when
the work has ended. ``asyncio.Runner`` does the same for SIGINT.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable, Iterable, Iterator
from types import FrameType, TracebackType
from typing import Any, Final, TypeVar

from kvql.hosts import uwsgi

T = TypeVar("T")

_NUMBERS: Final = tuple(int(number) for number in signal.valid_signals() if not uwsgi.owns_signal(number))
"""The signals whose handlers can be replaced and restored."""
# use Python's internal module ``_signal``, because a call takes 0.4 µs there, and 4.6 µs in ``signal``
_signal: Final[Any] = getattr(signal, "_signal", signal)
_get: Final[Callable[[int], Any]] = _signal.getsignal
_set: Final[Callable[[int, Any], Any]] = _signal.signal
_known: tuple[tuple[Any, ...], list[tuple[int, Any]]] = (), []
"""The handlers of all signals when they were last read, and the result of ``_handled`` for them."""


def _handled() -> list[tuple[int, Any]]:
    """Return the signals that have a handler in Python, each with this handler."""
    global _known
    handlers = tuple(map(_get, _NUMBERS))
    if handlers != _known[0]:
        _known = handlers, [pair for pair in zip(_NUMBERS, handlers, strict=True) if callable(pair[1])]
    return _known[1]


class Shield:
    """A context manager that delays exceptions of signal handlers, and raises the last one at its end. May be nested.

    Does nothing outside the main thread, because Python runs signal handlers only there.
    """

    def __init__(self, stop: Callable[[], object], before_handler: Callable[[], None] | None = None) -> None:
        """Prepare the ``with`` block. A signal handler calls ``stop``, which must make the client's work end soon."""
        self.pending: BaseException | None = None
        self.cancels = 0
        """Number of times that the client's method ``cancel`` was called."""
        self._cancels_before = 0
        self.cancels_all = False
        """Whether statements that have not begun yet are cancelled, too."""
        self._stop = stop
        self._before_handler = before_handler
        self._depth = 0
        self._passing = False
        self._saved: dict[int, Callable[[int, FrameType | None], object]] = {}
        self._handler: Final = self._handle

    @property
    def cancelled(self) -> bool:
        """Whether ``cancel`` was called since the ``with`` block began, perhaps before a statement was sent."""
        return self.cancels_all or self.cancels != self._cancels_before

    def __enter__(self) -> Shield:
        if self._depth:
            self._depth += 1
            return self
        self.pending = None
        self._cancels_before = self.cancels
        try:
            self._depth = 1
            if threading.get_ident() == threading.main_thread().ident:
                for number, handler in _handled():
                    if handler is not self._handler:
                        self._saved[number] = handler
                        _set(number, self._handler)
        except BaseException:
            # an original signal handler raised an exception before it was replaced; restore the others
            self._restore()
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> None:
        if self._depth > 1:
            self._depth -= 1
            return
        self._restore()
        if self.pending is not None:
            pending, self.pending = self.pending, None
            raise pending from pending.__cause__

    def _restore(self) -> None:
        try:
            for number in tuple(self._saved):
                # restore the original handler, unless the program has set a new one during the block
                if _get(number) is self._handler:
                    _set(number, self._saved[number])
                del self._saved[number]
        finally:
            # A signal handler that was just restored can raise an exception here. Then the remaining handlers are not
            # restored. With depth 0, their replacements only call the original handlers.
            self._depth = 0

    def _handle(self, number: int, frame: FrameType | None) -> None:
        handler = self._saved[number]
        if self._before_handler is not None:
            self._before_handler()
        if self._passing or not self._depth:
            handler(number, frame)
            return
        try:
            handler(number, frame)
        except BaseException as e:  # noqa: BLE001 - kept, and raised when the context ends
            self.pending = e
            self._stop()

    def passing(self, items: Iterable[T]) -> Iterator[T]:
        """Iterate over the user's ``items``.

        While the user's code computes an item, exceptions of signal handlers are raised at once. Only
        ``KeyboardInterrupt`` and ``SystemExit`` are delayed, because they would stop the event loop.
        """
        source = iter(items)
        while True:
            try:
                self._passing = True
                item = next(source)
            except StopIteration:
                return
            except (KeyboardInterrupt, SystemExit) as e:
                self.pending = e
                import asyncio

                raise asyncio.CancelledError from None
            finally:
                self._passing = False
            yield item
