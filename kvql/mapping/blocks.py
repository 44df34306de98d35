"""Find the connection for an operation of a ``Store``, if ``with`` blocks of its thread hold some.

A block covers the task that has entered it, and the tasks that inherit its context. It never covers another thread,
because a connection serves one thread at a time. Any other task of the thread gets a connection of its own. If its
write would then wait for a lock of the block, it is refused, because that wait would stop the block too.

The transactions on one connection are savepoints, which must end in reverse order. So if an earlier one goes on or
ends, the later ones of other tasks are undone, and fail with 40001.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from contextvars import ContextVar
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from kvql import errors

if TYPE_CHECKING:
    from kvql import ast
    from kvql.dbapi import Connection

CLOSED: Final = ("the store is closed", "reopen the store; it is closed automatically at the end of a with block")
"""The message and the hint of the error."""
_ENTERED: Final[ContextVar[tuple[Block, ...]]] = ContextVar("kvql_blocks", default=())
"""The blocks that cover the running task, and some that have ended."""


class Block:
    """A block of ``Store.transaction`` or ``Store.connection``, or a single operation."""

    is_open = True
    is_transaction = False
    read_only = False
    savepoint: ast.Name | None = None
    is_in_loop = True
    """False for a transaction that began outside an event loop."""

    def cover_task(self) -> None:
        # ended blocks are removed here, because a block can end in another context
        entered = _ENTERED.get()
        if len(entered) == 1 and not entered[0].is_open:  # the usual case: one operation after another
            _ENTERED.set((self,))
        else:
            _ENTERED.set((*filter(attrgetter("is_open"), entered), self))


class TransactionBlock(Block):
    is_transaction = True

    def __init__(self, *, read_only: bool) -> None:
        self.read_only = read_only
        self.is_in_loop = _is_in_loop()


class Held:
    """The state of one store in one thread. Create it with ``greenlets.per_thread``."""

    def __init__(self) -> None:
        self.blocks: dict[Block, Connection] = {}
        """The open blocks, oldest first."""
        self.undone: set[Block] = set()
        """The blocks that are still running, but whose transactions have had to give way."""
        self.is_reading = False
        """Whether the thread is inside ``Backend.read_directly``. Only finalizers and signal handlers can see this."""

    def choose(self, *, writes: bool) -> Connection | None:
        """Return the held connection that the running task must use, or None if it needs one of its own."""
        entered = self._entered()
        own = [block for block in self.blocks if block in entered]
        connection = self.blocks[own[-1]] if own else None
        if writes and len(own) < len(self.blocks):
            # such a block runs this code with an older context, as ``asyncio.Runner`` does
            if not own and any(not (block.is_in_loop or block.read_only) for block in self.blocks):
                raise _foreign_transaction()
            self.refuse_to_wait(connection)
            if connection is not None:
                self.make_way(connection)
        return connection

    def _entered(self) -> tuple[Block, ...]:
        """Return the blocks that cover the running task. Raise 40001 if one of them was undone."""
        entered = _ENTERED.get()
        if not self.undone.isdisjoint(entered):
            raise undone_error()
        return entered

    def make_way(self, connection: Connection) -> None:
        """Keep the next statement of the running task out of the transactions and savepoints of other tasks."""
        for block in reversed(self._entered()):
            held = self.blocks.get(block)
            if block.is_transaction and held is not None and vars(held) is vars(connection):  # it may be an alias
                self.undo_after(block)
                return
        if any(block.is_transaction and vars(held) is vars(connection) for block, held in self.blocks.items()):
            raise _foreign_transaction()

    def undo_after(self, earlier: Block) -> None:
        """Roll back the transactions that other tasks have begun inside a block."""
        connection = self.blocks.get(earlier)
        if connection is None:
            return
        stack = [block for block, held in self.blocks.items() if held is connection]
        later = [block for block in stack[stack.index(earlier) + 1 :] if block not in _ENTERED.get()]
        if not later:
            return
        for block in later:
            del self.blocks[block]
        self.undone.update(later)
        with suppress(errors.Error):  # the transaction has then failed, which the earlier block reports
            if later[0].savepoint is None:
                connection._is_in_block = False
                connection.rollback()
            else:
                connection._roll_back_to(later[0].savepoint)

    def has_block_inside(self, outer: Block) -> bool:
        """Return whether a transaction that began inside a block is still open, as in a suspended generator."""
        stack = [block for block, held in self.blocks.items() if held is self.blocks.get(outer)]
        return bool(stack) and stack[-1] is not outer

    def forget(self, first: Block, connection: Connection) -> None:
        try:
            self.undo_after(first)
        finally:
            for block in [block for block, held in self.blocks.items() if held is connection]:
                block.is_open = False
                del self.blocks[block]

    def refuse_to_wait(self, connection: Connection | None) -> None:
        """Raise 55P03 if a write on this connection would wait for another task of the thread."""
        if any(held is not connection and _has_lock(held) for held in self.blocks.values()):
            raise errors.error(
                errors.LOCK_NOT_AVAILABLE,
                "could not obtain the write lock: it is held by another task in this thread",
                hint="do not await while a transaction holds a lock, or use kvql.aio",
            )


def _foreign_transaction() -> errors.Error:
    return errors.error(
        errors.ACTIVE_TRANSACTION,
        "this statement would become part of another task's open transaction",
        hint="do not await inside store.transaction(), or use kvql.aio",
    )


def outlived_error() -> errors.Error:
    return errors.error(
        errors.TRANSACTION_ABORTED,
        "the transaction was rolled back, because a nested block was still open when the outer block ended",
        hint="do not yield inside a nested store.transaction()",
    )


def undone_error() -> errors.Error:
    return errors.error(
        errors.CONFLICT,
        "the transaction was rolled back, because it began inside another task's transaction "
        "and was still open when that task continued",
        hint="do not await inside store.transaction(), or use kvql.aio",
    )


def _has_lock(connection: Connection) -> bool:
    """Return whether others must wait until the transaction ends. A plain write's lock gives way after a second."""
    if not connection._client.is_local:  # a server cannot see that two connections belong to one thread
        lane = connection._client._lane
        return lane.transaction != "none" and (lane.has_locks or (lane.has_written and lane.reads_committed))
    return getattr(connection._client._transport, "has_firm_turn", False)


def _is_in_loop() -> bool:
    find_loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", None)  # importing asyncio is slow
    return find_loop is not None and find_loop() is not None
