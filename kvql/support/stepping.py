"""Run coroutines without an event loop, as those of a store in this process. A call costs 0.4 µs; a loop, 7 µs."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


class Suspended(RuntimeError):
    """The coroutine has tried to wait."""


class _Abandoned(BaseException):
    """Unwinds a coroutine that has tried to wait."""


def step(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never has to wait, and return its result. This works without an event loop."""
    try:
        work.send(None)
    except StopIteration as done:
        result: T = done.value
        return result
    try:
        work.throw(_Abandoned())  # close() alone would leave an asynchronous generator suspended, without its cleanup
    except (_Abandoned, StopIteration):
        pass
    finally:
        work.close()
    raise Suspended("a statement waited for an event loop, which is not available in embedded mode")
