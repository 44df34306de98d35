# Made by tools/make_sync.py from kvql/_async/watch.py. Never edit: run `make sync`.
"""Watches: iterate over the changes of a namespace."""

from __future__ import annotations

from types import TracebackType

from kvql.client.events import Event, Events
from kvql.transport.fetching import Position


class Watch:
    """An iterator that yields an ``Event`` for each change to a namespace, in order, until you close it.

    If the connection breaks, the watch tries to reconnect for up to a minute, and then continues without missing or
    repeating any events. It raises an error if it can't reconnect (08001 or 08006), or if the changes that it missed
    are no longer in the history (72000).

    With a ``timeout``, iteration stops when no event arrives in time, and you can iterate again to continue. Similarly,
    Ctrl-C interrupts the wait without closing the watch.
    """

    def __init__(self, events: Events, timeout: float | None) -> None:
        self._events = events
        self.timeout = timeout
        """Number of seconds to wait for the next event before iteration stops. None means no limit."""

    def open(self) -> Watch:
        """Start the watch if it hasn't started yet. It reports all changes from this point on."""
        self._events.open()
        return self

    @property
    def position(self) -> Position | None:
        """The position after the last event returned. To continue from there, use ``con.watch(…, after=position)``."""
        text = self._events.position
        return None if text is None else Position(text)

    @property
    def closed(self) -> bool:
        """Whether the watch has been closed."""
        return self._events.closed

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> Event:
        event = self._events.next(self.timeout)
        if event is None:
            raise StopIteration
        return event

    def next(self, timeout: float | None = None) -> Event | None:
        """Return the next event, or None after ``timeout`` seconds without an event.

        Without an argument, the timeout of the watch applies.
        """
        return self._events.next(self.timeout if timeout is None else timeout)

    def close(self) -> None:
        """Stop the watch. May be called more than once."""
        self._events.close()

    def __enter__(self) -> Watch:
        return self.open()

    def __exit__(self, kind: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None) -> None:
        self.close()
