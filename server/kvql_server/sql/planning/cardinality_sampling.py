"""Estimate the number of distinct values of unindexed fields, from the first pairs of a namespace.

Only numbers are kept between statements: no value, and not even the name of a field.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from itertools import groupby
from math import inf
from typing import Any, Final
from weakref import WeakKeyDictionary

from kvql.errors import Error
from kvql.values import Json
from kvql_server.engines.base import EngineError, Entry
from kvql_server.engines.errors import Unusual
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.transaction import Transaction

_PAIRS: Final = 100
_LENGTH_MAX: Final = 2_048
_DEPTH_MAX: Final = 3
_FIELDS_MAX: Final = 128
_NAMESPACES_MAX: Final = 256
_STALE_USES: Final = 64
"""So many statements may use figures after the namespace has changed, if its size is about the same."""


@dataclass(slots=True)
class _Sample:
    size: int
    changed: int | None
    spreads: dict[int, tuple[float, float]]
    """By the hash of each path: its number of different values in a namespace of any size, and for each pair."""
    uses_left: int = _STALE_USES


_kept: Final = WeakKeyDictionary[object, dict[str, _Sample]]()
"""For each store, the samples by the storages of their namespaces."""


async def distinct(transaction: Transaction, namespace: str, size: int, *, may_wait: bool) -> dict[int, float]:
    """Return the estimates by the hashes of the paths. The user must be allowed to read all pairs. Unless the caller
    ``may_wait`` for files, the figures may be old or missing."""
    storage = transaction.storage(namespace)
    samples = _kept.setdefault(transaction.snapshots.engine.indexes, {})
    sample = samples.get(storage)
    changed = transaction.snapshot.changed(storage)
    if sample is not None and sample.changed != changed:
        sample.uses_left -= 1
    if sample is None or sample.uses_left < 0 or abs(sample.size - size) > size // 4:
        with suppress(Unusual, EngineError, Error):
            sample = _Sample(size, changed, _spreads(await _first_entries(transaction, storage, may_wait=may_wait)))
            if len(samples) >= _NAMESPACES_MAX:
                del samples[next(iter(samples))]
            samples[storage] = sample
    spreads = {} if sample is None else sample.spreads
    return {path: max(1, min(spread, size * share)) for path, (spread, share) in spreads.items()}


async def _first_entries(transaction: Transaction, storage: str, *, may_wait: bool) -> Sequence[Entry]:
    if (direct := transaction.snapshot.direct(nullcontext())) is None:
        return ()
    try:
        return direct.page(storage, "", None, "key", _PAIRS)[1][:_PAIRS]
    except Unusual:
        if not may_wait:
            raise
    entries: list[Entry] = []
    async for page in transaction.snapshot.scan(storage):
        entries += page.entries
        if len(entries) >= _PAIRS // 2:
            break
    return entries[:_PAIRS]


def _spreads(entries: Iterable[Entry]) -> dict[int, tuple[float, float]]:
    values = [one.value for one in entries if type(one.value) is Json and len(one.value.text) <= _LENGTH_MAX]
    columns = defaultdict[tuple[str, ...], list[Any]](list)
    for value in values:
        _collect(json_python(value), (), columns)
    return {hash(path): _spread(column, len(values)) for path, column in columns.items()}


def _collect(content: Any, path: tuple[str, ...], columns: dict[tuple[str, ...], list[Any]]) -> None:
    for name, member in content.items() if type(content) is dict and len(path) < _DEPTH_MAX else ():
        own = (*path, name)
        if type(member) not in (str, int, bool):
            _collect(member, own, columns)
        elif own in columns or len(columns) < _FIELDS_MAX:
            columns[own].append(member)


def _spread(column: Sequence[Any], pairs: int) -> tuple[float, float]:
    """Judge by how often two pairs have the same value."""
    # neighbours often belong together, like the items of one order, so they count once
    runs = [value for value, _ in groupby(column)]
    twins = sum([count * (count - 1) for count in Counter(runs).values()])
    if twins:
        return len(runs) * (len(runs) - 1) / twins, len(runs) / pairs
    return (inf if len(runs) > 1 else 1), len(runs) / pairs
