"""Sort batches of vectors."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kvql_server.engines.column_cache import frame
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators import batches
from kvql_server.sql.operators.base import Batches, Operator
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.operators.columnar.batches import Gathering, in_chunks
from kvql_server.sql.operators.sorting import Sort, SortKey
from kvql_server.sql.vectors.documents import Documents
from kvql_server.sql.vectors.ordering import Key, first_rows, order_of


def keys_of(batch: Batch, keys: Sequence[SortKey]) -> list[Key]:
    return [Key(batch[slot], descending, nulls_first) for slot, descending, nulls_first in keys]


async def ordered(owner: Sort, stream: Batches) -> Batches:
    work, count, rows = owner.work, owner.count, None
    reverses_ties = owner.reverses_ties and owner.keys[0].descending

    async def first(batch: Batch) -> Batch:
        if count is None or batch.size <= 2 * count:
            return batch
        kept = await first_rows(keys_of(batch, owner.keys), batch.size, count, work, reverses_ties=reverses_ties)
        return batch.take(kept, owner.wanted | owner.reads)

    async for batch in stream:
        slots = [slot for slot in batch.columns if slot in owner.wanted or slot in owner.reads]
        rows = rows or Gathering(slots, owner.memory, work)
        rows.add(await first(batch))
        if count is not None and rows.size > 4 * count + frame.CHUNK_ROWS:
            batch = await first(await rows.as_batch())
            owner.memory.free()
            rows.add(batch)
    if rows is None:
        return
    all_rows = await first(await rows.as_batch())
    order = (await order_of(keys_of(all_rows, owner.keys), all_rows.size, work, reverses_ties=reverses_ties))[:count]
    for start in range(0, len(order), frame.CHUNK_ROWS):
        await work.turn()
        batch = all_rows.take(order[start : start + frame.CHUNK_ROWS], owner.wanted)
        yield batch if len(order) >= batches.VECTOR_ROWS else await anext(in_chunks(batch, work))


async def read_ahead(owner: Operator, stream: Batches, slots: Sequence[Slot]) -> Batches:
    """Yield sorted rows with lists for the values that are in files. To read one value, its neighbours are decoded
    too. So the more rows the client has taken, the more are read together, as far as they fit into memory."""
    work, wanted = owner.work, batches.BATCH_ROWS
    rest = await anext(stream, None)
    while rest is not None:
        late = [slot for slot in slots if _is_in_files(rest[slot])]
        if not late:
            yield rest
            rest = await anext(stream, None)
            continue
        rows = Gathering(slots, memory := owner.memory.part(), work)
        while rest is not None and rows.size < wanted:
            count = min(rest.size, wanted - rows.size)
            rows.add(rest.part(0, count))
            rest = rest.part(count, rest.size) if count < rest.size else await anext(stream, None)
        batch = await rows.as_batch()
        batch = batch.beside({slot: await work.aside(list, batch[slot]) for slot in late})
        size = batch.weight(slots)
        memory.take(min(size, memory.room()))
        wanted = max(1, min(8 * wanted, batch.size * memory.room() // (2 * size)))
        yield batch
        memory.free()


def _is_in_files(column: Sequence[Any]) -> bool:
    return isinstance(column, Documents) and column.path == ("value",) and not column.source.reads_documents
