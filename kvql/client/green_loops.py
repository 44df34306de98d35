"""Let each greenlet of gevent run the event loop of its own connection.

asyncio allows one running loop in each thread, and all greenlets share a thread. So asyncio's state of the thread is
exchanged whenever a greenlet that runs a ``Loop`` is left or continued.
"""

from __future__ import annotations

import asyncio
import selectors
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final, NamedTuple
from weakref import WeakSet


class GreenSelector(selectors.SelectSelector):
    """Waits in the hub of the calling thread. gevent's own selector works only in the thread that has made it."""

    def __init__(self, interrupt: Callable[[BaseException], None]) -> None:
        """``interrupt`` gets each exception that is thrown into the waiting greenlet."""
        super().__init__()
        self._interrupt = interrupt

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        green = sys.modules["gevent.select"]
        keys = dict(self.get_map())
        poll = green.poll()
        for key in keys.values():
            reads = green.POLLIN if key.events & selectors.EVENT_READ else 0
            writes = green.POLLOUT if key.events & selectors.EVENT_WRITE else 0
            poll.register(key.fd, reads | writes)
        try:
            found = poll.poll(None if timeout is None else max(timeout, 0) * 1000)
        except BaseException as thrown:  # noqa: BLE001 - raised when the call has ended
            self._interrupt(thrown)
            return []
        ready = []
        for descriptor, flags in found:  # an error wakes both the reader and the writer
            reads = selectors.EVENT_READ if flags & ~green.POLLOUT else 0
            writes = selectors.EVENT_WRITE if flags & ~green.POLLIN else 0
            ready.append((keys[descriptor], reads | writes))
        return ready


class _State(NamedTuple):
    loop: asyncio.AbstractEventLoop | None = None
    task: asyncio.Task[Any] | None = None
    generator_hooks: tuple[Any, Any] = (None, None)


_aside: Final[dict[object, _State]] = {}
"""For each greenlet inside ``own_state``: its state while others run, and theirs while it runs."""
_traced: Final[WeakSet[object]] = WeakSet()
"""The hubs of the threads whose switches are traced."""


def _exchange(new: _State) -> _State:
    loop = asyncio._get_running_loop()
    task = None if loop is None else asyncio.current_task(loop)
    old = _State(loop, task, sys.get_asyncgen_hooks())
    if loop is not None and task is not None:
        asyncio._leave_task(loop, task)
    asyncio._set_running_loop(new.loop)
    if new.loop is not None and new.task is not None:
        asyncio._enter_task(new.loop, new.task)
    sys.set_asyncgen_hooks(*new.generator_hooks)
    return old


def _trace_switches() -> None:
    greenlet = sys.modules["greenlet"]
    hub = sys.modules["gevent"].get_hub()
    earlier = greenlet.gettrace()
    if earlier is not None and hub in _traced:
        return
    aside = _aside  # greenlets still switch after Python has emptied this module at its exit

    def on_switch(event: str, origin_and_target: tuple[object, object]) -> None:
        for each in origin_and_target:
            if each in aside:
                aside[each] = _exchange(aside[each])
        if earlier is not None:
            earlier(event, origin_and_target)

    greenlet.settrace(on_switch)
    _traced.add(hub)


@contextmanager
def own_state() -> Iterator[None]:
    """Begin a block without a running loop, and hide the loop that it runs from other greenlets. May be nested."""
    _trace_switches()
    current = sys.modules["greenlet"].getcurrent()
    outer = _exchange(_State())
    is_outermost = current not in _aside
    _aside.setdefault(current, outer)
    try:
        yield
    finally:
        _exchange(_aside.pop(current) if is_outermost else outer)
