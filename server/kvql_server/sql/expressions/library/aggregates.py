"""List the aggregates, such as ``sum`` and ``count`` (``docs/reference``).

The values of the rows are added in batches. The size of a batch never changes the result. The order of the values
matters only for those in ``KEEPS_ORDER``, and if one of several equal values such as 1 and 1.0 must be chosen.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from kvql.values import Type
from kvql_server.sql.expressions.library import accumulators, statistics, sums
from kvql_server.sql.expressions.library.accumulators import Accumulator

__all__ = ["AGGREGATES", "KEEPS_ORDER", "SORTED", "Accumulator", "make", "result_type"]


class _Aggregate(NamedTuple):
    make: Callable[[str], Accumulator]
    arguments: int
    result: Type | Mapping[Type, Type]
    """The type of the result, or this type for each type of the first argument."""


_SAME: Final = {kind: kind for kind in Type}
_SPREAD: Final = {Type.INTEGER: Type.DECIMAL, Type.DECIMAL: Type.DECIMAL, Type.FLOAT: Type.FLOAT}
_SUM: Final = {**_SPREAD, Type.INTERVAL: Type.INTERVAL}
_BETWEEN: Final = {**dict.fromkeys(_SPREAD, Type.FLOAT), Type.INTERVAL: Type.INTERVAL}
_ALL: Final[dict[str, _Aggregate]] = {
    name: aggregate
    for names, aggregate in {
        "count": _Aggregate(accumulators.Count, 1, Type.INTEGER),
        "sum": _Aggregate(sums.Sum, 1, _SUM),
        "avg": _Aggregate(sums.Average, 1, _SUM),
        "min max": _Aggregate(accumulators.Extreme, 1, _SAME),
        "any_value": _Aggregate(accumulators.First, 1, _SAME),
        "bool_and bool_or every": _Aggregate(accumulators.Truth, 1, Type.BOOLEAN),
        "bit_and bit_or bit_xor": _Aggregate(accumulators.Bits, 1, Type.INTEGER),
        "string_agg": _Aggregate(accumulators.Joined, 2, Type.TEXT),
        "array_agg json_agg jsonb_agg": _Aggregate(accumulators.Items, 1, Type.JSON),
        "json_object_agg jsonb_object_agg": _Aggregate(accumulators.Members, 2, Type.JSON),
        "stddev stddev_pop stddev_samp variance var_pop var_samp": _Aggregate(statistics.Spread, 1, _SPREAD),
        "corr covar_pop covar_samp": _Aggregate(statistics.Covariance, 2, Type.FLOAT),
        "mode": _Aggregate(statistics.Mode, 1, _SAME),
        "median": _Aggregate(statistics.Median, 1, _BETWEEN),
        "percentile_cont": _Aggregate(statistics.Continuous, 2, _BETWEEN),
        "percentile_disc": _Aggregate(statistics.Discrete, 2, _SAME),
    }.items()
    for name in names.split()
}

AGGREGATES: Final[dict[str, tuple[int, int]]] = {
    name: (0 if name == "count" else aggregate.arguments, aggregate.arguments) for name, aggregate in _ALL.items()
}
"""The smallest and the largest number of arguments of each aggregate. ``count`` without an argument counts rows."""
SORTED: Final = frozenset({"percentile_cont", "percentile_disc", "mode", "median"})
"""The aggregates that get their values sorted. A percentile gets tuples (value, fraction)."""
KEEPS_ORDER: Final = SORTED | {
    "any_value", "array_agg", "json_agg", "json_object_agg", "jsonb_agg", "jsonb_object_agg", "string_agg",
}  # fmt: skip
"""The aggregates whose result depends on the order of the rows."""


def make(name: str, distinct: bool) -> Accumulator:
    """Return an object that computes the aggregate function called ``name`` for one group of rows. With ``distinct``,
    it uses only the first of equal values."""
    aggregate = _ALL[name]
    made = aggregate.make(name)
    return accumulators.Distinct(name, made, aggregate.arguments == 2) if distinct else made


WINDOW_FUNCTIONS: Final = {
    "row_number": (0, 0), "rank": (0, 0), "dense_rank": (0, 0), "percent_rank": (0, 0), "cume_dist": (0, 0),
    "ntile": (1, 1), "lag": (1, 3), "lead": (1, 3), "first_value": (1, 1), "last_value": (1, 1), "nth_value": (2, 2),
}  # fmt: skip
"""The smallest and the largest number of arguments of each function that needs OVER."""


def result_type(name: str, argument_type: Type | None, second_type: Type | None = None) -> Type | None:
    """Return the type of an aggregate's result, or None if it depends on the values. Pass the type of the second
    argument, too: a percentile of an array of fractions is an array."""
    result = _ALL[name].result
    if isinstance(result, Type):
        return result
    if second_type is Type.JSON:
        return Type.JSON
    return None if argument_type is None else result.get(argument_type)
