"""Collect the variables and functions of generated Python code, and compile them.

This module knows nothing about types or names. It keeps the code within the limits of Python's compiler: a long list or
a deeply nested operand becomes a function of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from kvql_server.sql.expressions import runtime
from kvql_server.sql.expressions.code_fragments import DEPTH_MAX, PIECE, SOURCE_MAX, Item
from kvql_server.sql.expressions.constants import Constants, Known
from kvql_server.sql.expressions.execution import execute

_KEPT_STEPS: Final = 1_000
"""The maximum number of operators and operands in a statement whose compiled Python code is kept in a cache."""
_LONG_CALLS: Final = ("like", "match", "concat", "concat_all", "glue", "matches", "json_object", "json_array")
"""The functions that can take long if their arguments are long texts. If a statement computes only one row, the server
checks before each call of them whether the request was cancelled."""


class CodeWriter:
    """The generated code of one statement. ``check`` raises an error if the request was cancelled or timed out. It is
    needed if the statement computes only one row. Otherwise the server checks this between the rows."""

    def __init__(
        self, constants: Constants, now: int, places: dict[str, int] | None, check: Callable[[], None] | None
    ) -> None:
        self.constants = constants
        self.variables = constants.variables
        self.variables.update(runtime.NAMES, ttl_of=runtime.ttl_of(now))
        self._check = check
        if check is not None:
            self.variables |= {name: self.checked(self.variables[name]) for name in _LONG_CALLS}
        self.places = {} if places is None else places
        """Maps the Python code of each operand to the position of the operand in the statement, counted from 1. If an
        error occurs while a row is computed, this shows which operand has caused it."""
        self.functions: list[str] = []
        self._defined = 0
        """How many of the generated functions, from the first on, Python has already compiled."""
        self.steps = 0
        """The number of operators and operands translated so far."""

    def name(self, letter: str) -> str:
        return f"{letter}{next(self.constants.numbers)}"

    def bind(self, value: Any) -> str:
        """Store a value in a new variable of the generated Python code, and return the name of the variable."""
        name = self.name("c")
        self.variables[name] = value
        return name

    def checked(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Return a function that does the same as ``function``, but first raises an error if the request was
        cancelled."""
        return function if self._check is None else partial(_after, self._check, function)

    def variable(self, known: Known[Any]) -> str:
        """Return the name of a variable of the generated Python code that holds this value."""
        known.name = known.name or self.name("c")
        self.variables[known.name] = known.peek()
        return known.name

    def function(self, body: str) -> str:
        """Add a function to the generated Python code, and return the code that calls it. ``body`` has the indented
        lines of the function."""
        name = self.name("f")
        self.functions.append(f"def {name}(k, e):\n{body}\n")
        return f"{name}(k, e)"

    def spread(self, codes: Sequence[str]) -> str:
        """Join the Python code of several values with commas, so that brackets around it make a tuple. A long list is
        split into several functions, each of which returns a part of the tuple."""
        if len(codes) > PIECE:
            pieces = [codes[at : at + PIECE] for at in range(0, len(codes), PIECE)]
            return self.spread([f"*{self.function(f' return ({self.spread(piece)})')}" for piece in pieces])
        return "".join([f"{code}, " for code in codes])

    def settle(self, item: Item) -> None:
        """Write the Python code of an operand that is a long chain such as ``a + b + c``, with one line for each
        operator."""
        if item.code:
            return
        if all(function == "concat" for function, _, _ in item.parts[1:]):
            item.code = f"concat_all(({self.spread([code for _, code, _ in item.parts])}))"
            item.depth += 1
        else:
            first, lines = item.parts[0][1], list[str]()
            for function, code, step in item.parts[1:]:
                if not lines:
                    lines.append(f" t = {first}")
                call = f"{function}(t, {code})"
                lines.append(f" t = {call}")
                if step:
                    self.places[call] = step
                if len(lines) > 4 * PIECE:
                    first, lines = self.function("\n".join([*lines, " return t"])), []
            item.code = self.function("\n".join([*lines, " return t"])) if lines else first
            item.depth = 1
            item.calls += 1 + len(item.parts) // (4 * PIECE)
        if item.parts[-1][2]:
            self.places[item.code] = item.parts[-1][2]
        item.parts = []

    def compiled(self, code: str) -> Callable[[Any, Any], Any]:
        """Return a function that computes the Python code of an operand from the key and the entry of a pair."""
        function: Callable[[Any, Any], Any] = self.run(f"def value(k, e):\n return {code}\n", "value")
        return function

    def run(self, source: str, name: str) -> Any:
        """Execute generated Python code that defines a function called ``name``, and return this function. The code can
        call all functions that were generated before."""
        kept = self.steps <= _KEPT_STEPS
        while self._defined < len(self.functions):
            execute(self.functions[self._defined], self.variables, kept=kept)
            self._defined += 1
        return execute(source, self.variables, kept=kept).pop(name)  # it refers to the variables: avoid a cycle

    def shallow(self, item: Item) -> Item:
        """Turn an operand into a function if its code is too long or too deep."""
        if not item.code or (item.depth < DEPTH_MAX and len(item.code) <= SOURCE_MAX):
            return item
        if item.raw:
            item.raw = self.function(f" return {item.raw}")
            item.code, item.depth = f"present({item.raw})", 2
        else:
            item.code, item.depth = self.function(f" return {item.code}"), 1
        item.parts, item.test, item.location = [], "", None
        return item


def _after(check: Callable[[], None], function: Callable[..., Any], *arguments: Any) -> Any:
    check()
    return function(*arguments)
