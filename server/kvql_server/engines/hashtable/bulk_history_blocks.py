"""Encode the history of a bulk commit as blocks for the archive, before its revision and time are known.

``lsm.sealing`` makes these blocks while a transaction writes, and ``history_archive.encoding`` joins them into volumes
when it commits. ``docs/internals/format/history.md`` describes the bytes.
"""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from itertools import accumulate
from typing import Any, Final

import msgspec

from kvql_server.engines import write_blocks
from kvql_server.engines.hashtable.checkpoint_columns import encode_metas, numbers_bytes
from kvql_server.engines.hashtable.checkpoint_history import FactColumn
from kvql_server.engines.journal_records import DELETED, INSERTED, NO_STATE, UPDATED
from kvql_server.engines.pair_columns import PairColumns
from kvql_server.engines.write_columns import WriteColumns

BLOCK_BYTES = 12 << 10
"""The usual size of a block. A look-up reads one block of each volume."""
STEP_BYTES: Final = 40
"""The approximate size of a step or an old state, without its key and value."""

_encode: Final = msgspec.msgpack.Encoder().encode


class StepBlock(msgspec.Struct, array_like=True):
    """An encoded block with steps of a commit whose revision and time are not known yet."""

    payload: bytes
    first: str
    last: str
    oldest: int
    """The lowest revision of its old states."""
    kinds: bytes
    size: int
    """An estimate like that of ``history_archive.encoding.sizes_of``."""


def encode_steps(olds: PairColumns, writes: WriteColumns) -> list[StepBlock]:
    """Return the blocks for writes with ascending keys, which replace these pairs."""
    kinds = _kinds_of(olds, writes)
    previous = olds.present()  # an insertion has no old state
    places: Sequence[int] = range(len(olds) + 1)
    if len(previous) < len(olds):
        places = list(accumulate(map(bool, kinds), initial=0)) if len(previous) else bytes(len(olds) + 1)
    types = bytes(previous.types)
    facts = writes.facts
    shared = FactColumn.of(facts[:1])
    are_shared = facts.count(facts[0]) == len(facts)

    def block(start: int, end: int) -> tuple[bytes, int]:
        own = kinds[start:end]
        removals = own.count(DELETED)
        commits = [(0, "", "")] if removals else []
        described = shared if are_shared else FactColumn.of(facts[start:end])
        states = _stored_states(previous, types, places[start], places[end]), commits, bytes(2 * removals), described
        payload = _encode((olds.keys[start:end], own, bytes(8 * len(own)), states))
        return payload, size_of(payload, start, end)

    def size_of(payload: bytes, start: int, end: int) -> int:
        return len(payload) + STEP_BYTES * (end - start + places[end] - places[start])

    offsets = write_blocks.row_offsets(olds, STEP_BYTES * (2 if len(previous) else 1))
    blocks = []
    for payload, start, end in write_blocks.split(offsets, block, BLOCK_BYTES, len(olds)):
        oldest = min(previous.revisions[places[start] : places[end]], default=NO_STATE)
        ends = olds.keys[start], olds.keys[end - 1]
        blocks.append(StepBlock(payload, *ends, oldest, kinds[start:end], size_of(payload, start, end)))
    return blocks


def _kinds_of(olds: PairColumns, writes: WriteColumns) -> bytes:
    for rows, kind in ((writes, DELETED), (olds, INSERTED)):
        if rows.count_absent() == len(rows):
            return bytes([kind]) * len(rows)
    kinds = bytearray([UPDATED]) * len(olds)
    for at in olds.absent_rows():
        kinds[at] = INSERTED
    for at in writes.absent_rows():
        kinds[at] = DELETED
    return bytes(kinds)


def _stored_states(pairs: PairColumns, types: bytes, start: int, end: int) -> tuple[Any, ...]:
    """Return what ``encode_states`` does, for some of the rows."""
    metas, which = encode_metas(pairs.metas[start:end])
    return (
        write_blocks.stored_types(types[start:end]),
        pairs.values[start:end],
        numbers_bytes(array("q", pairs.revisions[start:end])),
        [(meta.time, meta.user, meta.comment) for meta in metas],
        which,
        pairs.extras(start, end),
    )
