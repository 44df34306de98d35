"""Find the connection for an operation of a ``Store``, if ``with`` blocks of its thread hold some.

A block covers the task that has entered it, and the tasks that inherit its context. It never covers another thread,
because a connection serves one thread at a time. Any other task of the thread gets a connection of its own, unless it
could then wait for a lock of the block. That wait would stop the block too, so the task joins it and gets a warning.
"""

from __future__ import annotations

import sys
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final

from kvql import errors

if TYPE_CHECKING:
    from kvql.dbapi import Connection
    from kvql.pool import ConnectionPool
    from kvql.replica.one_state import Listed

_JOINED: Final = (
    "this task has joined the open transaction of another task, and its writes are lost if that one rolls back\n"
    "HINT: do not await inside store.transaction(), or use kvql.aio"
)
OUTLIVED: Final = (
    "this block was not atomic: it was part of the transaction of another task, which has ended before it\n"
    "HINT: await the task inside that transaction, or start it afterwards"
)
_ENTERED: Final[ContextVar[tuple[Block, ...]]] = ContextVar("kvql_blocks", default=())
"""The blocks that cover the running task, and some that have ended."""


class Block:
    """A block of ``Store.transaction`` or ``Store.connection``, or a single operation."""

    is_open = True
    is_transaction = False
    read_only = False
    has_written = False
    is_in_loop = True
    """False for a transaction that began outside an event loop."""

    def cover_task(self) -> None:
        # ended blocks are removed here, because a block can end in another context
        _ENTERED.set((*[block for block in _ENTERED.get() if block.is_open], self))


class TransactionBlock(Block):
    is_transaction = True

    def __init__(self, *, read_only: bool) -> None:
        self.read_only = read_only
        self.is_in_loop = _is_in_loop()


class Held:
    """The state of one store in one thread. Create it with ``greenlets.per_thread``."""

    listed: Listed | None = None

    def __init__(self) -> None:
        self.blocks: dict[Block, Connection] = {}
        """The open blocks, oldest first."""

    def choose(self, pool: ConnectionPool, *, writes: bool) -> Connection | None:
        """Return the held connection that the running task must use, or None if it needs one of its own."""
        entered = _ENTERED.get()
        own = [block for block in self.blocks if block in entered]
        connection = self.blocks[own[-1]] if own else self._to_join(pool)
        if connection is None or not writes:
            return connection
        if own:
            own[0].has_written = True
        if len(own) < len(self.blocks):
            self.refuse_to_wait(connection)
            others = [block for block, held in self.blocks.items() if held is connection and block not in own]
            is_foreign = not own or any(block.is_transaction for block in others)
            if is_foreign and connection.transaction_state != "none":
                warn(_JOINED)
        return connection

    def _to_join(self, pool: ConnectionPool) -> Connection | None:
        is_remote = pool._parsed.remote
        for block, connection in self.blocks.items():
            if not block.is_in_loop:
                return connection  # the block runs this code with an older context, as ``asyncio.Runner`` does
            if block.read_only or connection.transaction_state == "none":
                continue
            # a server cannot see that two connections belong to one thread
            if is_remote or connection._client.reads_committed or _has_lock(connection):
                return connection
        if is_remote and pool._is_exhausted:
            return next(iter(self.blocks.values()))
        return None

    def forget(self, connection: Connection) -> None:
        for block in [block for block, held in self.blocks.items() if held is connection]:
            block.is_open = False
            del self.blocks[block]

    def has_written(self, connection: Connection) -> bool:
        return any(block.has_written for block, held in self.blocks.items() if held is connection)

    def refuse_to_wait(self, connection: Connection) -> None:
        """Raise 55P03 if a write on this connection would wait for another task of the thread."""
        if any(held is not connection and _has_lock(held) for held in self.blocks.values()):
            raise errors.error(
                errors.LOCK_NOT_AVAILABLE,
                "could not obtain the lock for writing: another task of this thread holds it",
                hint="do not await while a transaction has an explicit lock, or use kvql.aio",
            )


def warn(message: str) -> None:
    from kvql.client.doubts import emit

    emit(errors.TransactionWarning(message))


def _has_lock(connection: Connection) -> bool:
    return getattr(connection._client._transport, "has_firm_turn", False)


def _is_in_loop() -> bool:
    find_loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", None)  # importing asyncio is slow
    return find_loop is not None and find_loop() is not None
