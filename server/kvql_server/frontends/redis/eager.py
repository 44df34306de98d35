"""Run a coroutine without a task until it waits for something. Most GETs never wait; a task costs 15 µs."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Generator
from typing import Any


def begin(work: Coroutine[Any, Any, None]) -> asyncio.Task[None] | None:
    """Run the coroutine. If it must wait, return a task that does the rest. Functions of asyncio that need a task, such
    as ``asyncio.timeout``, fail until the coroutine has waited once."""
    try:
        awaited = work.send(None)
    except StopIteration:
        return None
    return asyncio.get_running_loop().create_task(_Rest(work, awaited))


class _Rest(Coroutine[Any, Any, None]):
    """The rest of a coroutine that waits for ``awaited``. The task that runs it must first be told so."""

    def __init__(self, work: Coroutine[Any, Any, None], awaited: Any) -> None:
        self._work = work
        self._awaited = awaited
        self._is_told = awaited is None  # after ``sleep(0)``, the start of the task is pause enough

    def send(self, value: Any) -> Any:
        if self._is_told:
            return self._work.send(value)
        self._is_told = True
        return self._awaited

    def throw(self, *error: Any) -> Any:
        self._is_told = True
        return self._work.throw(*error)

    def close(self) -> None:
        self._work.close()

    def __await__(self) -> Generator[Any, Any, None]:
        raise NotImplementedError("only a task can run this")
