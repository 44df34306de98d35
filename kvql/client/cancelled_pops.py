"""Put an item back if a server has committed its POP before the cancellation of the task arrived.

This is frequent under ``asyncio.wait_for``: the task that has waited longest gets the item, and times out next.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvql import errors
from kvql.client.doubts import emit
from kvql.client.rows import whole_if_small
from kvql.result import Result
from kvql.transport import Exchange
from kvql.values.texts import shorten

if TYPE_CHECKING:
    from kvql.client.tasks import AsyncClient


async def put_back(exchange: Exchange, client: AsyncClient) -> None:
    """Wait for the answer to a stopped POP, and return its item to the list. Then release the lane of ``client``."""
    popped = Result()
    try:
        popped = await whole_if_small(exchange)
        if popped.row_count:
            await _undo(popped, client)
    except errors.Error as e:
        for key, _ in popped.rows:
            emit(errors.ResultWarning(f"a cancelled POP could not put back its item of {shorten(key)}: {e.message}"))
    finally:
        client.give_back()


async def _undo(popped: Result, client: AsyncClient) -> None:
    try:
        await client.run("RESTORE REVISION ?", [popped.committed])
    except errors.Error as e:
        if e.sqlstate == errors.OUTCOME_UNKNOWN:
            raise
        # without history, the item can only go to the end of the list
        [(key, value)] = popped.rows
        await client.run("PUSH ? ?", [key, value])
