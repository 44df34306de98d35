"""Decide which statements of ``executescript`` can be sent before the earlier results have arrived.

The store skips everything after a statement that fails. But a Python program can also stop a script in ways that the
store doesn't know about: with a timeout for each statement, or by raising a warning as an exception. If that could
happen, the statement runs alone. So does the last statement, because the cursor needs its complete result.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from kvql import ast, errors
from kvql.parser import Parsed, parse
from kvql.scripts.in_flight import Flight, Interrupts
from kvql.support.warning import may_raise

if TYPE_CHECKING:
    from kvql.parser import Columns
    from kvql.scripts.reading import Text


def can_pipeline(timeout: float | None) -> bool:
    """Return whether it is safe to pipeline writes, given the timeout and the current warning filters."""
    return timeout is None and not may_raise(errors.ResultWarning)  # any write can cause one


class ProgramFlight(Flight):
    """Iterates over a text of ``executescript``. The last statement is never part of a series of PUTs."""

    def __init__(self, text: Text, *, columnar: bool) -> None:
        super().__init__(text, Interrupts(), lambda _: None, carry_on=False, columnar=columnar)
        if columnar:
            self._items = self._looking_ahead(self._items)

    def _must_run_alone(self, statement: ast.Statement) -> bool:
        return False  # ``can_pipeline`` has made sure that no notice is raised as an exception

    def _looking_ahead(self, items: Iterator[Parsed | Columns]) -> Iterator[Parsed | Columns]:
        """Yield the items, with the last statement as an item of its own."""
        last = None
        for item in items:
            if last is not None:
                yield last
            last = item
        if last is None:
            return
        if not isinstance(last, Parsed):
            if len(last) > 1:
                yield last.without_last()
            span, source = last.statement(len(last) - 1)
            last = Parsed(parse(source)[0], None, span, source)
        yield last
