"""Keep the values that are known before any row is read: constants, and what was computed from them.

A prepared statement runs the same generated Python code with other constants (``statements.prepared``). That is right
only if the code takes the constants from variables, and does not depend on them in any other way. So the class
``Known`` notices who reads a constant while code is generated. Its Python type may be read freely: the function
computes each derived value again and checks its type, even if the rest of the code does not use it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import count
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

from kvql_server.sql.expressions.access_path import FULL, Path

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

T = TypeVar("T")


class Known(Generic[T]):
    """A constant, or a value that was computed from constants. ``name`` is the variable that holds it in the generated
    code.

    To read ``value`` ties the generated code to this value: with another constant, it must be generated anew. To
    compute something from a constant without that, call ``Constants.derive``.
    """

    __slots__ = ("_value", "is_fixed", "is_read", "made_by", "name", "operands")

    def __init__(self, name: str, value: T, *, is_fixed: bool = True) -> None:
        self.name = name
        self._value = value
        self.is_fixed = is_fixed
        """Whether the value is the same each time the code is used."""
        self.is_read = False
        self.made_by: Callable[..., T] | str = ""
        """For a value that is not fixed: the function that computes it from ``operands``, or its Python code."""
        self.operands: Sequence[Known[Any]] = ()

    @property
    def value(self) -> T:
        self.is_read = True
        return self._value

    @property
    def kind(self) -> type:
        """The Python type of the value. It is the same each time the code is used."""
        return type(self._value)

    def change(self, value: T) -> None:
        """Set the value for the next run of a kept plan."""
        self._value = value

    def peek(self) -> T:
        """Return the value. The caller must not let the generated code depend on it."""
        return self._value


EVERYWHERE: Final[Known[Path]] = Known("FULL", FULL)
"""The keys for which a condition can be TRUE, if it says nothing about keys."""


class Constants:
    """The variables of generated code. All builders of a statement that is being prepared share one such object.

    In such a statement, the ``arity`` of a constant's step is the number of its parameter, counted from 1, or 0 if the
    constant never changes."""

    def __init__(self, now: int, parameters: Sequence[Known[Any]] = (), *, is_for_function: bool = True) -> None:
        self.is_for_function = is_for_function
        """For a statement that is being prepared: whether it becomes a function, or keeps its operators."""
        self.now: Known[int] = Known("now", now, is_fixed=False)
        """The time of the statement, in microseconds since 1970."""
        self.parameters = parameters
        self.derived: list[Known[Any]] = []
        """Values that were computed from parameters or the time, each after those that it needs."""
        self.bounds: dict[tuple[int, str], Known[Any]] = {}
        """For a kept plan: the parameters that are a ``limit`` or an ``offset``, after the ``id`` of their query."""
        self.bounded: list[Any] = []
        """These queries. A part of a message keeps its ``id`` only while somebody refers to it."""
        self.is_reusable = True
        self.reads_session = False
        """Whether a function has got the request. Its results can change even if its arguments do not."""
        self.variables: dict[str, Any] = {}
        self.numbers = count(1)
        """The numbers for the names of variables."""
        self.builders: list[Builder] = []

    def given(self, arity: int, value: Any) -> Known[Any]:
        """Return a constant of the statement."""
        return self.parameters[arity - 1] if arity and self.parameters else Known("", value)

    def stay(self, operands: Iterable[Known[Any] | None]) -> bool:
        """Return whether a result of these constants is the same each time the code is used."""
        if self.reads_session and not self.is_for_function:
            return False
        return all(operand is not None and operand.is_fixed for operand in operands)

    def derive(self, function: Callable[..., T], *operands: Known[Any]) -> Known[T]:
        """Call ``function`` with constants, and return its result. It is called again if the code is used again."""
        value = function(*[operand.peek() for operand in operands])
        if self.stay(operands):
            return Known("", value)
        known = self.computed("", value)
        known.made_by, known.operands = function, operands
        return known

    def computed(self, code: str, value: T) -> Known[T]:
        """Return ``value`` as the result of generated code, which takes constants from variables."""
        known = Known(f"d{len(self.derived)}", value, is_fixed=False)
        known.made_by = code
        self.derived.append(known)
        return known
