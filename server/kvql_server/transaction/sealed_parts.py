"""Keep a transaction's spilled writes to one namespace, and the parts into which they were sealed.

The writes themselves are batches of blocks (``engines.write_blocks``). A *sealed part* adds what the commit would
otherwise compute for some successive batches: hashes, columns, history and index entries. It is only a cache. The
commit ignores it if one of its batches was rolled back, or if another write has a key in its range.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvql import errors
from kvql_server.engines import write_blocks
from kvql_server.engines.base import PutNew
from kvql_server.engines.bulk import Sealed, Sealer
from kvql_server.engines.write_columns import WriteColumns
from kvql_server.transaction.spilled_batches import Batch, Batches, Page

if TYPE_CHECKING:
    from kvql_server.engines.pair_columns import PairColumns
    from kvql_server.system.temporary import TemporaryFile
    from kvql_server.transaction.interfaces import Work

_SHARE: Final = 8
"""Sealing stops once the temporary files take this fraction of their room, so that it leaves space for the writes."""


class Part(NamedTuple):
    batches: list[Batch]
    sealed: Sealed

    @property
    def first(self) -> str:
        return self.batches[0].firsts[0]

    @property
    def last(self) -> str:
        return self.batches[-1].last


class WriteBatches(Batches):
    """The batches of writes to one namespace."""

    def __init__(self, file: TemporaryFile, namespace: str) -> None:
        super().__init__(file)
        self._namespace = namespace

    def encode(self, keys: list[str], values: list[Any] | write_blocks.Blocks) -> Iterator[tuple[str, bytes]]:
        blocks = write_blocks.encode(WriteColumns.of(keys, values)) if isinstance(values, list) else values
        starts = accumulate(blocks.counts[:-1], initial=0)
        return zip(map(keys.__getitem__, starts), blocks.payloads, strict=True)

    def decode(self, block: bytes) -> Page:
        writes = write_blocks.decode(block)
        return writes.keys, writes.writes(self._namespace, PutNew)


class Piece(NamedTuple):
    """The arguments of ``Sealer.add``."""

    writes: WriteColumns
    olds: PairColumns
    assigned: tuple[str, ...]
    members: Callable[[], Mapping[str, bytes] | None]


class Sealing:
    """Seals the batches for one namespace, as long as their keys ascend."""

    def __init__(self, sealer: Sealer, file: TemporaryFile) -> None:
        self.parts: list[Part] = []
        self.sealer: Sealer | None = sealer
        """None after an interruption, or if there is too little room."""
        self.last: Batch | None = None
        """The newest batch."""
        self._file = file
        self._batches: list[Batch] = []
        """Those of the open part."""
        self._places: list[tuple[int, int]] = []
        self._has_new_keys = False
        self._has_old_pairs = False

    def goes_on(self, batches: Mapping[int, Batch]) -> bool:
        """Return whether the transaction still has the newest batch, so that further ones can follow it."""
        return self.last is not None and batches.get(self.last.number) is self.last

    def takes(self, key: str) -> bool:
        """Return whether writes that begin with this key can be sealed."""
        return self.sealer is not None and (self.last is None or key > self.last.last)

    async def fitting(self, writes: WriteColumns, assigned: tuple[str, ...], work: Work) -> int:
        """Return how many of the first writes to pass to :meth:`add`, or 0 if they can't be sealed."""
        if self.sealer is None or not self.takes(writes.keys[0]):
            return 0
        if (self._batches and self.sealer.is_full) or not (count := self.sealer.fitting(writes, assigned)):
            await self.end_part(work)
            return await self.fitting(writes, assigned, work)
        return count

    async def add(
        self,
        piece: Piece,
        store: Callable[[WriteColumns, write_blocks.Blocks], Batch | None],
        compute: Callable[[Callable[[], Any]], Awaitable[Any]],
    ) -> bool:
        """Add writes to the open part, and pass their blocks to ``store``. Return False if that refuses them.
        ``compute`` calls the function that does the encoding."""
        writes, olds, assigned, members = piece
        sealer = self.sealer
        assert sealer is not None
        self.sealer = None  # if the statement fails below, the open part has writes that don't exist

        def encoded() -> tuple[write_blocks.Blocks, bytes]:
            blocks = write_blocks.encode(writes)
            return blocks, sealer.add(writes, olds, blocks, assigned, members())

        blocks, changes = await compute(encoded)
        if (batch := store(writes, blocks)) is None:
            return False
        absent = olds.count_absent()
        self._has_new_keys |= absent > 0
        self._has_old_pairs |= absent < len(olds)
        self.last = batch
        self._batches.append(batch)
        if self._store(changes):
            self.sealer = sealer
        return True

    async def end_part(self, work: Work) -> None:
        """Seal the open part, if there is one."""
        sealer = self.sealer
        if sealer is None or not self._batches:
            return
        self.sealer = None
        if not self._store(await work.aside(sealer.seal)):
            return
        blocks = partial(_read_blocks, self._file, self._batches)
        read = partial(_read_places, self._file, self._places)
        sealed = Sealed(sealer.indexes, self._has_new_keys, self._has_old_pairs, blocks, read)
        self.parts.append(Part(self._batches, sealed))
        self.sealer = sealer
        self._batches = []
        self._places = []
        self._has_new_keys = self._has_old_pairs = False

    def _store(self, data: bytes) -> bool:
        """Write a result of the sealer to the file. Return False if there is too little room."""
        try:
            if not self._file.has_room_for(_SHARE * (self._file.size + len(data))):
                return False
            self._places.append((self._file.reserve(len(data)), len(data)))
            self._file.write(self._places[-1][0], data)
        except errors.Error as e:
            if e.sqlstate not in (errors.DISK_FULL, errors.LIMIT):
                raise
            return False
        return True


def _read_blocks(file: TemporaryFile, batches: Sequence[Batch]) -> list[memoryview]:
    blocks = []
    for batch in batches:
        start = batch.offsets[0]
        data = memoryview(file.read(start, batch.offsets[-1] - start))
        blocks += [data[low - start : high - start] for low, high in pairwise(batch.offsets)]
    return blocks


def _read_places(file: TemporaryFile, places: Sequence[tuple[int, int]]) -> list[bytes]:
    return [file.read(*place) for place in places]
