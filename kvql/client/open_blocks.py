"""Refuse a write that runs inside a ``transaction()`` block, but on another connection than the block's.

Such a write would be committed even if the block rolled back. It can come from a dict that was opened separately, or
from a thread that has inherited the block's context, as with ``asyncio.to_thread``.

Each connection has a set of *places*: the addresses of its store, and a marker for its pool or shared connection. A
writer names the places that it is *guarded* in. A dict names them all. A cache names only its marker, so that it stays
independent of the transactions on other data.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

from kvql import errors

Places = frozenset[object]


class OpenBlock:
    """A block that may write. It surrounds the code that has entered it, and the code that inherits its context."""

    def __init__(self, connection: Any) -> None:
        self.connection = connection
        """None after the block has ended."""
        self.process_id = os.getpid()
        # ended blocks are removed here, because a block can end in another context
        BLOCKS.set((*[block for block in BLOCKS.get() if block.connection is not None], self))


BLOCKS: Final[ContextVar[tuple[OpenBlock, ...]]] = ContextVar("kvql_open_blocks", default=())
"""The blocks around the running code, and some that have ended. If it is empty, you can skip ``check_write``."""


@contextmanager
def outside_blocks() -> Iterator[None]:
    """Allow writes that KVQL makes for itself, such as renewing a lease or creating a namespace."""
    token = BLOCKS.set(())
    try:
        yield
    finally:
        BLOCKS.reset(token)


def check_write(guarded: Places, connections: Iterable[object]) -> None:
    """Raise 25001 if the caller is inside a block in one of these places, unless it is on one of ``connections``."""
    surrounding = [(block, connection) for block in BLOCKS.get() if (connection := block.connection) is not None]
    if not surrounding:
        BLOCKS.set(())
    for block, connection in surrounding:
        if guarded.isdisjoint(connection._places) or block.process_id != os.getpid():
            continue
        if connection.transaction_state == "none":  # the program has ended the transaction itself
            continue
        if not any(vars(own) is vars(connection) for own in connections):  # aliases share their attributes
            raise errors.error(
                errors.ACTIVE_TRANSACTION,
                "cannot write here, because the surrounding transaction() block could not roll this write back",
                hint="write through the block's own connection or dict, and in its own thread; open further dicts "
                "with store.open(namespace), and use kvql.aio.open instead of asyncio.to_thread",
            )
