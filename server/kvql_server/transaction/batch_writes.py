"""Write large batches straight to the transaction's temporary file, and seal them on the way (``sealed_parts``).

No object is created for a single write. On a server, a thread does the encoding, a piece at a time.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar, cast

from kvql import errors
from kvql_server.engines import python_gc_tuning, write_blocks
from kvql_server.engines.base import Engine
from kvql_server.engines.bulk import BulkEngine
from kvql_server.engines.json_field_columns import changed_members
from kvql_server.engines.pair_columns import PairColumns
from kvql_server.engines.write_columns import WriteColumns
from kvql_server.transaction.interfaces import Work
from kvql_server.transaction.sealed_parts import Piece, Sealing
from kvql_server.transaction.spilled_batches import Batch
from kvql_server.transaction.write_set import WriteSet

if TYPE_CHECKING:
    from kvql_server.engines.column_cache.json_splitting import Lines

T = TypeVar("T")

FEW_ROWS = 256
"""So many writes are sealed within about a millisecond."""
_PIECE_WRITES: Final = 4096
_SERVED_PIECE_WRITES: Final = 2048
"""So many writes are sealed at a time, in a program and on a server."""
_SEALED_NAMESPACES: Final = 8
"""The number of namespaces for which a transaction seals parts. Each keeps an open part in memory."""


class KnownWrites(NamedTuple):
    """Writes to different keys, with all that their producer knows about them (see ``Writing.put_rows``)."""

    writes: WriteColumns
    olds: PairColumns | None = None
    assigned: tuple[str, ...] = ()
    members: Mapping[str, bytes] | None = None


class _MemberRows:
    """Divides the lines of some members, which may also be put in another ``order``."""

    def __init__(self, members: Mapping[str, bytes] | None, count: int, order: list[int] | None) -> None:
        self._members = members
        self._count = count
        self._order = order
        self._lines: dict[str, Lines] = {}

    def part(self, start: int, end: int) -> Mapping[str, bytes] | None:
        """Return the lines of some rows, or None if they aren't known."""
        if not self._members or (self._order is None and end - start == self._count):
            return self._members
        if self._count <= FEW_ROWS:  # they aren't worth the import of numpy
            return None
        try:
            from kvql_server.engines.column_cache.json_splitting import Lines, picked
        except ImportError:  # numpy is missing
            return None
        self._lines = self._lines or {name: Lines(text) for name, text in self._members.items()}
        if self._order is None:
            return {name: lines.between(start, end) for name, lines in self._lines.items()}
        return picked(self._lines, self._order[start:end])


async def write(
    known: KnownWrites,
    sealing: Sealing | None,
    store: Callable[[WriteColumns, write_blocks.Blocks], Batch | None],
    work: Work,
) -> bool:
    """Sort and encode the writes, and pass them to ``store``. Return False if that refuses the first ones."""
    # for a few writes, waking a thread would take longer than the work
    compute = work.aside if len(known.writes) > FEW_ROWS else _at_once
    if sealing is not None and not sealing.takes(min(known.writes.keys)):
        sealing = None
    if sealing is not None and known.olds is not None and not (known.assigned or known.members):
        known = await compute(partial(_with_changed_members, known, known.olds))
    writes, olds, assigned, _ = known
    order = None
    if not writes.ascends:
        order = await compute(partial(_order_of, writes.keys, in_steps=work.yields))
        writes = await compute(partial(writes.take, order))
        olds = olds and olds.take(order)
    members = _MemberRows(known.members, len(writes), order)
    size = _SERVED_PIECE_WRITES if work.yields else _PIECE_WRITES
    start = 0
    while sealing is not None and start < len(writes):
        await work.turn()
        piece = writes.part(start, start + size)
        if not (count := await sealing.fitting(piece, assigned, work)):
            break
        piece = piece.part(0, count)
        pairs = PairColumns.absent(piece.keys) if olds is None else olds.part(start, start + count)
        lines = partial(members.part, start, start + count)
        if not await sealing.add(Piece(piece, pairs, assigned, lines), store, compute):
            return False
        start += count
    for at in range(start, len(writes), _PIECE_WRITES):
        await work.turn()
        piece = writes.part(at, at + _PIECE_WRITES)
        if store(piece, await compute(partial(write_blocks.encode, piece))) is None:
            return False
    return True


async def _at_once(function: Callable[[], T]) -> T:
    return function()


def _with_changed_members(known: KnownWrites, olds: PairColumns) -> KnownWrites:
    """Find out whether the writes replace only a few members, as the undo of an UPDATE does."""
    members = changed_members(olds.values, known.writes.values) if olds.are_json and known.writes.are_json else None
    return known._replace(assigned=tuple(members), members=members) if members else known


def _order_of(keys: list[str], *, in_steps: bool) -> list[int]:
    """Return the indexes of keys in their order. One long call of ``sorted`` would keep other threads from running."""
    size = _SERVED_PIECE_WRITES if in_steps else len(keys)
    rows = range(len(keys))
    runs = [sorted(rows[at : at + size], key=keys.__getitem__) for at in rows[::size]]
    return runs[0] if len(runs) == 1 else list(heapq.merge(*runs, key=keys.__getitem__))


def sealing_for(writes: WriteSet, engine: Engine, storage: str) -> Sealing | None:
    """Return what seals the next batches for a storage, or None if they must wait for the commit."""
    assert writes.new_file is not None
    earlier = writes.sealing.get(storage)
    own = writes.of(storage)
    if earlier is not None and not isinstance(own, dict) and earlier.goes_on(own.batches):
        return earlier
    if earlier is None and len(writes.sealing) >= _SEALED_NAMESPACES:
        return None
    try:
        file = writes.file = writes.file or writes.new_file()
    except errors.Error:  # the writes can still stay in memory
        return None
    if writes.held is None:  # a server should return its memory
        python_gc_tuning.reuse_buffers()
    # after a rollback, begin again; the commit seals the earlier batches that are left
    writes.sealing[storage] = Sealing(cast(BulkEngine, engine).sealer(storage), file)
    return writes.sealing[storage]
