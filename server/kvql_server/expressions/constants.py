"""Keep the values that are known before any row is read: constants, and what was computed from them.

The generated Python code of a statement is used again when the same statement comes with other constants (see
``reuse``). That is right only if the code takes the constants from variables, and does not depend on them in any other
way. So the class ``Known`` notices who reads a constant while code is generated.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Generic, TypeVar

from kvql_server.expressions.access_path import FULL, Path

T = TypeVar("T")


class Known(Generic[T]):
    """A constant, or a value that was computed from constants. ``name`` is the variable that holds it in the generated
    code.

    To read ``value`` ties the generated code to this value: with another constant, it must be generated anew. To
    compute something from a constant without that, call ``Constants.derive``.
    """

    __slots__ = ("_value", "is_fixed", "is_read", "name")

    def __init__(self, name: str, value: T, *, is_fixed: bool = True) -> None:
        self.name = name
        self._value = value
        self.is_fixed = is_fixed
        """Whether the value is the same each time the code is used."""
        self.is_read = False

    @property
    def value(self) -> T:
        self.is_read = True
        return self._value

    @property
    def kind(self) -> type:
        """The Python type of the value. It is the same each time the code is used."""
        return type(self._value)

    def peek(self) -> T:
        """Return the value. The caller must not let the generated code depend on it."""
        return self._value


EVERYWHERE: Final[Known[Path]] = Known("FULL", FULL)
"""The keys for which a condition can be TRUE, if it says nothing about keys."""


class Constants:
    """The constants of a statement that may be others when its generated code is used again."""

    def __init__(self, now: int) -> None:
        self.now: Known[int] = Known("now", now, is_fixed=False)
        """The time of the statement, in microseconds since 1970."""
        self.given: list[tuple[Known[Any], int]] = []
        """Constants that may change, each with its index in the list of these constants."""
        self.before = 0
        """The number of these constants in the expressions that were translated before."""
        self.derived: list[tuple[Known[Any], Callable[..., Any], tuple[Known[Any], ...]]] = []
        """Values that were computed from others, each with the function and the values that it took."""
        self.keys = EVERYWHERE
        """The keys for which the condition of WHERE can be TRUE."""
        self.kinds: frozenset[type] | None = None
        """The types of the values in the namespace, if the generated code is right only for these types."""
        self.is_reusable = True

    def derive(self, function: Callable[..., T], *operands: Known[Any]) -> Known[T]:
        """Call ``function`` with constants, and return its result. It is called again if the code is used again."""
        value = function(*[operand.peek() for operand in operands])
        if all(operand.is_fixed for operand in operands):
            return Known("", value)
        known = Known(f"d{len(self.derived)}", value, is_fixed=False)
        self.derived.append((known, function, operands))
        return known

    def computed(self, function: Callable[..., Any], value: T) -> Known[T]:
        """Return ``value`` as the result of a generated function, which takes constants from the variables of the
        code."""
        known = Known(f"d{len(self.derived)}", value, is_fixed=False)
        self.derived.append((known, function, ()))
        return known
