"""Kernels that look into objects and arrays without reading them as values."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import numpy as np

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.engines.column_cache.frame import as_array
from kvql_server.engines.column_cache.growing import Array
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.vectors import decoding
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.decoding import NESTED, UNREADABLE
from kvql_server.sql.vectors.dictionary import TRUE
from kvql_server.sql.vectors.documents import Documents, Items, Path, nulls
from kvql_server.sql.vectors.kernels import Answer
from kvql_server.sql.vectors.kernels.comparisons import compared
from kvql_server.sql.vectors.kinds import NUMBER, Coded, Mask, Typed, either, some, truths
from kvql_server.sql.vectors.numbering import Keys

_PATTERN_LENGTH_MAX: Final = 500


def ranges(starts: Array, counts: Array) -> tuple[Array, Array]:
    """Return the numbers in some ranges, and for each the index of its range."""
    owners = np.arange(len(counts)).repeat(counts)
    return np.arange(len(owners)) + (starts - (counts.cumsum() - counts)).take(owners), owners


def extents(arrays: Documents, items: Items) -> tuple[Array, Array, Mask]:
    """Return where the items of each array begin, how many there are, and the rows with other values."""
    rows, starts = as_array(arrays.rows), items.starts.array
    first = starts.take(rows)
    return first, starts[1:].take(rows) - first, some(items.is_other.array.take(rows))


async def length(arrays: Documents, work: Work, *, zero_is_null: bool = False) -> Answer:
    items = await arrays.items((), work)
    if items is None:
        return None
    _, counts, aside = extents(arrays, items)
    return Typed(NUMBER, counts, empty=some(counts == 0) if zero_is_null else await nulls(arrays, work)), aside


class _Unknown(Exception):
    """The documents are so few that it is faster to read them."""


async def _contain(documents: Documents, part: Any, work: Work) -> tuple[Array, Mask]:
    """Return the rows that contain a decoded JSON value, and those for which this is unknown."""
    out, aside = np.ones(len(documents), np.bool_), None
    if type(part) is dict and part:
        for name, member in part.items():
            found, unknown = await _contain(documents.at((*documents.path, name)), member, work)
            out, aside = out & found, either(aside, unknown)
    elif type(part) is list and part:
        wishes = [path for one in part for path in _leaves(one, ("",))]
        if (items := await documents.items(wishes, work)) is None:
            raise _Unknown
        starts, counts, _ = extents(documents, items)
        rows, owners = ranges(starts, counts)
        for item in part if len(rows) else ():
            found, unknown = await _contain(Documents(items, ("",), rows, wishes), item, work)
            out &= np.bincount(owners[found], minlength=len(out)) > 0
            aside = aside if unknown is None else either(aside, np.bincount(owners[unknown], minlength=len(out)) > 0)
        out &= counts > 0
    elif part is None or type(part) in (dict, list):
        raise _Unknown
    else:
        values, states = await documents.read(work)
        answer = await compared(pb.OP_EQ, values, Constant(part, len(out)), work)
        if answer is None or answer[1] is not None or not isinstance(answer[0], Coded) or getattr(values, "odd", None):
            keys = Keys(1, work)
            await keys.number([[part]], 1)
            out = (await keys.number([values], len(out), adds=False))[0] >= 0
        else:
            out = answer[0].codes == TRUE
        # an item that is an array can be a dimension, whose items count under PostgreSQL's rules
        may_be_nested = documents.path == ("",) or _may_be_long(part)
        doubtful = NESTED if may_be_nested else UNREADABLE
        aside = None if states is None else some(states >= doubtful)
    return out, aside


def _may_be_long(part: Any) -> bool:
    """Return whether a text can be too long for a column. With escapes, a character takes up to 12 bytes."""
    return type(part) is str and 12 * len(part) + 2 > decoding.LENGTH_MAX


def _leaves(part: Any, path: Path) -> Iterator[Path]:
    if type(part) is dict:
        for name, member in part.items():
            yield from _leaves(member, (*path, name))
    elif type(part) is not list:
        yield path


async def contains(documents: Documents, part: Any, work: Work) -> Answer:
    """Compute ``@>`` for a constant object or array."""
    if type(part) is not Json or len(part.text) > _PATTERN_LENGTH_MAX:
        return None
    try:
        found, aside = await _contain(documents, json_python(part), work)
    except _Unknown:
        return None
    return truths(found, await nulls(documents, work)), aside
