"""Give the writes of a transaction that have spilled to the engine, as a bulk commit."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator
from functools import partial
from itertools import islice
from typing import Any, Final, cast

from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.bulk import Bulk, BulkEngine, SortedWrites
from kvql_server.engines.index_entries import Index
from kvql_server.transaction.batches import Page
from kvql_server.transaction.interfaces import Work
from kvql_server.transaction.write_set import Own, WriteSet

SMALL_WRITES = 256
_SMALL_BYTES: Final = 1 << 20
_SMALL_REMOVED_BYTES: Final = 4 << 20
_PAGE_BLOCKS: Final = 6


async def commit(
    engine: base.Engine, head: base.Transaction, revision: int, writes: WriteSet, built: Collection[Index], work: Work
) -> base.CommitOutcome | None:
    """Return None if the writes should get an ordinary commit instead. Their limits allow this then."""
    assert writes.new_file is not None
    names = sorted({*writes.writes, *writes.cleared} - {SYSTEM_NAMESPACE})
    has_new_index = {index.namespace for index in built}
    namespaces = []
    for name in names:
        own, is_cleared = writes.of(name), name in writes.cleared
        is_small = _is_small(own) and not is_cleared and name not in has_new_index
        # the engine applies small writes as usual, with all their old values in memory
        is_small = is_small and writes.removed_bytes.get(name, 0) <= _SMALL_REMOVED_BYTES
        namespaces.append(SortedWrites(name, partial(_pages, own), is_cleared, is_small))
    head = replace(head, writes=[*writes.of(SYSTEM_NAMESPACE).values(), *head.writes])
    bulk = Bulk(head, revision, namespaces, writes.new_file, built, work.check, work.pause)
    unique = {index.name for index in built if index.unique}
    checked = {guard.index for guard in head.guards if type(guard) is base.NoDuplicates} if unique else set()
    has_choice = unique <= checked  # only a bulk commit checks the others
    work.renew(math.inf)  # as in PostgreSQL, the time limit of a statement ends before its commit
    try:
        outcome = await cast(BulkEngine, engine).commit_bulk(bulk) if names else None
    except (base.StoreFull, base.DamagedLayer):
        if has_choice and writes.take_back():
            return None
        raise
    if outcome is None and names and not (has_choice and writes.take_back()):
        largest = max(names, key=lambda name: len(writes.of(name)))
        return base.Conflict(base.RangeUnchanged(largest, "", None, revision), 0)
    return _with_value(outcome, writes) if isinstance(outcome, base.Duplicate) else outcome


def _is_small(own: Own) -> bool:
    return len(own) <= SMALL_WRITES and (isinstance(own, dict) or own.stored_bytes <= _SMALL_BYTES)


def _pages(own: Own) -> Iterator[Page]:
    if isinstance(own, dict):
        yield from [(keys, list(map(own.get, keys)))] if (keys := sorted(own)) else ()
        return
    blocks = own.pages()
    while some := list(islice(blocks, _PAGE_BLOCKS)):
        page: Page = [], []
        for block in some:
            page[0].extend(block[0])
            page[1].extend(block[1])
        yield page


def _with_value(duplicate: base.Duplicate, writes: WriteSet) -> base.Duplicate:
    own = writes.of(duplicate.namespace)
    if duplicate.key not in own:
        duplicate = replace(duplicate, key=duplicate.other, other=duplicate.key)
    write: Any = own.get(duplicate.key)
    return replace(duplicate, value=write and write.value)
