"""Wake only one thread when gRPC has an event, however many blocking connections are waiting.

``grpc.aio`` announces all events of a process on one socket, which it registers with every event loop. Whichever loop
reads the socket passes each event on to the loop that it belongs to. If every loop watched the socket, each response
would wake every waiting thread (a thundering herd).

So the loops follow the leader/followers pattern, in which only the leader watches the socket:

- A loop that starts to wait becomes the leader, because the next event is probably its own.
- A leader that stops waiting promotes the follower that started to wait most recently.

Neither step wakes a thread, because an epoll set can be changed while another thread waits on it (``man 2
epoll_wait``). There is no lock, since a signal handler or a finalizer can interrupt any step and use another
connection. Instead, a loop always demotes the others *before* it promotes itself. A race can therefore leave two
leaders for a moment, which is harmless, but it can't leave none.

Without epoll, and under gevent, every loop watches the socket.
"""

from __future__ import annotations

import select
import selectors
import socket
from contextlib import suppress
from typing import Any, Final
from weakref import WeakKeyDictionary

HAS_EPOLL: Final = selectors.DefaultSelector.__name__ == "EpollSelector"
TAKE_OVER_MIN_S: Final = 0.05
"""A follower takes over after this long without an event, in case the leader is stuck in a finalizer or a debugger."""
TAKE_OVER_MAX_S: Final = 1.0
"""The interval doubles up to this limit, so that a long wait costs almost nothing."""


class _Group:
    """The selectors that share one socket."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor: Final = descriptor
        self.leaders: Final[set[SharedSocketSelector]] = set()
        self.waiting: Final[dict[SharedSocketSelector, None]] = {}
        """The selectors that can be promoted, in the order in which they started to wait."""

    def lead(self, selector: SharedSocketSelector) -> None:
        """Make ``selector`` the leader. If it already is the only one, this makes no system call."""
        self.waiting[selector] = None
        others = self.leaders - {selector}
        for other in others:
            self.leaders.discard(other)
            other.watch(self, 0)
        if others or selector not in self.leaders:
            self._promote(selector)

    def leave(self, selector: SharedSocketSelector) -> None:
        """Record that ``selector`` has stopped waiting. If it was the leader, promote a follower."""
        self.waiting.pop(selector, None)
        if selector not in self.leaders:
            return
        while followers := list(self.waiting):
            self._promote(followers[-1])
            if followers[-1] in self.waiting:  # otherwise it may have left without noticing its promotion
                return

    def _promote(self, selector: SharedSocketSelector) -> None:
        selector.watch(self, select.EPOLLIN)
        self.leaders.add(selector)


_groups: Final[WeakKeyDictionary[socket.socket, _Group]] = WeakKeyDictionary()
"""A forked child loads gRPC again and gets a new socket, so it never changes the epoll sets of its parent."""


class SharedSocketSelector(selectors.DefaultSelector):
    """The selector of a blocking connection's event loop. Use it only if ``HAS_EPOLL`` is true."""

    _selector: select.epoll | None

    def __init__(self) -> None:
        super().__init__()
        self._group: _Group | None = None
        self._is_held = False
        self._take_over_s = TAKE_OVER_MIN_S

    def share(self, shared: socket.socket) -> None:
        """Take turns with the other selectors at watching ``shared``, which has just been registered."""
        if self._group is None:
            self._group = group = _groups.setdefault(shared, _Group(shared.fileno()))
            group.leaders.add(self)

    def stop_sharing(self) -> None:
        """Forget the shared socket, without changing any epoll set."""
        group, self._group = self._group, None
        self._is_held = False
        if group is not None:
            group.waiting.pop(self, None)
            group.leaders.discard(self)

    def watch(self, group: _Group, events: int) -> None:
        """Choose the events of the shared socket that wake this selector. Safe to call from other threads."""
        epoll = self._selector
        if epoll is not None and group is self._group:
            with suppress(OSError):  # gRPC has just closed its socket
                epoll.modify(group.descriptor, events)

    def hold(self) -> None:
        """Count as waiting until ``release``, even between calls of ``select``.

        Otherwise, the event that confirms a write would wake a follower. Other connections depend on this thread in the
        meantime, so it must not run the application's code.
        """
        if (group := self._group) is not None:
            self._is_held = True
            group.lead(self)

    def release(self) -> None:
        self._is_held = False
        self._take_over_s = TAKE_OVER_MIN_S
        if (group := self._group) is not None:
            group.leave(self)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        group = self._group
        if group is None:
            return super().select(timeout)
        try:
            if not self._is_held:
                group.lead(self)
            ready = super().select(self._take_over_s if timeout is None else min(timeout, self._take_over_s))
            if not ready and timeout != 0:
                self._take_over_s = min(2 * self._take_over_s, TAKE_OVER_MAX_S)
                group.leaders.discard(self)  # so that its epoll set is updated in any case
                group.lead(self)
            return ready
        finally:
            if not self._is_held:
                group.leave(self)

    def unregister(self, fileobj: Any) -> selectors.SelectorKey:
        key = super().unregister(fileobj)
        if (group := self._group) is not None and key.fd == group.descriptor:
            self.stop_sharing()  # gRPC shuts down after its last channel, and starts again with a new socket
        return key

    def close(self) -> None:
        """Drop the epoll object, which closes itself as soon as no other thread is using it in ``watch``.

        If it were closed here, that thread could change an unrelated epoll set that has reused the descriptor.
        """
        self.stop_sharing()
        self._selector = None
