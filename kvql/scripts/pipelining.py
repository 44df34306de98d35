"""Decide which statements of ``executescript`` can be sent before the earlier results have arrived.

The store skips everything after a statement that fails. But a Python program can also stop a script in ways that the
store doesn't know about: with a timeout for each statement, or by raising a warning as an exception. If that could
happen, the statement runs alone. So does the last statement, because the cursor needs its complete result.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum, auto
from typing import TYPE_CHECKING

from kvql import ast, errors
from kvql.parser import Parsed, parse
from kvql.scripts.in_flight import Flight, Interrupts
from kvql.support.warning import raised_categories
from kvql.values import sum_in

if TYPE_CHECKING:
    from kvql.parser import Columns
    from kvql.scripts.reading import Text


class Pipelined(Enum):
    """The statements that are pipelined."""

    WRITES = auto()
    CONSTANTS = auto()
    """Only writes of constant pairs, which never cause a ``ResultWarning``."""
    NOTHING = auto()


def pipelined(timeout: float | None) -> Pipelined:
    """Return what is safe to pipeline, given the timeout and the current warning filters."""
    raised = raised_categories()
    # Any write can give these two warnings, but they are only raised if a filter names their class.
    if timeout is not None or errors.SlipWarning in raised or errors.DoubtWarning in raised:
        return Pipelined.NOTHING
    if any(issubclass(errors.MetadataWarning, category) for category in raised):  # the most specific ResultWarning
        return Pipelined.CONSTANTS
    return Pipelined.WRITES


def may_pipeline(statement: ast.Statement, allowed: Pipelined, transaction_state: str) -> bool:
    """Return whether later statements can be sent before the result of this one has arrived."""
    if allowed is Pipelined.NOTHING:
        return False
    if allowed is Pipelined.WRITES:
        return isinstance(statement, ast.ShortWrite | ast.RowWrite)
    # In a transaction, UPSERT may warn that it has read a pair that has expired in the meantime.
    kinds = (ast.Put, ast.Upsert) if transaction_state == "none" else (ast.Put,)
    return isinstance(statement, kinds) and all(map(_is_constant, statement.pairs))


def _is_constant(pair: ast.Pair) -> bool:
    """Return whether a pair has no expression, and no string such as ``+1``, about which UPSERT warns."""
    if type(pair.key) is not ast.Literal or type(pair.value) is not ast.Literal:
        return False
    return not (type(pair.value.value) is str and sum_in(pair.value.value))


class ProgramFlight(Flight):
    """Iterates over a text of ``executescript``. The last statement is never part of a series of PUTs."""

    def __init__(self, text: Text, *, columnar: bool) -> None:
        super().__init__(text, Interrupts(), lambda _: None, carry_on=False, columnar=columnar)
        if columnar:
            self._items = self._looking_ahead(self._items)

    def _must_run_alone(self, statement: ast.Statement, source: str) -> bool:
        # Such a statement may get advice about its text, which could be raised as an exception.
        return " --" in getattr(source, "with_options", source) or " VALUE " in source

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
