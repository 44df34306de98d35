"""Refuse a write that runs inside a ``transaction()`` block, but on another connection than the block's.

Such a write would be committed even if the block rolled back. It can come from a dict that was opened separately, or
from a thread that has inherited the block's context, as with ``asyncio.to_thread``.

Each connection has a set of *places*: the addresses of its store, and a marker for its pool or shared connection. A
writer names the places that it is *guarded* in. A dict names them all. A cache names only its marker, so that it stays
independent of the transactions on other data.

A write is also refused if it would join a block by accident: one that a generator has left open at a ``yield``.
Abandoning that generator would roll the write back without an error.
"""

from __future__ import annotations

import os
import sys
import weakref
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from opcode import opmap
from types import FrameType
from typing import Any, Final

from kvql import errors

Places = frozenset[object]
_GENERATOR, _ASYNC_GENERATOR = 0x20, 0x200
"""Flags of code objects. They are also in ``inspect``, which is slow to import."""
_ENTERING: Final = ("__enter__", "__aenter__", "enter_context", "enter_async_context")
_OWN_CONNECTION: Final = (
    "write through the block's own connection or dict, and in its own thread; open further dicts "
    "with store.open(namespace), and use kvql.aio.open instead of asyncio.to_thread"
)
_OWN_TRANSACTION: Final = (
    "start the block with `async with con.transaction() as tx`, and run its reads and writes on tx, "
    "as in `await tx.execute(...)`"
)


class OpenBlock:
    """A block surrounds the code that has entered it, and the code that inherits its context."""

    def __init__(self, connection: Any, manager: object, *, read_only: bool) -> None:
        self.read_only = read_only
        self.connection = connection
        """None after the block has ended."""
        self._manager: object = weakref.ref(manager, self.end)  # once it is freed, nobody can leave the block
        self.process_id = os.getpid()
        self.is_lent = False
        """Whether a framework has entered the block through a generator, such as a test fixture or a dependency.
        The framework may then pass it on to any task or thread."""
        self.generator: FrameType | None = None
        """The generator that has entered the block, if the program iterates over it."""
        self._find_generator(sys._getframe(1))
        # ended blocks are removed here, because a block can end in another context
        BLOCKS.set((*[block for block in BLOCKS.get() if block.connection and not block.connection.closed], self))

    def _find_generator(self, frame: FrameType) -> None:
        """Walk up through the generators and context managers that are entering the block."""
        has_generator = False
        while (caller := frame.f_back) is not None:
            if frame.f_code.co_flags & (_GENERATOR | _ASYNC_GENERATOR):
                has_generator = True
                if _iterates(caller):
                    self.generator = frame
                    return
            elif frame.f_code.co_name not in _ENTERING:
                break
            frame = caller
        self.is_lent = has_generator and _is_framework(frame)

    def end(self, _: object = None) -> None:
        self.connection = None
        self.generator = None
        self._manager = None

    @property
    def has_yielded(self) -> bool:
        """Whether the block's generator is suspended at a ``yield``, as opposed to running or awaiting."""
        if (frame := self.generator) is None or frame.f_back is not None:
            return False
        return not (frame.f_code.co_flags & _ASYNC_GENERATOR and opmap["SEND"] in _recent_opcodes(frame))


def _iterates(caller: FrameType) -> bool:
    """Return whether the caller of a generator wants its items, as opposed to using it as a context manager."""
    recent = _recent_opcodes(caller)
    if recent[-1] == opmap["FOR_ITER"] or recent[0] == opmap["GET_ANEXT"]:
        return True
    code = caller.f_code
    return not (code.co_flags & (_GENERATOR | _ASYNC_GENERATOR) or code.co_name in _ENTERING or _is_framework(caller))


def _is_framework(frame: FrameType) -> bool:
    """Return whether a frame belongs to an installed library. ``contextlib`` only acts for the program."""
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    is_installed = package in sys.stdlib_module_names or "-packages" in frame.f_code.co_filename
    return is_installed and package != "contextlib"


def _recent_opcodes(frame: FrameType) -> bytes:
    """Return the frame's current opcode and the two before it."""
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


def check_outside(shared: object, action: str, *, is_read: bool = False) -> None:
    """Raise 25001 if the caller is inside a block that was started on this shared asyncio connection.

    Such a block runs on a connection object of its own. A read on the shared one would miss the block's writes, and
    wouldn't be checked for conflicts. A read-only block has nothing to roll back, so it only refuses reads.
    """
    for block in BLOCKS.get():
        connection = block.connection
        if connection is None or connection._is_blocking or connection._client._shared is not shared:
            continue
        if connection.transaction_state == "none" or block.has_yielded or (block.read_only and not is_read):
            continue
        raise errors.error(
            errors.ACTIVE_TRANSACTION,
            f"cannot {action} on the shared connection, because that would bypass the surrounding transaction() block",
            hint=f"{_OWN_TRANSACTION}; to nest a block, call tx.transaction(); for work that is independent of the "
            "block, use asyncio.create_task(..., context=contextvars.Context())",
        )


def check_write(guarded: Places, connections: Collection[object]) -> None:
    """Raise 25001 if the caller is inside a block in one of these places, unless it is on one of ``connections``.

    A block on one of ``connections`` only refuses the write if its generator has yielded.
    """
    blocks = BLOCKS.get()
    if len(blocks) == 1 and blocks[0].generator is None and blocks[0].connection in connections:
        return  # every write inside an ordinary block gets here
    surrounding = [(block, one) for block in blocks if (one := block.connection) and not one.closed]
    if not surrounding:
        BLOCKS.set(())
    for block, connection in surrounding:
        # the program may have forked, or ended the transaction itself
        if block.read_only or block.process_id != os.getpid() or connection.transaction_state == "none":
            continue
        if any(vars(own) is vars(connection) for own in connections):  # aliases share their attributes
            if block.generator is not None and block.has_yielded:
                raise errors.error(
                    errors.ACTIVE_TRANSACTION,
                    "cannot write here, because a generator has yielded inside a transaction() block, "
                    "and abandoning the generator would roll this write back",
                    hint="put the transaction() block around the loop, or yield after the block has ended; "
                    "to use the generator in a with statement, decorate it with contextlib.contextmanager",
                )
        elif not guarded.isdisjoint(connection._places):
            raise errors.error(
                errors.ACTIVE_TRANSACTION,
                "cannot write here, because the surrounding transaction() block could not roll this write back",
                hint=_OWN_CONNECTION if connection._is_blocking or connection._guarded else _OWN_TRANSACTION,
            )
