"""Block other writes to a namespace, so that a long statement can finish.

If another request changes what a statement has read, the statement is repeated. A long statement might never finish
that way. After a few conflicts, other writes to its namespace wait until it has finished. Reads, and writes to other
namespaces, go on.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import MEMBERS, SYSTEM_NAMESPACE, Conflict
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    import asyncio

LOOK_S: Final = 0.1
"""The interval, in seconds, at which a blocked write checks whether it was cancelled."""


class Hold:
    """A lock with which one statement blocks other writes to its namespace. The server has only one such lock, so only
    one statement at a time can do this."""

    __slots__ = ("_engine", "_name", "_released", "_storage", "call")

    def __init__(self, engine: ManagedEngine) -> None:
        self._engine = engine
        self.call: Call | None = None
        """The statement that holds the lock, or None."""
        self._released: asyncio.Event
        self._name = self._storage = ""
        """The locked namespace, and the name under which the engine keeps its pairs."""

    def take(self, call: Call, transaction: Transaction, conflict: Conflict) -> None:
        """Block other writes to the namespace in which this statement had a conflict. Does nothing if another statement
        already blocks writes to a namespace."""
        import asyncio

        storage = conflict.guard.namespace.removesuffix(MEMBERS)  # each writer of members also writes a head
        if self.call is None and storage != SYSTEM_NAMESPACE:
            self.call, self._storage, self._name = call, storage, transaction.name(storage)
            self._released = asyncio.Event()
            self._engine.hold_expiry(storage)

    def release(self, call: Call) -> None:
        """Let other writes go on if this statement has blocked them."""
        if self.call is call:
            self.call = None
            self._engine.hold_expiry("")
            self._released.set()

    def blocks(self, storage: str) -> bool:
        return self.call is not None and storage == self._storage

    async def passed(self, call: Call, transaction: Transaction | None = None) -> None:
        """Wait while another statement blocks writes to the namespace to which this request or its transaction
        writes."""
        import asyncio

        while self.call is not None and self.call is not call and self._stops(call, transaction):
            await asyncio.sleep(0)  # a short statement begins without the task that a timeout needs
            call.work.check()
            try:
                async with asyncio.timeout(LOOK_S):
                    await self._released.wait()
            except TimeoutError:
                continue

    def _stops(self, call: Call, transaction: Transaction | None) -> bool:
        if transaction is not None:
            return bool(transaction.writes.of(self._storage))
        command = getattr(call.request, call.request.WhichOneof("command") or "", None)
        return self._name == (getattr(command, "namespace", "") or call.request.namespace or call.lane.namespace)
