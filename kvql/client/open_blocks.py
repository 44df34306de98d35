"""Refuse a write that runs inside a ``transaction()`` block, but on another connection than the block's.

Such a write would be committed even if the block rolled back. It can come from a dict that was opened separately, or
from a thread that has inherited the block's context, as with ``asyncio.to_thread``.

Each connection has a set of *places*: the addresses of its store, and a marker for its pool or shared connection. A
writer names the places that it is *guarded* in. A dict names them all. A cache names only its marker, so that it stays
independent of the transactions on other data.

A write is also refused if it would join a block by accident: one that a generator has left open at a ``yield``.
Leaving the loop over that generator would roll the write back without an error.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from opcode import opmap
from types import FrameType
from typing import Any, Final

from kvql import errors

Places = frozenset[object]
_GENERATOR, _ASYNC_GENERATOR = 0x20, 0x200
"""Flags of code objects. They are also in ``inspect``, which is slow to import."""


class OpenBlock:
    """A block that may write. It surrounds the code that has entered it, and the code that inherits its context."""

    def __init__(self, connection: Any) -> None:
        self.connection = connection
        """None after the block has ended."""
        self.process_id = os.getpid()
        self.is_lent = False
        """Whether a generator has entered the block, as in a fixture, which may pass it on to any task or thread."""
        self.generator: FrameType | None = None
        """The generator that has entered the block, if a ``for`` loop is driving it."""
        frame = sys._getframe(1)
        while (caller := frame.f_back) is not None:
            if frame.f_code.co_flags & (_GENERATOR | _ASYNC_GENERATOR):
                self.is_lent = True
                recent = _recent_opcodes(caller)
                if recent[-1] == opmap["FOR_ITER"] or recent[0] == opmap["GET_ANEXT"]:
                    self.generator = frame
                    break
            elif frame.f_code.co_name not in ("__enter__", "__aenter__"):
                break
            frame = caller
        # ended blocks are removed here, because a block can end in another context
        BLOCKS.set((*[block for block in BLOCKS.get() if block.connection is not None], self))

    @property
    def has_yielded(self) -> bool:
        """Whether the block's generator is suspended at a ``yield``, as opposed to running or awaiting."""
        if (frame := self.generator) is None or frame.f_back is not None:
            return False
        return not (frame.f_code.co_flags & _ASYNC_GENERATOR and opmap["SEND"] in _recent_opcodes(frame))


def _recent_opcodes(frame: FrameType) -> bytes:
    """Return the frame's current opcode and the two before it. Only these can tell a loop from a call of ``next``."""
    return frame.f_code.co_code[: frame.f_lasti + 1 : 2].replace(b"\0", b"")[-3:]  # zeros are inline caches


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
    """Raise 25001 if the caller is inside a block in one of these places, unless it is on one of ``connections``.

    A block on one of ``connections`` only refuses the write if its generator has yielded.
    """
    surrounding = [(block, connection) for block in BLOCKS.get() if (connection := block.connection) is not None]
    if not surrounding:
        BLOCKS.set(())
    for block, connection in surrounding:
        # the program may have forked, or ended the transaction itself
        if block.process_id != os.getpid() or connection.transaction_state == "none":
            continue
        if any(vars(own) is vars(connection) for own in connections):  # aliases share their attributes
            if block.generator is not None and block.has_yielded:
                raise errors.error(
                    errors.ACTIVE_TRANSACTION,
                    "cannot write here, because a generator has yielded inside a transaction() block, "
                    "and leaving its loop early would roll this write back",
                    hint="put the transaction() block around the loop, or yield after the block has ended",
                )
        elif not guarded.isdisjoint(connection._places):
            raise errors.error(
                errors.ACTIVE_TRANSACTION,
                "cannot write here, because the surrounding transaction() block could not roll this write back",
                hint="write through the block's own connection or dict, and in its own thread; open further dicts "
                "with store.open(namespace), and use kvql.aio.open instead of asyncio.to_thread",
            )
