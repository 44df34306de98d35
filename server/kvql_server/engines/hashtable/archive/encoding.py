"""Make the bytes of a volume of the history. ``docs/format/history.md`` describes them."""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Iterator
from itertools import accumulate, compress
from operator import itemgetter
from typing import Any, Final
from zlib import crc32

import msgspec

from kvql_server.engines import threads
from kvql_server.engines.disk import manifest
from kvql_server.engines.hashtable.archive.volume import DELETED, INSERTED, NO_STATE, UPDATED, Block, Directory, Page
from kvql_server.engines.hashtable.checkpoint_columns import encode_metas, encode_states, numbers_bytes
from kvql_server.engines.journal_records import Step
from kvql_server.engines.sizes import value_bytes

BLOCK_BYTES = 12 << 10
"""The usual size of a block. A look-up reads one block of each volume."""
PAGE_STEPS = 1024
_STEP_BYTES: Final = 40

_encode: Final = msgspec.msgpack.Encoder().encode


def sizes_of(steps: list[Step]) -> list[int]:
    """Estimate the bytes that each step needs in a volume."""
    return [
        _STEP_BYTES + len(step.key) + (0 if step.previous is None else _STEP_BYTES + value_bytes(step.previous.value))
        for step in steps
    ]


def encode(steps: list[Step], sizes: list[int], now: int) -> tuple[manifest.Volume, bytes]:
    """Return a volume with steps whose revisions ascend, and its entry for MANIFEST, which lacks the file."""
    keys = [step.key for step in steps]
    order = threads.sort(list(range(len(steps))), keys.__getitem__)
    kinds, revisions = _kinds(steps), array("q", [step.revision for step in steps])
    pieces, firsts, oldest = [], [], array("q")
    numbers = array("H", bytes(2 * len(steps)))
    for number, chosen in enumerate(_blocks(order, sizes)):
        threads.pace()
        pick: Any = itemgetter(*chosen) if len(chosen) > 1 else itemgetter(slice(chosen[0], chosen[0] + 1))
        own = bytes(pick(kinds))
        states, revision = _states([steps[at] for at in compress(chosen, own)])  # an insertion has none
        pieces.append(_encode(Block(pick(keys), own, numbers_bytes(array("q", pick(revisions))), states)))
        firsts.append(keys[chosen[0]])
        oldest.append(revision)
        for at in chosen:
            numbers[at] = number
    starts = range(0, len(steps), PAGE_STEPS)
    for start in starts:
        part = slice(start, start + PAGE_STEPS)
        pieces.append(_page(steps[part], revisions[part], kinds[part], numbers[part]))
    directory = Directory(
        ends=numbers_bytes(array("q", accumulate(map(len, pieces)))),
        checksums=numbers_bytes(array("I", map(crc32, pieces))),
        firsts=firsts,
        last=keys[order[-1]],
        oldest=numbers_bytes(oldest),
        pages=[(steps[at].revision, steps[at].meta.time) for at in starts],
    )
    head = _encode(directory)
    data = b"".join([head, *pieces])
    listed = manifest.Volume(
        file="",
        offset=0,
        length=len(data),
        head=len(head),
        checksum=crc32(head),
        steps=len(steps),
        first=steps[0].revision,
        last=steps[-1].revision,
        first_time=steps[0].meta.time,
        last_time=steps[-1].meta.time,
        written=now,
    )
    return listed, data


def _blocks(order: list[int], sizes: list[int]) -> Iterator[list[int]]:
    ends = [0, *accumulate(map(sizes.__getitem__, order))]
    start = 0
    while start < len(order):
        end = max(start + 1, bisect_right(ends, ends[start] + BLOCK_BYTES) - 1)
        yield order[start:end]
        start = end


def _kinds(steps: list[Step]) -> bytes:
    return bytes(
        [
            INSERTED if step.previous is None else UPDATED if step.entry is not None else DELETED + step.expired
            for step in steps
        ]
    )


def _states(steps: list[Step]) -> tuple[msgspec.Raw, int]:
    """Return the old states of the steps in a block, and their lowest revision."""
    previous = [step.previous for step in steps]
    metas, which = encode_metas([step.meta for step in steps if step.entry is None])
    states = _encode((encode_states(previous), [(meta.time, meta.user, meta.comment) for meta in metas], which))
    return msgspec.Raw(states), min([state.revision for state in previous], default=NO_STATE)


def _page(steps: list[Step], revisions: array[int], kinds: bytes, blocks: array[int]) -> bytes:
    threads.pace()
    metas, which = encode_metas([step.meta for step in steps])
    texts: dict[str, int] = {}
    rows = [(meta.time, meta.user, meta.comment, texts.setdefault(meta.statements, len(texts))) for meta in metas]
    return _encode(Page(numbers_bytes(revisions), kinds, numbers_bytes(blocks), which, rows, list(texts)))
