"""Move dicts that grow with the rows of a statement to the temporary file, once the transaction's writes are there."""

from __future__ import annotations

from collections.abc import Generator, MutableMapping
from typing import TypeVar, cast

from kvql_server.engines.base import Pause
from kvql_server.transaction.cooperative_steps import finished
from kvql_server.transaction.write_set import WriteSet

V = TypeVar("V")

SCRATCH_KEYS = 8192
"""The number of items from which a dict moves to the file."""


def lightened(writes: WriteSet, items: MutableMapping[str, V], least: int = 0) -> MutableMapping[str, V]:
    """Return a dict to use in place of ``items``. If the writes have spilled and it has many items in memory, or at
    ``least`` so many, it is a ``SpilledDict``. Call this after each page."""
    return finished(lightening(writes, items, least))


async def lighten(writes: WriteSet, items: MutableMapping[str, V], turn: Pause) -> MutableMapping[str, V]:
    """Do the same as ``lightened``, in turns."""
    steps = lightening(writes, items)
    while True:
        try:
            next(steps)
        except StopIteration as stop:
            return cast("MutableMapping[str, V]", stop.value)
        await turn()


def lightening(
    writes: WriteSet, items: MutableMapping[str, V], least: int = 0
) -> Generator[None, None, MutableMapping[str, V]]:
    """Do the same as ``lightened``, in steps."""
    if writes.file is None or not writes.is_spilled:
        return items
    if len(getattr(items, "recent", items)) < (least or SCRATCH_KEYS):
        return items
    from kvql_server.transaction.spilled import spilling

    return (yield from spilling(items, writes.file))
