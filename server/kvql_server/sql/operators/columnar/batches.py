"""Make batches of vectors from the rows of a frame, join them, and cut them again."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from typing import Any

from kvql_server.engines.column_cache import frame
from kvql_server.engines.column_cache.frame import View, as_array
from kvql_server.engines.column_cache.stored_frame import StoredFrame
from kvql_server.request.memory import Memory
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators import batches
from kvql_server.sql.operators.base import Batches, Operator
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.vectors import documents
from kvql_server.sql.vectors.documents import Documents, Objects, Path, Source
from kvql_server.sql.vectors.stored import Stored

CHUNKS = 4
"""The number of chunks in a batch if no other request waits. Python then needs less time than numpy."""


def of_view(
    view: View, keys: Slot, entries: Slot, wishes: Sequence[Path], *, reverse: bool, is_alone: bool
) -> Iterator[Batch]:
    source: Source
    if isinstance(view.frame, StoredFrame):
        source = Stored.of_frame(view.frame, view.conversion)
    else:
        source = Objects.of_frame(view.frame, view.conversion)
    for chunk in reversed(view.chunks) if reverse else view.joined(CHUNKS if is_alone else 1):
        pairs = Documents(source, ("",), as_array(chunk)[::-1].copy() if reverse else chunk, wishes)
        yield Batch({keys: pairs.at(("key",)), entries: pairs}, len(chunk), is_columnar=True)


class Gathering:
    """Collects some columns of many batches."""

    def __init__(self, slots: Iterable[Slot], memory: Memory, work: Work) -> None:
        self._parts: dict[Slot, list[Sequence[Any]]] = {slot: [] for slot in slots}
        self._memory, self._work = memory, work
        self.size = 0

    def add(self, batch: Batch) -> None:
        self._memory.take(batch.weight(self._parts))
        for slot, parts in self._parts.items():
            parts.append(documents.lasting(batch[slot]))
        self.size += batch.size

    async def as_batch(self) -> Batch:
        """Return all rows, and forget them."""
        columns: dict[Slot, Sequence[Any]] = {}
        for slot, parts in self._parts.items():
            columns[slot] = await documents.gathered(parts, self._work)
            parts.clear()
        size, self.size = self.size, 0
        return Batch(columns, size, is_columnar=True)


async def gathered(owner: Operator, stream: Batches) -> Batch:
    """Return all rows in one batch, with the columns that an operator or a later one reads."""
    first = await anext(stream)
    rows = Gathering([one for one in first.columns if one in owner.wanted | owner.reads], owner.memory, owner.work)
    rows.add(first)
    async for batch in stream:
        rows.add(batch)
    return await rows.as_batch()


async def in_chunks(batch: Batch, work: Work) -> AsyncIterator[Batch]:
    """Yield the rows of a long batch in several. Yield very few rows as lists, which later operators take faster."""
    if 0 < batch.size < batches.VECTOR_ROWS:
        yield batch.as_lists(batch.columns, is_columnar=False)
        return
    for start in range(0, batch.size, frame.CHUNK_ROWS):
        await work.turn()
        yield batch.part(start, start + frame.CHUNK_ROWS)
