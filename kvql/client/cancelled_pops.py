"""Put an item back if a server has committed its POP before the cancellation of the task arrived.

This is frequent under ``asyncio.wait_for``: the task that has waited longest gets the item, and times out next. The end
of ``asyncio.run`` also cancels the tasks of the connection, so the work then goes on with a second one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.result import Result
from kvql.support.warning import emit
from kvql.transport.failures import GRACE_S, outcome_unknown
from kvql.transport.reconnecting import Remedy, Wait, remedy_for
from kvql.transport.repeats import fence
from kvql.v1 import kvql_pb2 as pb
from kvql.values.texts import shorten

if TYPE_CHECKING:
    from kvql.client.base import BaseClient
    from kvql.client.tasks import AsyncClient
    from kvql.transport.exchange import SessionExchange
    from kvql.transport.wire import WireTransport

PUT_BACK_S: Final = 10.0
"""How long ``close``, and the end of ``asyncio.run``, wait for the items of cancelled POPs to return to their lists."""
SETTLE_S: Final = 4.0
"""The same for a blocking dict. It is less than ``pool.END_WAITS_S``, for which its ``close`` waits."""
_CONNECTIONS_MAX: Final = 4
"""How many connections a request tries. The end of the loop, or the network, may end a second one, too."""


class _LastingTask(asyncio.Task[bool]):
    """A task that has some time left after it is cancelled. ``asyncio.run`` may cancel it before its first step."""

    def cancel(self, msg: Any = None) -> bool:
        if not self.done():
            self.get_loop().call_later(PUT_BACK_S, super().cancel, msg)
        return not self.done()


async def _outlast(task: asyncio.Task[bool]) -> None:
    """Wait until a task has ended. A cancellation, as by the caller's own timeout, takes effect only afterwards."""
    cancellation = None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as e:
            cancellation = e
    if cancellation is not None:
        raise cancellation


def in_doubt(error: errors.Error) -> errors.Error:
    """Return the error of a POP that ``close`` has ended, and that may have taken an item."""
    if error.sqlstate == errors.OUTCOME_UNKNOWN:
        return error
    return outcome_unknown("the connection was lost before it could be closed")


class CancelledPops:
    """The cancelled POPs of one connection whose items may be on their way."""

    def __init__(self, transport: WireTransport, *, is_closing: bool = False) -> None:
        """``is_closing`` means that a pool cancels all requests of ``transport``, so that a second one is needed."""
        self._is_closing = is_closing
        self._transport = transport
        self._tasks: set[asyncio.Task[bool]] = set()
        self._unsettled = 0
        self._second: WireTransport | None = None
        self._opening = asyncio.Lock()

    async def add(self, exchange: SessionExchange, client: AsyncClient) -> bool:
        """Stop a POP, and wait briefly for its item to return. The lane of ``client`` is released afterwards.

        Return the result of ``_put_back``, or false if it has not finished.
        """
        exchange.stop()
        # a task of its own outlasts a second cancellation, and a slow server
        task = _LastingTask(self._put_back(exchange, client))
        self._tasks.add(task)
        self._unsettled += 1
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: client.give_back())
        try:
            await asyncio.wait([task], timeout=GRACE_S)
        finally:
            if self._transport.is_ending:  # the loop waits only for the tasks that it has cancelled, such as this one
                task.cancel()
                await _outlast(task)
        return task.done() and not task.cancelled() and task.exception() is None and task.result()

    async def settle(self, exchange: SessionExchange, client: BaseClient) -> bool:
        """Do the same for a failed POP of a blocking connection, whose loop runs only during this call."""
        self._unsettled += 1
        with suppress(TimeoutError):
            async with asyncio.timeout(SETTLE_S):
                return await self._put_back(exchange, client)
        return False

    async def wait(self) -> None:
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=PUT_BACK_S)

    async def _put_back(self, exchange: SessionExchange, client: BaseClient) -> bool:
        """Return true if the item is back, or if a server has confirmed that no copy of the POP has taken one."""
        popped = Result()
        try:
            popped = await self._outcome(exchange, client)
            if popped.row_count:
                await self._undo(popped, client)
        except errors.Error as e:
            for key, _ in popped.rows:
                message = f"a cancelled POP could not return its item to {shorten(key)}: {e.message}"
                emit(errors.ResultWarning(message))
            return e.sqlstate == errors.NO_TRANSACTION  # see ``fence``
        else:
            return True
        finally:
            self._unsettled -= 1
            if not self._unsettled and self._second is not None:
                second, self._second = self._second, None
                await second.close()

    async def _outcome(self, exchange: SessionExchange, client: BaseClient) -> Result:
        """Return the result of a stopped POP. An error means that it took nothing, or that no server can be asked."""
        try:
            return await exchange.result()
        except errors.Error as e:
            is_unknown = exchange.lost_at or e.sqlstate == errors.OUTCOME_UNKNOWN
            if not (is_unknown and exchange.request.repeat_key):
                raise
        pop = pb.Request()
        pop.CopyFrom(exchange.request)
        pop.lane = client._lane.number  # another task may have its lane by now
        pop.deadline_ms = 0
        try:
            return await self._send(fence(pop.repeat_key, pop.repeat_sequence, pop.lane))
        except errors.Error as e:
            if e.sqlstate != errors.INVALID:
                raise
        return await self._send(pop)  # its outcome is stored, so it does not wait

    async def _undo(self, popped: Result, client: BaseClient) -> None:
        try:
            await self._run(client, "RESTORE REVISION ?", [popped.committed])
        except errors.Error as e:
            if e.sqlstate == errors.OUTCOME_UNKNOWN:
                raise
            # without history, the item can only go to the end of the list
            [(key, value)] = popped.rows
            await self._run(client, "PUSH ? ?", [key, value])

    async def _run(self, client: BaseClient, text: str, parameters: Sequence[Any]) -> None:
        request = client._request(client.parse_one(text), parameters, None, text, None)
        assert request is not None
        await self._send(request)

    async def _send(self, request: pb.Request) -> Result:
        """Execute a write once, even if the connection ends meanwhile."""
        for _ in range(_CONNECTIONS_MAX - 1):
            transport = None
            try:
                transport = await self._open_transport()
                return await transport.submit_once(request).result()
            except errors.Error as e:
                # an open connection has repeated the request itself
                is_final = transport is not None and not transport.closed
                if is_final or remedy_for(e.sqlstate, Wait.ANSWER) is not Remedy.LEAVE:
                    raise
            except asyncio.CancelledError:
                # the end of the loop also cancels the task in which gRPC runs a login
                task = asyncio.current_task()
                if task is None or task.cancelling():
                    raise
        transport = await self._open_transport()
        return await transport.submit_once(request).result()

    async def _open_transport(self) -> WireTransport:
        if not (self._transport.closed or self._is_closing):
            return self._transport
        async with self._opening:
            if self._second is None or self._second.closed:
                self._second = await self._transport.sibling()
            return self._second
