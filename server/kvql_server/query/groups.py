"""Compute GROUP BY and aggregates such as ``sum``. The rows of the query arrive in pages (lists of rows). The result
has one row for each group."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Hashable
from typing import TYPE_CHECKING, Any, Final

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.base import Page
from kvql_server.expressions import Builder, Grouping, Item, page_function
from kvql_server.expressions.grouping import Aggregate
from kvql_server.expressions.library.aggregates import Accumulator, make
from kvql_server.expressions.library.ordering import order_key
from kvql_server.query.pipeline import PAGE_ROWS, Memory, ordered
from kvql_server.request.context import Work
from kvql_server.request.time_slices import computed

if TYPE_CHECKING:
    from kvql_server.query.columnar import Columns

_SKIP: Final = object()
"""Stands for a value that an aggregate must ignore, because the row of this value does not satisfy the condition in
FILTER."""
_GROUP_BYTES: Final = 500
"""The estimated memory, in bytes, that GROUP BY needs for each aggregate of each group, besides the values
themselves."""

Groups = AsyncIterator[list[tuple[tuple[Any, ...], tuple[Any, ...]]]]
"""The groups of a query, in lists. Each group is a tuple: the values of the GROUP BY expressions, and the results of
the aggregates."""


def _argument(aggregate: Aggregate) -> str:
    """Return the Python code that computes the argument of an aggregate for one row, such as ``x`` in ``sum(x)``."""
    if not aggregate.arguments:
        return "True"
    if len(aggregate.arguments) == 1:
        return aggregate.arguments[0]
    return f"({', '.join(aggregate.arguments)})"


def _feed(accumulator: Accumulator, aggregate: Aggregate, values: list[Any], memory: Memory) -> None:
    if not aggregate.arguments:
        accumulator.add_count(len(values))
        return
    holds = aggregate.distinct or aggregate.name == "string_agg"
    before = accumulator.held_bytes if holds else 0
    try:
        accumulator.add_many(values)
    except Error as e:
        raise _at(e, aggregate)
    if holds:
        memory.take(accumulator.held_bytes - before)


def _results(accumulators: list[Accumulator], aggregates: list[Aggregate]) -> tuple[Any, ...]:
    out = []
    for accumulator, aggregate in zip(accumulators, aggregates, strict=True):
        try:
            out.append(accumulator.result())
        except Error as e:
            raise _at(e, aggregate)
    return tuple(out)


def _at(error: Error, aggregate: Aggregate) -> Error:
    error.item, error.part = aggregate.step, pb.PART_STEP
    return error


# ── all rows as one group ─────────────────────────────────────────────────────────────────────────────────────────


def whole(
    builder: Builder, grouping: Grouping, condition: str, memory: Memory, work: Work
) -> Callable[[AsyncIterator[Page]], Groups]:
    """Return a function that computes the aggregates of a query without GROUP BY. Its result is one row, even if no
    pair matches the condition."""
    aggregates = grouping.aggregates
    builder.heavy = builder.heavy or any(a.distinct or a.name in ("min", "max") for a in aggregates)
    builder.extra += 10 * sum(a.distinct for a in aggregates)
    first, inner = None, condition
    if len(aggregates) != 1 and condition:
        # check the condition of the query once for each row; otherwise, every aggregate would check it again
        first, inner = page_function(builder, "(k, e)", condition), ""
    functions = [
        page_function(builder, _argument(a), " and ".join(f"({c})" for c in (inner, a.condition) if c))
        for a in aggregates
    ]

    async def run(pages: AsyncIterator[Page]) -> Groups:
        accumulators = [make(a.name, a.distinct) for a in aggregates]
        async for page in pages:
            matched = page if first is None else type(page).of(await computed(work, first, page))
            for accumulator, aggregate, function in zip(accumulators, aggregates, functions, strict=True):
                _feed(accumulator, aggregate, await computed(work, function, matched), memory)
        yield [((), _results(accumulators, aggregates))]

    return run


# ── many groups ───────────────────────────────────────────────────────────────────────────────────────────────────


class _State:
    __slots__ = ("accumulators", "values")

    def __init__(self, values: tuple[Any, ...], aggregates: list[Aggregate]) -> None:
        self.values = values
        self.accumulators = [make(a.name, a.distinct) for a in aggregates]


def grouped(
    builder: Builder, grouping: Grouping, condition: str, memory: Memory, work: Work
) -> Callable[[AsyncIterator[Page]], Groups]:
    """Return a function that carries out GROUP BY. Its result has one row for each group, sorted by the values of the
    GROUP BY expressions."""
    aggregates, groups = grouping.aggregates, grouping.groups
    builder.variables["SKIP"] = _SKIP
    builder.heavy = True  # to find the group of a long JSON value is slow, so GROUP BY processes fewer rows at a time
    values, arguments = builder.spread([g.code for g in groups]), builder.spread([_filtered(a) for a in aggregates])
    row = f"({_key(builder, groups)}, ({values}), ({arguments}))"
    function = page_function(builder, row, condition)

    async def run(pages: AsyncIterator[Page]) -> Groups:
        states: dict[Hashable, _State] = {}
        async for page in pages:
            buckets: dict[Hashable, tuple[tuple[Any, ...], list[tuple[Any, ...]]]] = {}
            for key, values, arguments in await computed(work, function, page):
                bucket = buckets.get(key)
                if bucket is None:
                    buckets[key] = (values, [arguments])
                else:
                    bucket[1].append(arguments)
            for key, (values, rows) in buckets.items():
                await work.turn()
                state = states.get(key)
                if state is None:
                    state = states[key] = _State(values, aggregates)
                    hold(memory, values, len(aggregates))
                _add(state, aggregates, rows, memory)
        async for page_of_groups in _in_order(states, aggregates, memory, work):
            yield page_of_groups

    return run


def hold(memory: Memory, values: tuple[Any, ...], aggregates: int) -> None:
    """Count the memory of one group. ``values`` are those of the GROUP BY expressions."""
    memory.hold([values])
    memory.take(_GROUP_BYTES * (1 + aggregates))


def from_columns(columns: Columns, memory: Memory, run: Callable[[Any], Groups]) -> Callable[[Any], Groups]:
    """Return a function that computes the groups from columns if possible, and otherwise calls ``run``."""

    async def answer(pages: Any) -> Groups:
        found = await columns.groups(memory)
        async for page in run(pages) if found is None else found:
            yield page

    return answer


def _add(state: _State, aggregates: list[Aggregate], rows: list[tuple[Any, ...]], memory: Memory) -> None:
    for at, (accumulator, aggregate) in enumerate(zip(state.accumulators, aggregates, strict=True)):
        values = [r[at] for r in rows]
        if aggregate.condition:
            values = [v for v in values if v is not _SKIP]
        _feed(accumulator, aggregate, values, memory)


async def _in_order(states: dict[Hashable, _State], aggregates: list[Aggregate], memory: Memory, work: Work) -> Groups:
    """Yield the groups of GROUP BY, sorted by their values. Without sorting, their order would depend on the storage
    engine."""

    async def pages() -> AsyncIterator[list[Any]]:
        while states:
            page: list[Any] = []
            while states and len(page) < PAGE_ROWS:
                await work.turn()
                # free the groups one by one, because to free all at once would block other requests
                _, state = states.popitem()
                results = _results(state.accumulators, aggregates)
                page.append((tuple(map(order_key, state.values)), (state.values, results)))
            yield page

    async for page in ordered(pages(), False, memory, work):
        yield page


def _key(builder: Builder, groups: list[Item]) -> str:
    """Return the Python code that computes to which group a row belongs. Its result is equal for all rows of a
    group."""
    keys = [f"group_key({g.code})" for g in groups]
    return keys[0] if len(keys) == 1 else f"({builder.spread(keys)})"


def _filtered(aggregate: Aggregate) -> str:
    argument = _argument(aggregate)
    return f"({argument} if {aggregate.condition} else SKIP)" if aggregate.condition else argument
