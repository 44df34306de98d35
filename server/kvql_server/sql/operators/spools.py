"""Write batches to a temporary file, and read them in the same order."""

from __future__ import annotations

import io
import pickle
from array import array
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from itertools import chain
from typing import Any, Final

from msgspec import Struct

from kvql.values import Json
from kvql.values.intervals import SplitInterval, interval_with
from kvql_server.request.running_request import Work
from kvql_server.sql.operators.base import Batches, Operator, columnar
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.vectors.base import Vector

_PICKLED: Final = frozenset({Decimal, datetime, timedelta, timezone, range})
_BLOCK_MIN: Final = 4096
_BLOCKS: Final = 128
"""So many blocks fit into the memory of an operator, unless they would have fewer than ``_BLOCK_MIN`` bytes."""


def _kept(at: int) -> Any:
    """Stands in the file for the function that returns an object that has stayed in memory."""


class _Writer(pickle.Pickler):
    """Writes values, pairs and vectors. All other objects stay in memory, also classes and the sources of documents."""

    keep: Callable[[Any], int]

    def reducer_override(self, obj: Any) -> Any:
        kind = type(obj)
        if kind is Json:
            return Json, (obj.text,)
        if kind in _PICKLED or obj is _kept:
            return NotImplemented
        if isinstance(obj, Struct):  # the entry of a pair, without its earlier states
            return kind, tuple([None if name == "previous" else getattr(obj, name) for name in obj.__struct_fields__])
        if kind is SplitInterval:
            return interval_with, obj.parts
        if isinstance(obj, Vector):
            return columnar().spilling.reduced(obj)
        if kind.__module__.startswith("numpy") and not callable(obj):
            return NotImplemented
        return _kept, (self.keep(obj),)


class _Reader(pickle.Unpickler):
    kept: list[Any]

    def find_class(self, module: str, name: str) -> Any:
        return self.kept.__getitem__


class Blocks:
    """The temporary file of an operator. On a server, a thread converts, writes and reads each block."""

    def __init__(self, owner: Operator) -> None:
        self.owner, self.work, self.room = owner, owner.work, owner.memory.room()
        self.block_bytes = max(_BLOCK_MIN, min(self.room // _BLOCKS, 1 << (17 if self.work.yields else 20)))
        self._file = owner.context.new_file()
        owner.context.files.add(self._file)
        self._kept: list[Any] = []
        self._places: dict[int, int] = {}

    def close(self) -> None:
        self.owner.context.files.discard(self._file)
        self._file.close()

    async def write(self, batches: Sequence[Batch]) -> tuple[int, int]:
        """Write a block, and return its offset and size."""
        await self.work.turn()
        data = await self.work.aside(self._encoded, batches)
        offset = self._file.reserve(len(data))
        await self.work.aside(self._file.write, offset, data)
        self.owner.spilled += len(data)
        self.work.spilled += len(data)
        return offset, len(data)

    async def read(self, offset: int, size: int) -> Batch:
        await self.work.turn()
        return await joined(await self.work.aside(self._decoded, offset, size), self.work)

    def _keep(self, one: Any) -> int:
        if (at := self._places.setdefault(id(one), len(self._kept))) == len(self._kept):
            self._kept.append(one)
        return at

    def _encoded(self, batches: Sequence[Batch]) -> bytes:
        writer = _Writer(out := io.BytesIO(), pickle.HIGHEST_PROTOCOL)
        writer.keep = self._keep
        writer.dump([(batch.columns, batch.size, batch.is_columnar) for batch in batches])
        return out.getvalue()

    def _decoded(self, offset: int, size: int) -> list[Batch]:
        reader = _Reader(io.BytesIO(self._file.read(offset, size)))
        reader.kept = self._kept
        return [Batch(columns, rows, is_columnar=is_columnar) for columns, rows, is_columnar in reader.load()]

    def cut(self, batch: Batch) -> Iterator[tuple[Batch, int]]:
        """Yield parts of a batch that are not much larger than a block, each with its weight."""
        weight = batch.whole_weight(batch.columns)
        step = -(-batch.size // max(1, weight // self.block_bytes))
        for start in range(0, batch.size, step):
            part = batch.part(start, start + step)
            yield part, weight if part is batch else part.whole_weight(part.columns)


async def joined(batches: Sequence[Batch], work: Work) -> Batch:
    """Return the rows of some batches with the same slots as one."""
    if len(batches) == 1:
        return batches[0]
    is_columnar, columns = any(batch.is_columnar for batch in batches), {}
    for slot in batches[0].columns:
        await work.turn()
        parts = [batch[slot] for batch in batches]
        columns[slot] = await columnar().spilling.gathered(parts, work) if is_columnar else list(chain(*parts))
    return Batch(columns, sum([batch.size for batch in batches]), is_columnar=is_columnar)


class Spool:
    """Rows in a temporary file. ``size`` is their number, and ``heaviest`` the weight of the largest block."""

    def __init__(self, blocks: Blocks) -> None:
        self._blocks, self._places = blocks, array("q")
        self._waiting: list[Batch] = []
        self._weight = self.size = self.heaviest = 0

    async def add(self, batch: Batch) -> None:
        for part, weight in self._blocks.cut(batch):
            self._waiting.append(part)
            self._weight += weight
            if self._weight >= self._blocks.block_bytes:
                await self.flush()
        self.size += batch.size

    async def flush(self) -> None:
        """Write the last rows. Call this before ``read``."""
        if self._waiting:
            self._places.extend(await self._blocks.write(self._waiting))
            self._waiting, self._weight, self.heaviest = [], 0, max(self.heaviest, self._weight)

    async def read(self) -> Batches:
        for at in range(0, len(self._places), 2):
            yield await self._blocks.read(*self._places[at : at + 2])
