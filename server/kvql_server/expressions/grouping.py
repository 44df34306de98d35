"""Collect the GROUP BY expressions and the aggregates of a query, while the query is translated to Python code."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field

from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from kvql_server.expressions.items import Item
from kvql_server.expressions.library.aggregates import AGGREGATES, result_type


@dataclass(frozen=True, slots=True)
class Aggregate:
    """An aggregate in a query, such as ``sum(value)``. Its arguments and its FILTER condition are stored as Python
    code. If it has no arguments, as in ``count(*)``, it counts rows."""

    name: str
    distinct: bool
    arguments: tuple[str, ...]
    condition: str
    step: int = field(default=0, compare=False)
    """The position of the aggregate among all operators and operands of the statement, counted from 1. Errors refer to
    it."""


class Grouping:
    """The GROUP BY expressions and the aggregates of one query."""

    def __init__(self) -> None:
        self.groups: list[Item] = []
        self.aggregates: list[Aggregate] = []
        self._identities: dict[Hashable, int] = {}
        self._positions: dict[int, int] = {}
        self._aggregate_positions: dict[Aggregate, int] = {}

    def intern(self, what: Hashable) -> int:
        """Return a number that identifies an expression. Equal expressions get the same number, so that they can be
        found."""
        return self._identities.setdefault(what, len(self._identities) + 1)

    def add(self, item: Item) -> None:
        """Add an expression to those by which the query groups its rows."""
        self._positions.setdefault(item.identity, len(self.groups))
        self.groups.append(item)

    def known(self, item: Item) -> Item | None:
        """Return Python code that reads the value of a GROUP BY expression from the group, so that it is not computed
        again. Return None if ``item`` is not one of the GROUP BY expressions."""
        position = self._positions.get(item.identity)
        if position is None:
            return None
        group = self.groups[position]
        return Item(f"k[{position}]", 1, group.type, identity=item.identity, may_be=group.may_be, column=group.column)

    def aggregate(self, name: str, distinct: bool, arguments: list[Item], condition: Item | None, step: int) -> Item:
        """Add an aggregate such as ``sum(value)`` to the query. Return the Python code that reads its result. If the
        query contains the same aggregate several times, it is computed only once."""
        stars = len([a for a in arguments if a.is_star])
        check_arguments(name, len(arguments), stars, is_distinct=distinct)
        if stars:
            arguments = []
        if any(item.aggregated for item in (*arguments, *([condition] if condition else []))):
            raise errors.error(errors.GROUPING, "aggregate function calls cannot be nested")
        made = Aggregate(
            name, distinct, tuple([a.code for a in arguments]), condition.truth if condition is not None else "", step
        )
        position = self._aggregate_positions.setdefault(made, len(self.aggregates))
        if position == len(self.aggregates):
            self.aggregates.append(made)
        kind = result_type(name, arguments[0].type if arguments else None)
        types = None if kind else frozenset(filter(None, [result_type(name, one) for one in arguments[0].types]))
        identity = self.intern(("aggregate", position))
        return Item(f"e[{position}]", 1, kind, identity=identity, aggregated=True, may_be=types)


def check_arguments(name: str, count: int, stars: int, *, is_distinct: bool) -> None:
    """Raise error 42883 unless an aggregate takes ``count`` arguments, of which ``stars`` are ``*``."""
    least, most = AGGREGATES[name]
    if stars and (name != "count" or count > 1 or is_distinct):
        raise errors.error(errors.UNKNOWN_FUNCTION, f"{name}(*) does not exist", hint="only count(*) does")
    if not least <= count - stars <= most or (is_distinct and not count):
        wanted = f"{least}" if least == most else f"{least} or {most}"
        raise errors.error(
            errors.UNKNOWN_FUNCTION, f"function {name} takes {wanted} {'argument' if most == 1 else 'arguments'}"
        )


def check_grouped(item: Item) -> Item:
    """Return ``item``, an operand of an expression, unchanged. Raise error 42803 if it reads a column that is neither
    in GROUP BY nor inside an aggregate."""
    if item.loose is None:
        return item
    name, at = item.loose
    raise errors.error(
        errors.GROUPING,
        f"column {name} must appear in the GROUP BY clause or be used in an aggregate function",
        hint="GROUP BY ALL groups by every column that is not an aggregate",
        item=at,
        part=pb.PART_STEP,
    )
