"""Let the writers of one key go one after the other, if they pause between their read and their commit.

Otherwise all of them would compute, one would commit, and the others would begin again. A queue only saves this work:
guards still decide. So a writer may leave it, or go on without its turn, at any time.
"""

from __future__ import annotations

import asyncio
from typing import Final
from weakref import WeakValueDictionary

from kvql_server.request.context import Call

WAIT_S: Final = 2.0
"""The time, in seconds, after which a writer goes on without its turn."""
_QUEUES: Final = WeakValueDictionary[tuple[int, str, str, str], asyncio.Lock]()


async def turn(call: Call, namespace: str, key: str) -> asyncio.Lock | None:
    """Wait for the earlier writers of a key. Return the lock to release, or None if they take too long."""
    # each user has queues of their own, so that one who may only read a key cannot delay its writers
    queue = _QUEUES.setdefault((id(call.engine), call.principal.name, namespace, key), asyncio.Lock())
    if asyncio.current_task() is None:
        await asyncio.sleep(0)  # a short statement begins without the task that a timeout needs
    left_s = call.work.left_s
    try:
        async with asyncio.timeout(WAIT_S if left_s is None else min(WAIT_S, left_s / 2)):
            await queue.acquire()
    except TimeoutError:
        return None
    return queue
