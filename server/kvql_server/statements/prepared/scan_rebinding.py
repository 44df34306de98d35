"""Rebind the scans of a cached plan, so that they read the keys and index ranges for its new parameters.

A plan that was chosen because an index finds few rows is wrong for a value that has many. So rebinding also compares
the estimates, and rejects the plan if they differ too much.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from kvql.errors import Error
from kvql_server.engines.errors import Unusual
from kvql_server.sql.operators.sources import Scan
from kvql_server.sql.scans import index_choice
from kvql_server.sql.scans.index_choice import FOUND_MAX, Lookup
from kvql_server.statements.prepared.codegen import need
from kvql_server.transaction import Transaction

_FACTOR: Final = 8
"""A plan serves values for which an index finds so many times more or fewer pairs."""
_FEW: Final = 32
"""Below this number of pairs, the plan is the same."""
_Again = Callable[..., Lookup | None]


def _in_function(owner: object, name: str, scan: Scan, lookup: Lookup | None) -> None:
    setattr(owner, name, partial(scan.read_by, lookup, None))


def _in_table(ways: dict[Scan, tuple[Any, ...]], scan: Scan, lookup: Lookup | None) -> None:
    ways[scan] = lookup, *ways[scan][1:]


class Searches:
    """Renews what one scan takes from constants. ``found`` is ``State.of_constants``, and loses the entries that this
    object takes care of."""

    def __init__(self, scan: Scan, found: list[tuple[object, str, Any]], transaction: Transaction) -> None:
        self._scan = scan
        where = scan.where
        self._constants = list(where.places)
        self._is_fixed = all(known.is_fixed for known in self._constants)
        self._lookup: _Again | None = None
        self._later: list[tuple[Callable[[Lookup | None], None], _Again]] = []
        """The look-ups to which the scan can change while it runs, each after the function that stores it."""
        found[:] = [one for one in found if not self._takes(*one)]
        self._best: _Again | None = None
        """Finds the best look-up for the condition, whether the plan reads it or not."""
        self._expected = 0.0
        if scan.is_read and scan.table.record.indexes and scan.where.terms:
            count = partial(index_choice.expected, transaction, scan.table.namespace)
            best = index_choice.for_condition(scan.table.record, where, count)
            if best and scan.lookup and self._lookup and best.search == scan.lookup.search:
                self._best = lambda *_: scan.lookup
            else:
                self._best = (best and self._again(best)) or self._any_best
            self._expected = self._count(transaction, self._best(*self._values()))

    def _values(self) -> list[Any]:
        return [known.peek() for known in self._constants]

    def _takes(self, owner: object, name: str, value: Any) -> bool:
        scan = self._scan
        if owner is scan and name == "where":
            return True
        if owner is scan and name == "path":
            return bool(value == scan.keys_to_read.peek()._replace(exact=False))
        if owner is scan and name == "lookup":
            if not value.search.ranges and value.others is None:  # a join gives it values
                return True
            self._lookup = self._again(value)
            return self._lookup is not None
        held = getattr(owner, name, None)
        if isinstance(held, partial) and held.func == scan.read_by and held.args[0] is value:
            store = partial(_in_function, owner, name, scan)
        elif isinstance(held, dict) and isinstance(held.get(scan), tuple) and held[scan][0] is value:
            store = partial(_in_table, held, scan)
        else:
            return False
        if (again := self._again(value)) is not None:
            self._later.append((store, again))
        return again is not None

    def _again(self, lookup: Lookup) -> _Again | None:
        """Return the function that makes a look-up from the constants, or None if it does not follow from them."""
        scan = self._scan
        if self._is_fixed:
            return lambda *_: lookup
        ordering = None if lookup.search.order == "all" else scan.ordered_by
        try:
            again = index_choice.repeated(scan.table.record, scan.where, lookup, ordering)
            made = again(*self._values())
        except (Unusual, Error):
            return None
        return again if (made.search, made.tied) == (lookup.search, lookup.tied) else None

    def _any_best(self, *constants: Any) -> Lookup | None:
        return index_choice.for_condition(self._scan.table.record, self._scan.where._replace(constants=constants))

    def _count(self, transaction: Transaction, lookup: Lookup | None) -> float:
        """Estimate the pairs that the scan must read, if it uses a look-up whenever this is worth it."""
        table = self._scan.table
        count = table.size if lookup is None else index_choice.expected(transaction, table.namespace, lookup)
        return max(_FEW, min(count, table.size, _FACTOR * FOUND_MAX + 1))

    def renew(self, transaction: Transaction) -> None:
        """Follow the present values of the constants. Raise ``Unusual`` if they need another plan."""
        scan = self._scan
        values = self._values()
        if not scan.keys_to_read.is_fixed:
            scan.path = scan.keys_to_read.peek()._replace(exact=False)
        if not self._is_fixed:
            scan.where = scan.where._replace(constants=values)
        if self._lookup is not None:
            scan.lookup = self._lookup(*values)
        for store, again in self._later:
            store(again(*values))
        if self._best is not None:
            count = self._count(transaction, self._best(*values))
            need(count <= _FACTOR * self._expected and self._expected <= _FACTOR * count)
