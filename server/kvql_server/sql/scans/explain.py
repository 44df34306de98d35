"""Create the result of EXPLAIN: one row for each stage of a statement, such as filtering or sorting. EXPLAIN ANALYZE
also runs the statement, and adds how many rows each stage returned and how long it took."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Final

from kvql.result import Notice, Result, ResultColumn
from kvql.values import Type, literal
from kvql_server.engines.base import Order
from kvql_server.sql.expressions.access_path import Path

EXPLAIN: Final = (ResultColumn("stage", Type.TEXT), ResultColumn("detail", Type.TEXT))
ANALYZE: Final = (*EXPLAIN, ResultColumn("rows", Type.INTEGER), ResultColumn("time_ms", Type.DECIMAL))
_KEYS_SHOWN: Final = 5


@dataclass(slots=True)
class Stage:
    """One row of EXPLAIN, such as a filter or a sort. EXPLAIN ANALYZE also measures ``rows``, the number of rows that
    the stage returned, and ``time_s``, the time in seconds of this stage and all stages before it."""

    name: str
    detail: str
    rows: int | None = None
    time_s: float | None = None
    target: str = ""
    """The namespace that the stage writes."""


class Explained(Result):
    """The result of EXPLAIN, with the stages from which the PostgreSQL port makes its other formats."""

    stages: Sequence[Stage] = ()


def described(path: Path, namespace: str, order: Order) -> str:
    """Describe which keys a statement reads, for example ``prefix 'user:' of namespace shop``. EXPLAIN shows this
    text."""
    name = path.name
    if name == "empty":
        return f"empty: no key of namespace {namespace} can satisfy the condition"
    if path.keys is not None:
        keys = sorted(path.keys)
        shown = ", ".join(map(literal, keys[:_KEYS_SHOWN])) + (", …" if len(keys) > _KEYS_SHOWN else "")
        what = f"{name} {shown}" if name == "point" else f"{name} of {len(keys):,} keys: {shown}"
    elif name == "prefix":
        what = f"prefix {literal(path.start)}"
    elif name == "range":
        what = f"range {_start(path.start)} {_end(path.end)}"
    else:
        what = "full: every pair"
    return f"{what} of namespace {namespace}" + (", last key first" if order == "reverse" else "")


def _start(key: str) -> str:
    """Describe for EXPLAIN where a range of keys starts. The first possible key after ``m`` is ``m\\0``, so a range
    that starts there is shown as ``after 'm'``."""
    if not key:
        return "from the first"
    return f"after {literal(key[:-1])}" if key.endswith("\0") else f"from {literal(key)}"


def _end(key: str | None) -> str:
    if key is None:
        return "to the last"
    return f"to {literal(key[:-1])}" if key.endswith("\0") else f"to below {literal(key)}"


def explained(stages: Sequence[Stage]) -> Result:
    return Explained(EXPLAIN, [(s.name, s.detail) for s in stages], len(stages), stages=stages)


def with_totals(stages: Sequence[Stage], count: int, started_s: float) -> Result:
    """Return the result of EXPLAIN ANALYZE for a statement that has run. The last stage gets the time and the row count
    of the whole statement."""
    stages[-1].rows, stages[-1].time_s = count, time.perf_counter() - started_s
    return measured(stages)


def measured(stages: Sequence[Stage], notices: Sequence[Notice] = ()) -> Result:
    """Return the result of EXPLAIN ANALYZE: each stage of the query with its number of rows and its time. Both are NULL
    for a stage whose work was done by the stage before it."""
    out: list[tuple[Any, ...]] = []
    before = 0.0
    for stage in stages:
        if stage.time_s is None:
            out.append((stage.name, stage.detail, None, None))
            continue
        own = max(0.0, stage.time_s - before)
        before = stage.time_s
        out.append((stage.name, stage.detail, stage.rows, Decimal(f"{own * 1000:.3f}")))
    return Explained(ANALYZE, out, len(out), notices=list(notices), stages=stages)
