"""Make linearizable reads that do not wait for the timer of MongoDB's journal.

For such a read, the primary writes to its oplog, and waits until a majority has that entry on disk. But it flushes its
own journal only every 100 ms (``journalCommitInterval``). This matters if the majority needs the primary: with one
member, or with one of three down. A write with ``j: true`` flushes at once, even if it changes nothing.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Any, Final

from kvql_server.engines.mongodb.database import started

_USUAL_S: Final = 0.015
"""A healthy replica set answers within this time, and then gets no flush."""
_SLOW_FOR_S: Final = 10.0
"""For so long after a slower answer, each read asks for a flush at once."""
_PAUSES_S: Final = (0.001, 0.002, 0.008, 0.03)
"""The pauses before each flush. One that overtakes the read does not help."""


class Linearizable:
    """``send`` carries out a command. ``flush`` lets the primary flush its journal, and raises no error."""

    def __init__(
        self, send: Callable[[dict[str, Any]], Awaitable[dict[str, Any]]], flush: Callable[[], Awaitable[None]]
    ) -> None:
        self._send = send
        self._flush = flush
        self._slow_until_s = 0.0
        self._tasks: set[asyncio.Task[None]] = set()

    async def find(self, collection: str, id: int | str, **more: Any) -> dict[str, Any]:
        """Return MongoDB's reply. Its guarantee holds only for a filter that identifies one document (manual, "Read
        Concern linearizable")."""
        command = {"find": collection, "filter": {"_id": id}, "limit": 1, "singleBatch": True, **more}
        answered: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        task = started(self._flush_until(answered))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        try:
            return await self._send(command | {"readConcern": {"level": "linearizable"}})
        finally:
            answered.set_result(None)  # to cancel a flush would close its connection

    async def _flush_until(self, answered: asyncio.Future[None]) -> None:
        if time.monotonic() > self._slow_until_s:
            await asyncio.wait([answered], timeout=_USUAL_S)
            if answered.done():
                return
            self._slow_until_s = time.monotonic() + _SLOW_FOR_S
        for pause_s in _PAUSES_S:
            await asyncio.wait([answered], timeout=pause_s)
            if answered.done():
                return
            await self._flush()

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
