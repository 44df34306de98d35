"""Compute GROUP BY and aggregates on columns. All sums are exact.

As in ``masks``, :class:`Unusual` is raised if reading the pairs could give something else, such as a notice.
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from math import prod
from typing import Any, Final, NamedTuple

import numpy as np

from kvql.values import check_decimal
from kvql_server.engines.columns.arrays import (
    ABSENT,
    HASH_NO_FIELD,
    HASH_ODD,
    NO_FIELD,
    ODD,
    SCALED_MAX,
    Array,
    Codes,
    Column,
    Hashes,
    Numbers,
)
from kvql_server.engines.columns.decoding import Path
from kvql_server.expressions.fields import present
from kvql_server.expressions.grouping import Aggregate
from kvql_server.expressions.library.aggregates import make
from kvql_server.expressions.library.operators import divide_decimal
from kvql_server.expressions.library.ordering import group_key
from kvql_server.query.masks import Unusual, value_of

GROUPS_MAX: Final = 65_536
NUMERIC: Final = frozenset({"sum", "avg", "min", "max"})
_FOUND_MAX: Final = 1 << 22
_SMALL: Final = 2**34
"""The sum of 500 million numbers fits into 64 bits if all are below this."""
_LOW: Final = 2**32 - 1


class Rows(NamedTuple):
    """Some rows that satisfy the condition. Their ``numbers`` are counted from the row ``start``."""

    start: int
    numbers: Array

    def of(self, array: Array) -> Array:
        """Return these rows of a column."""
        return array[self.start :].take(self.numbers)

    def only(self, kept: Array) -> Rows:
        """Return those of the rows for which ``kept`` is true."""
        return Rows(self.start, self.numbers[kept])


class Groups(NamedTuple):
    """The number of the group to which each of some rows belongs, and how many of these rows each group has."""

    numbers: Array
    counts: Array

    @classmethod
    def of(cls, numbers: Array, size: int) -> Groups:
        return cls(numbers, np.array([len(numbers)]) if size == 1 else np.bincount(numbers, minlength=size))

    def only(self, kept: Array) -> Groups:
        """Return the groups of those rows for which ``kept`` is true."""
        return self.of(self.numbers[kept], len(self.counts))


# ── the groups ────────────────────────────────────────────────────────────────────────────────────────────────────


class Key:
    """One expression of GROUP BY, which must be a field. ``values`` has the value of each group."""

    def __init__(self, column: Column) -> None:
        self._column = column
        if isinstance(column, Codes):
            self.values, self._numbers = _merged([_shown(stored) for stored in column.numbers])
        elif isinstance(column, Numbers):
            if column.scale_min != column.scale:
                raise Unusual  # 2 and 2.0 are one group, and which of them it shows depends on the order of the pairs
            self._first = column.low
            if column.high - column.low >= GROUPS_MAX:
                raise Unusual
            self.values = [None, *[number(v, column.scale) for v in range(column.low, column.high + 1)]]
        else:
            raise Unusual

    def groups(self, rows: Rows) -> Array:
        """Return for each row the index of its value in ``values``."""
        column = self._column
        if isinstance(column, Codes):
            codes = rows.of(column.codes.array)
            return codes.astype(np.int64) if len(self.values) == len(self._numbers) else self._numbers.take(codes)
        assert isinstance(column, Numbers)
        indexes = rows.of(column.values.array) - (self._first - 1)
        return np.where(rows.of(column.scales.array) < NO_FIELD, indexes, 0) if column.has_empty else indexes


class Keys:
    """The expressions of GROUP BY or DISTINCT. Each combination of their values has a number. It is 0 if there are no
    expressions."""

    def __init__(self, columns: Sequence[Column]) -> None:
        self._keys = [Key(column) for column in columns]
        self._sizes = [len(key.values) for key in self._keys]
        self.count = prod(self._sizes)
        if self.count > GROUPS_MAX:
            raise Unusual

    def groups(self, rows: Rows) -> Array:
        """Return for each row the number of its group."""
        groups = self._keys[0].groups(rows) if self._keys else np.zeros(len(rows.numbers), np.int64)
        for key in self._keys[1:]:
            groups = groups * len(key.values) + key.groups(rows)
        return groups

    def values(self, group: int) -> tuple[Any, ...]:
        """Return the values of the expressions for a group."""
        values, rest = list[Any](), group
        for key, size in zip(reversed(self._keys), reversed(self._sizes), strict=True):
            rest, index = divmod(rest, size)
            if key.values[index] is ODD:
                raise Unusual
            values.append(key.values[index])
        return tuple(values[::-1])


def _shown(stored: Any) -> Any:
    return ODD if stored is ODD else present(value_of(stored))


def _merged(values: list[Any]) -> tuple[list[Any], Array]:
    """Return the values without duplicates, and for each value its index among them."""
    indexes: dict[Any, int] = {}
    out: list[Any] = []
    numbers = []
    for value in values:
        index = indexes.setdefault(value if value is ODD else group_key(value), len(out))
        if index == len(out):
            out.append(value)
        elif type(out[index]) is not type(value) or str(out[index]) != str(value):
            raise Unusual  # equal numbers that are displayed in different ways
        numbers.append(index)
    return out, np.array(numbers, np.int64)


def number(value: int, scale: int) -> int | Decimal:
    """Return the number that was written with ``scale`` digits after the point. ``value`` is the number without it."""
    return value if not scale else Decimal((value < 0, tuple(map(int, str(abs(value)))), -scale))


# ── the aggregates ────────────────────────────────────────────────────────────────────────────────────────────────


class Total:
    """Computes one aggregate for all groups. Call ``add`` for all rows, and then ``result`` for each group."""

    def __init__(self, aggregate: Aggregate, column: Column | None, size: int) -> None:
        self._name = aggregate.name
        self._column = column
        self.counts = np.zeros(size, np.int64)
        if aggregate.distinct or aggregate.condition or self._name not in (*NUMERIC, "count"):
            raise Unusual
        if self._name == "count":
            return
        if not isinstance(column, Numbers):
            raise Unusual
        self._scale = column.scale
        self._low, self._high = np.zeros(size, np.int64), np.zeros(size, np.int64)
        self._written = np.zeros((size, self._scale + 1), np.bool_)
        """For each group, and each number of digits after the point: whether a number was written with it."""
        if self._name in ("min", "max"):
            self._low[:] = 2 * SCALED_MAX if self._name == "min" else -2 * SCALED_MAX

    def add(self, rows: Rows, groups: Groups) -> None:
        column = self._column
        if isinstance(column, Codes):
            codes = rows.of(column.codes.array)
            groups = groups.only((codes != column.numbers.get(ABSENT, -1)) & (codes != column.numbers.get(None, -1)))
        elif isinstance(column, Numbers):
            if column.has_empty:
                real = rows.of(column.scales.array) < NO_FIELD
                rows, groups = rows.only(real), groups.only(real)
            if self._name in ("min", "max"):
                self._compare(groups.numbers, rows.of(column.values.array), rows.of(column.scales.array))
            elif self._name != "count":
                self._sum(column, rows, groups)
        elif column is not None:
            raise Unusual
        self.counts += groups.counts

    def _sum(self, column: Numbers, rows: Rows, groups: Groups) -> None:
        values = rows.of(column.values.array)
        if column.top >= _SMALL:
            np.add.at(self._low, groups.numbers, values & _LOW)
            np.add.at(self._high, groups.numbers, values >> 32)
        elif len(self._low) == 1:
            self._low += values.sum()
        else:
            np.add.at(self._low, groups.numbers, values)
        # a sum has as many digits after the point as its longest number, which most groups have had after a few rows
        if self._scale and groups.counts[~self._written[:, -1]].any():
            self._note(groups.numbers, rows.of(column.scales.array))

    def _note(self, groups: Array, scales: Array) -> None:
        self._written.reshape(-1)[groups * (self._scale + 1) + scales] = True

    def _compare(self, groups: Array, values: Array, scales: Array) -> None:
        """Find the smallest or largest number of each group, and remember how it was written."""
        best, before = self._low, self._low.copy()
        compare = np.minimum if self._name == "min" else np.maximum
        if len(best) > 1:
            compare.at(best, groups, values)
        elif len(values):
            best[0] = compare(best[0], compare.reduce(values))
        self._written[best != before] = False
        found = values == best[groups]
        self._note(groups[found], scales[found])

    def result(self, group: int) -> Any:
        count = int(self.counts[group])
        if self._name == "count":
            return count
        if not count:
            return None
        total = int(self._low[group]) + (int(self._high[group]) << 32)
        written = np.flatnonzero(self._written[group]).tolist() or [0]
        if self._name in ("min", "max") and len(written) > 1:
            raise Unusual  # 2 and 2.0 are equal, and the result is the one with the smaller key
        scale = written[-1]
        total //= 10 ** (self._scale - scale)
        if self._name in ("min", "max"):
            return number(total, scale)
        exact = check_decimal(Decimal(number(total, scale)))
        return exact if self._name == "sum" else divide_decimal(exact, Decimal(count))


class Different:
    """Computes an aggregate that ignores duplicates, such as ``count(DISTINCT city)``. It has the same methods as
    :class:`Total`."""

    def __init__(self, aggregate: Aggregate, column: Column, groups: int) -> None:
        self._aggregate = aggregate
        self._key = Key(column)
        if aggregate.condition or aggregate.name == "string_agg" or groups * len(self._key.values) > _FOUND_MAX:
            raise Unusual
        self._found = np.zeros((groups, len(self._key.values)), np.bool_)
        """For each group and each value of the field: whether a row of the group has this value."""

    def add(self, rows: Rows, groups: Groups) -> None:
        self._found[groups.numbers, self._key.groups(rows)] = True

    def result(self, group: int) -> Any:
        values = [self._key.values[at] for at in np.flatnonzero(self._found[group]).tolist()]
        if any(value is ODD for value in values):
            raise Unusual
        accumulator = make(self._aggregate.name, self._aggregate.distinct)
        accumulator.add_many(values)
        return accumulator.result()


# ── all of them ───────────────────────────────────────────────────────────────────────────────────────────────────


class Totals:
    """The groups of a query with their aggregates. ``keys`` and ``arguments`` are the fields that GROUP BY and the
    aggregates read. An argument is None for ``count(*)``."""

    def __init__(
        self,
        columns: dict[Path, Column],
        keys: Sequence[Path],
        aggregates: Sequence[Aggregate],
        arguments: Sequence[Path | None],
    ) -> None:
        self._keys = Keys([columns[path] for path in keys])
        self._is_grouped = bool(keys)
        self.reads_fields = bool(keys) or any(path is not None for path in arguments)
        """Whether there is more to compute than ``count(*)`` of all rows."""
        self._counts = np.zeros(self._keys.count, np.int64)
        self._totals = list[Total | Different]()
        for aggregate, path in zip(aggregates, arguments, strict=True):
            column = None if path is None else columns[path]
            has_texts = aggregate.name in ("min", "max") and isinstance(column, Codes)
            if column is not None and (aggregate.distinct or has_texts):
                self._totals.append(Different(aggregate, column, self._keys.count))
            else:
                self._totals.append(Total(aggregate, column, self._keys.count))
        self.unseen = {path: columns[path] for path in (*keys, *arguments) if path}
        """The fields that no row has so far."""

    def add_count(self, count: int) -> None:
        """Add so many rows. This is enough if the query reads no fields."""
        for counts in (self._counts, *[total.counts for total in self._totals if isinstance(total, Total)]):
            counts += count

    def add(self, rows: Rows) -> None:
        groups = Groups.of(self._keys.groups(rows), len(self._counts))
        self._counts += groups.counts
        for total in self._totals:
            total.add(rows, groups)
        self.unseen = {path: column for path, column in self.unseen.items() if not has_field(column, rows)}

    @property
    def groups(self) -> list[int]:
        """The numbers of the groups that have rows. Without GROUP BY, there is always one group."""
        found: list[int] = np.flatnonzero(self._counts).tolist()
        return found if self._is_grouped else [0]

    def result(self, group: int) -> tuple[tuple[Any, ...], tuple[Any, ...]]:
        """Return the values of the GROUP BY expressions, and the results of the aggregates."""
        return self._keys.values(group), tuple([total.result(group) for total in self._totals])


def has_field(column: Column, rows: Rows) -> bool:
    """Return whether any of these rows has the field."""
    if isinstance(column, Numbers):
        return bool((rows.of(column.scales.array) != NO_FIELD).any())
    if isinstance(column, Codes):
        return bool((rows.of(column.codes.array) != column.numbers.get(ABSENT, -1)).any())
    return bool((rows.of(column.hashes.array) != HASH_NO_FIELD).any())


def has_odd(column: Column) -> bool:
    """Return whether the field has values that may be too long to be displayed, such as numbers in an old store."""
    if isinstance(column, Codes):
        return any(type(stored) is tuple for stored in column.numbers)
    return isinstance(column, Hashes) and bool((column.hashes.array == HASH_ODD).any())
