"""Encode a history file (a *volume*). ``docs/internals/format/history.md`` describes them."""

from __future__ import annotations

import zlib
from array import array
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate, compress
from operator import itemgetter
from typing import Any, Final
from zlib import crc32

import msgspec
from msgspec.structs import replace

from kvql_server.engines import threads
from kvql_server.engines.disk import manifest
from kvql_server.engines.hashtable import bulk_history_blocks
from kvql_server.engines.hashtable.bulk_history_blocks import STEP_BYTES, StepBlock
from kvql_server.engines.hashtable.checkpoint_columns import encode_metas, encode_states, numbers_bytes
from kvql_server.engines.hashtable.checkpoint_history import FactColumn
from kvql_server.engines.hashtable.history_archive.volume import ERASED, NO_BLOCK, Block, Directory, Page
from kvql_server.engines.journal_records import DELETED, INSERTED, NO_STATE, UPDATED, Erased, Step
from kvql_server.engines.sizes import value_bytes
from kvql_server.model import commit_statement_format, read_digests

PAGE_STEPS = 1024
_STATEMENTS_MAX: Final = 500
"""A directory lists statements of so many characters, and of one more for each step."""

_encode: Final = msgspec.msgpack.Encoder().encode


def sizes_of(steps: list[Step]) -> list[int]:
    """Estimate the bytes that each step needs in a volume."""
    return [
        STEP_BYTES + len(step.key) + (0 if step.previous is None else STEP_BYTES + value_bytes(step.previous.value))
        for step in steps
    ]


def encode(steps: list[Step], sizes: list[int], now: int) -> tuple[manifest.Volume, bytes]:
    """Return a volume with steps whose revisions ascend, and its entry for MANIFEST, which lacks the file."""
    keys = [step.key for step in steps]
    facts = [step.facts for step in steps]
    order = threads.sort(list(compress(range(len(steps)), keys)), keys.__getitem__)  # an erased step has no key
    kinds, revisions = _kinds(steps), array("q", [step.revision for step in steps])
    pieces, firsts, oldest = [], [], array("q")
    numbers = array("H", [NO_BLOCK]) * len(steps)
    if len(order) < len(steps):
        pairs = zip(steps, kinds, strict=True)
        kinds = bytes([ERASED + step.rows if type(step) is Erased else kind for step, kind in pairs])
    for number, chosen in enumerate(_blocks(order, sizes)):
        threads.pace()
        pick: Any = itemgetter(*chosen) if len(chosen) > 1 else itemgetter(slice(chosen[0], chosen[0] + 1))
        own = bytes(pick(kinds))
        replacing = [steps[at] for at in compress(chosen, own)]  # an insertion has no old state
        states, revision = _states(replacing, pick(facts))
        block = _encode(Block(pick(keys), own, numbers_bytes(array("q", pick(revisions))), states))
        pieces.append(_compressed(block) if _is_digest(steps[0]) else block)
        firsts.append(keys[chosen[0]])
        oldest.append(revision)
        for at in chosen:
            numbers[at] = number
    starts = range(0, len(steps), PAGE_STEPS)
    for start in starts:
        part = slice(start, start + PAGE_STEPS)
        pieces.append(_page(steps[part], revisions[part], kinds[part], numbers[part]))
    pages = [(steps[at].revision, steps[at].meta.time) for at in starts]
    texts = {step.meta.statements for step in steps if not step.expired}
    statements = sorted(texts) if sum(map(len, texts)) <= _STATEMENTS_MAX + len(steps) else None
    listed, data = _joined(pieces, firsts, keys[order[-1]] if order else "", oldest, pages, statements)
    first, last = steps[0], steps[-1]
    times = {"first_time": first.meta.time, "last_time": last.meta.time, "written": now}
    return replace(listed, steps=len(steps), first=first.revision, last=last.revision, **times), data


def _joined(
    pieces: list[bytes],
    firsts: list[str],
    last: str,
    oldest: array[int],
    pages: list[tuple[int, int]],
    statements: list[str] | None = None,
) -> tuple[manifest.Volume, bytes]:
    """Put a directory before the blocks and pages. The entry for MANIFEST has only the lengths and the checksum."""
    directory = Directory(
        ends=numbers_bytes(array("q", accumulate(map(len, pieces)))),
        checksums=numbers_bytes(array("I", map(crc32, pieces))),
        firsts=firsts,
        last=last,
        oldest=numbers_bytes(oldest),
        pages=pages,
        statements=statements,
    )
    head = _encode(directory)
    data = b"".join([head, *pieces])
    listed = manifest.Volume(
        file="",
        offset=0,
        length=len(data),
        head=len(head),
        checksum=crc32(head),
        steps=0,
        first=0,
        last=0,
        first_time=0,
        last_time=0,
        written=0,
    )
    return listed, data


def _blocks(order: list[int], sizes: list[int]) -> Iterator[list[int]]:
    ends = [0, *accumulate(map(sizes.__getitem__, order))]
    start = 0
    while start < len(order):
        end = max(start + 1, bisect_right(ends, ends[start] + bulk_history_blocks.BLOCK_BYTES) - 1)
        yield order[start:end]
        start = end


def _kinds(steps: list[Step]) -> bytes:
    return bytes(
        [
            INSERTED if step.previous is None else UPDATED if step.entry is not None else DELETED + step.expired
            for step in steps
        ]
    )


def _states(steps: list[Step], facts: Sequence[str]) -> tuple[msgspec.Raw, int]:
    """Return the old states of the steps in a block, and their lowest revision."""
    previous = [step.previous for step in steps]
    metas, which = encode_metas([step.meta for step in steps if step.entry is None])
    commits = [(meta.time, meta.user, meta.comment) for meta in metas]
    states = _encode((encode_states(previous), commits, which, FactColumn.of(facts)))
    return msgspec.Raw(states), min([state.revision for state in previous], default=NO_STATE)


def _page(steps: list[Step], revisions: array[int], kinds: bytes, blocks: array[int]) -> bytes:
    threads.pace()
    metas, which = encode_metas([step.meta for step in steps])
    texts: dict[str, int] = {}
    rows = [(meta.time, meta.user, meta.comment, texts.setdefault(meta.statements, len(texts))) for meta in metas]
    origins: dict[str, int] = {}
    numbers = [origins.setdefault(meta.origin, len(origins)) for meta in metas]
    optional = (list(origins), numbers) if any(origins) else ([], [])
    page = _encode(Page(numbers_bytes(revisions), kinds, numbers_bytes(blocks), which, rows, list(texts), *optional))
    return _compressed(page) if _is_digest(steps[0]) or any(map(commit_statement_format.has_digest, texts)) else page


def _is_digest(step: Step) -> bool:
    return step.key.startswith(read_digests.KEY)


def _compressed(piece: bytes) -> bytes:
    """Compress a piece. This is only done for read digests and the pages of their commits, where it makes up for the
    space that the digests take. Other commits don't pay for it."""
    return zlib.compress(piece, 1)


class BulkVolume:
    """A volume of a commit whose revision and time are not known yet. Its keys ascend."""

    def __init__(self) -> None:
        self.size = 0
        """An estimate as that of :func:`sizes_of`."""
        self._blocks: list[bytes] = []
        self._firsts: list[str] = []
        self._last = ""
        self._oldest = array("q")
        self._kinds = bytearray()
        self._numbers = array("H")

    def add(self, block: StepBlock) -> None:
        self._numbers += array("H", [len(self._blocks)]) * len(block.kinds)
        self._blocks.append(block.payload)
        self._firsts.append(block.first)
        self._last = block.last
        self._oldest.append(block.oldest)
        self._kinds += block.kinds
        self.size += block.size

    def finish(self, now: int) -> tuple[manifest.Volume, bytes]:
        """Return the same as :func:`encode`."""
        pages = []
        for start in range(0, len(self._kinds), PAGE_STEPS):
            part = slice(start, start + PAGE_STEPS)
            kinds, blocks = bytes(self._kinds[part]), numbers_bytes(self._numbers[part])
            page = Page(bytes(8 * len(kinds)), kinds, blocks, bytes(2 * len(kinds)), [(0, "", "", 0)], [""])
            pages.append(_encode(page))
        listed, data = _joined(self._blocks + pages, self._firsts, self._last, self._oldest, [(0, 0)] * len(pages))
        return replace(listed, steps=len(self._kinds), written=now), data
