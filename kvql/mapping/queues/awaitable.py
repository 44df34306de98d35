"""The queue of ``kvql.aio.Store``."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, Self

from kvql.mapping.queues.async_jobs import AsyncQueue
from kvql.mapping.values import V


class Queue(AsyncQueue[V]):
    """An asyncio version of ``kvql.Queue``, whose methods are coroutines.

    A worker loops with ``async for job in queue``, and runs each job inside ``async with job``. The table is created on
    first use. To create it immediately, await the queue.
    """

    def __await__(self) -> Generator[Any, None, Self]:
        return self._open().__await__()
