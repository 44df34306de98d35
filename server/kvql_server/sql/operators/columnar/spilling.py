"""Prepare vectors for a temporary file."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import numpy as np

from kvql.values import Json
from kvql_server.engines.column_cache.growing import Array
from kvql_server.request.memory import weight
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.vectors.base import Constant, Vector
from kvql_server.sql.vectors.decoding import LENGTH_MAX
from kvql_server.sql.vectors.dictionary import TRUTH, Dictionary, exact
from kvql_server.sql.vectors.documents import Documents, opened
from kvql_server.sql.vectors.documents import encoded as encoded
from kvql_server.sql.vectors.documents import gathered as gathered
from kvql_server.sql.vectors.kinds import NUMBER, Coded, Typed

_SAMPLE: Final = 256


def _is_field(column: Sequence[Any]) -> bool:
    return isinstance(column, Documents) and column.path != ("",)


async def unread_bytes(batch: Batch, keys: Sequence[Slot], room: int, work: Work) -> int | None:
    """Estimate the bytes for each row that the texts and documents in some slots will take when they are read. Return
    None if even the longest would take less than ``room``, so that a sample is not worth its time."""
    fields = [one for slot in keys if isinstance(one := batch[slot], Documents) and _is_field(one)]
    if sum([100 + one.source.longest for one in fields]) <= room:
        return None
    size = 0
    for field in fields:
        if field.path in field.source.columns and field.source.longest < LENGTH_MAX:
            continue  # the source keeps them anyway
        values = (await field.source.listed(field[:: 1 + batch.size // _SAMPLE], work)).tolist()
        texts = [one for one in values if type(one) in (str, bytes, Json)]
        if len(set(map(exact, texts))) >= len(texts) - 1 or str not in set(map(type, texts)):  # or they have few values
            size += sum([50 + weight(one) for one in texts]) // len(values)
    return size


async def with_fields(batch: Batch, work: Work) -> Batch:
    """Read the short values of fields. Pairs and long values stay where they are: only their rows are written."""
    return batch.beside({slot: await opened(one, work) for slot, one in batch.columns.items() if _is_field(one)})


def numbers(start: int, end: int) -> Typed:
    return Typed(NUMBER, np.arange(start, end), top=end)


def rows_at(places: bytearray, place: int) -> Array:
    return np.flatnonzero(np.frombuffer(places, np.uint8) == place)


def reduced(vector: Vector) -> tuple[Any, ...]:
    """Return a function that makes the same vector, and its arguments, as ``pickle`` needs them."""
    if isinstance(vector, Typed):
        return Typed, (vector.domain, vector.data, vector.scale, vector.marks, vector.empty, vector.odd)
    if isinstance(vector, Constant):
        return Constant, (vector.value, vector.size)
    if isinstance(vector, Coded):
        if vector.dictionary is TRUTH:
            return Coded, (vector.codes,)
        used, index = np.unique(vector.codes, return_inverse=True)
        return _coded, (Coded(used, vector.dictionary).tolist(), index.astype(np.min_scalar_type(len(used))))
    if not isinstance(vector, Documents):
        return list, (vector.tolist(),)
    return _documents, (vector.source, vector.path, vector.rows, vector.wishes, vector.has_gaps)


def _coded(values: list[Any], index: Array) -> Coded:
    dictionary = Dictionary()
    return Coded(dictionary.encode(values).take(index), dictionary)


def _documents(source: Any, path: Any, rows: Any, wishes: Any, has_gaps: bool) -> Documents:
    return Documents(source, path, rows, wishes, has_gaps=has_gaps)
