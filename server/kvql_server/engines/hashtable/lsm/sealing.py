"""Encode the writes of a bulk commit in the form that layers and the history store. This is called *sealing*.

A sealed part has its hashes, columns, history and index entries, and lacks only the revision and the time. A
transaction seals its large batches while the statement runs. The commit seals the other writes in the same way. It also
seals parts again if they are out of date, for example because another commit has changed the namespace.

Any thread may call these functions, except where noted.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import accumulate, chain, compress, pairwise
from typing import TYPE_CHECKING, Any, Final
from zlib import crc32

import msgspec

from kvql_server.engines import write_blocks
from kvql_server.engines.entries import Meta
from kvql_server.engines.hashtable.bulk_history_blocks import StepBlock, encode_steps
from kvql_server.engines.hashtable.lsm import output, writer
from kvql_server.engines.hashtable.lsm.bulk_indexes import Entries, Indexed, changed_entries, ignores
from kvql_server.engines.hashtable.lsm.file import NO_PAIRS, StoredColumns, Totals
from kvql_server.engines.hashtable.lsm.levels import Levels, Slice
from kvql_server.engines.hashtable.lsm.stored_index import section_name
from kvql_server.engines.hashtable.lsm.writer import SealedPart
from kvql_server.engines.index_entries import Index
from kvql_server.engines.pair_columns import PairColumns
from kvql_server.engines.threads import pace
from kvql_server.engines.write_columns import ABSENT, WriteColumns

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store

_UNKNOWN: Final = Meta(0, "", "")
"""Stands for the commit, whose revision and time are filled in later."""
_encode: Final = msgspec.msgpack.Encoder().encode


class Changes(msgspec.Struct, array_like=True):
    """What some writes mean for the history, the totals and the indexes of their namespace."""

    history: list[StepBlock]
    removed: Totals
    added: Totals
    first_expiry: int | None
    entries: dict[str, Entries]
    """By the names of the sections. An index is left out if it doesn't change."""
    has_deletions: bool


decode_changes: Final = msgspec.msgpack.Decoder(Changes).decode
decode_part: Final = msgspec.msgpack.Decoder(SealedPart).decode


def changes_of(
    writes: WriteColumns,
    olds: PairColumns,
    indexes: Sequence[Index],
    now: int,
    members: Mapping[str, bytes] | None = None,
) -> Changes:
    """Compute the changes for writes that replace ``olds``. ``members`` has those members of the new values that are
    known. Unique indexes don't count the pairs that have expired at the time ``now``."""
    names = tuple(sorted({name for index in indexes for name in index.definition.members}))
    before = Indexed(olds, names)
    after = Indexed(writes, names, members)
    entries = {section_name(index): changed_entries(index, before, after, now) for index in indexes}
    times = [end for end in set(writes.ends) if end is not None]
    history = encode_steps(olds, writes)
    removed = _totals(before.present)
    added = _totals(after.present)
    return Changes(history, removed, added, min(times, default=None), entries, added.pairs < len(writes))


def _totals(pairs: PairColumns | WriteColumns) -> Totals:
    pace()
    if not len(pairs):
        return NO_PAIRS
    if pairs.are_json:
        return NO_PAIRS.plus_json(pairs.keys, pairs.values, pairs.ends)
    return NO_PAIRS.plus(pairs.keys, pairs.typed_values(), pairs.ends)


class OpenPart:
    """Collects writes with ascending keys, whose blocks are encoded already, until they fill a part."""

    def __init__(self, section: str) -> None:
        self.count = 0
        self.bytes = 0
        self.replaced: Slice | None = None
        """An old part that may get the same keys, with new values for only the ``assigned`` members."""
        self.assigned: tuple[str, ...] = ()
        self._section = section
        self._pages: list[WriteColumns] = []
        self._members: list[Mapping[str, bytes]] = []
        self._firsts: list[str] = []
        self._counts: list[int] = []
        self._extras: list[msgspec.Raw] = []
        self._hashes = array("I")
        self._expiring: list[tuple[int, str]] = []

    def _room(self) -> tuple[int, int]:
        """Return the number of pairs and of bytes that still fit."""
        size = min(writer.PART_BYTES, output.FILE_BYTES)
        if self.replaced is None:
            return writer.PART_PAIRS - self.count, size - self.bytes
        # the rows may have grown, so allow for some more bytes
        return writer.PART_PAIRS + write_blocks.BLOCK_PAIRS - self.count, 3 * size // 2 - self.bytes

    @property
    def is_full(self) -> bool:
        is_complete = self.replaced is not None and self._pages[-1].keys[-1] >= self.replaced.last
        return is_complete or min(self._room()) <= 0

    def fitting(self, writes: WriteColumns) -> int:
        """Return how many of the first writes should go into this part."""
        pairs, size = self._room()
        if self.replaced is not None:
            pairs = min(pairs, bisect_right(writes.keys, self.replaced.last))
        # take a little too much rather than too little, which would leave room for another tiny piece
        offsets = write_blocks.row_offsets(writes, write_blocks.ROW_BYTES)
        return max(1, min(pairs, len(writes), bisect_left(offsets, size)))

    def add(
        self,
        writes: WriteColumns,
        olds: PairColumns | None,
        blocks: write_blocks.Blocks,
        members: Mapping[str, bytes] | None = None,
    ) -> None:
        """Add writes that continue the pairs ``olds``. Pass None for the entries of an index."""
        bounds = list(pairwise(accumulate(blocks.counts, initial=0)))
        self.count += len(writes)
        self.bytes += sum(map(len, blocks.payloads)) + write_blocks.ROW_BYTES * len(writes)
        self._pages.append(writes)
        self._members.append(members or {})
        self._firsts += [writes.keys[start] for start, _ in bounds]
        self._counts += blocks.counts
        self._hashes.extend(map(crc32, map(str.encode, writes.keys)))
        pace()
        if olds is None:
            self._extras += [msgspec.Raw(_encode([]))] * len(bounds)
        else:
            news = olds.after(writes, 1, _UNKNOWN)
            self._extras += [msgspec.Raw(_encode(news.extras(start, end))) for start, end in bounds]
        if writes.ends.count(None) < len(writes):
            self._expiring += [(end, key) for end, key in zip(writes.ends, writes.keys, strict=True) if end is not None]

    def seal(self, *, is_large: bool) -> SealedPart:
        """Return the part. If its namespace ``is_large``, it gets columns even if it has few keys."""
        is_large = is_large or self.replaced is not None or self._room()[1] <= 0
        columns = None
        if writer.has_columns(self._section, self.count, is_large=is_large):
            with suppress(ImportError):  # queries need numpy too
                columns = self._columns()
        last = self._pages[-1].keys[-1]
        hashes = self._hashes.tobytes()
        return SealedPart(self._firsts, last, bytes(self._counts), self._extras, hashes, self._expiring, columns)

    def _columns(self) -> StoredColumns:
        from kvql_server.engines.column_cache.packed import JsonTexts
        from kvql_server.engines.hashtable.lsm import columns

        pages = self._pages
        keys = _joined(page.keys for page in pages)
        if not all(page.are_json for page in pages):
            gone = list(compress(range(len(keys)), map(ABSENT.__eq__, _joined(page.types for page in pages))))
            return columns.encode(keys, _joined(page.typed_values() for page in pages), gone)
        texts = JsonTexts(chain.from_iterable([page.values for page in pages]))
        members = None
        if self._members[0] and all(one.keys() == self._members[0].keys() for one in self._members):
            members = {name: b"".join([one[name] for one in self._members]) for name in self._members[0]}
        if self.replaced is not None and self.replaced.keys == len(keys):
            copied = columns.rewrite(self.replaced, self.assigned, keys, texts, members)
            if copied is not None:
                return copied
        return columns.encode(keys, texts, (), members if self.assigned == () else None)


def _joined(lists: Iterable[list[Any]]) -> list[Any]:
    return list(chain.from_iterable(lists))


class Sealer:
    """Seals the batches that a transaction writes to one namespace. Implements ``bulk.Sealer``."""

    def __init__(self, store: Store, namespace: str) -> None:
        self._store = store
        self._namespace = namespace
        self._indexes = list(store.indexes.of(namespace).values())
        self.indexes = frozenset(map(section_name, self._indexes))
        self._part = OpenPart(namespace)

    @property
    def is_full(self) -> bool:
        return self._part.is_full

    def fitting(self, writes: WriteColumns, assigned: tuple[str, ...]) -> int:
        part = self._part
        end = len(writes)
        if assigned and (resident := self._store.resident) is not None:
            # begin a part wherever an old one has begun, so that it can copy the other columns
            for start, old in _whole_parts(resident.stack.parts(self._namespace), writes.keys):
                if start == 0 and not part.count:
                    part.replaced = old
                else:
                    end = min(end, start)
        if part.replaced is not None and writes.keys[0] > part.replaced.last:
            return 0
        return end and part.fitting(writes.part(0, end))

    def add(
        self,
        writes: WriteColumns,
        olds: PairColumns,
        blocks: write_blocks.Blocks,
        assigned: tuple[str, ...],
        members: Mapping[str, bytes] | None,
    ) -> bytes:
        part = self._part
        if not part.count:
            part.assigned = assigned
        if (old := part.replaced) is not None:
            newest = old.part.newest if old.layer.stamp is None else old.layer.stamp.revision
            # a commit since the last save may have changed a row
            if assigned != part.assigned or max(olds.revisions) > newest:
                part.replaced = None
        part.add(writes, olds, blocks, members if assigned == part.assigned else None)
        indexes = [index for index in self._indexes if not (assigned and ignores(index, assigned))]
        return _encode(changes_of(writes, olds, indexes, 0, members))

    def seal(self) -> bytes:
        part = self._part
        self._part = OpenPart(self._namespace)
        return _encode(part.seal(is_large=True))


def _whole_parts(levels: Levels, keys: list[str]) -> list[tuple[int, Slice]]:
    """Find the parts with columns whose rows are all current, and which may have exactly some of these sorted keys.
    Return the index of the first key for each."""
    found = []
    for depth, level in enumerate(levels):
        for number in level.within(keys[0], keys[-1] + "\0"):
            one = level.slices[number]
            at = bisect_left(keys, one.first)
            is_whole = one.part.columns and one.keys == one.part.keys and keys[at : at + 1] == [one.first]
            may_have_all = keys[-1] < one.last or bisect_right(keys, one.last) - at == one.keys
            if is_whole and may_have_all and not any(above.within(one.first, one.end) for above in levels[:depth]):
                found.append((at, one))
    return found
