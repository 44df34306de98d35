"""Use the generated Python code of a statement again when the same statement comes with other constants."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from types import CodeType, FunctionType
from typing import Any, Final, NamedTuple

from kvql.errors import Error
from kvql_server.expressions.access_path import FULL, Path
from kvql_server.expressions.builder import Builder
from kvql_server.expressions.fields import Decoder, FieldPath
from kvql_server.expressions.generated import SOURCES
from kvql_server.expressions.library.operators import Skipped
from kvql_server.expressions.runtime import ttl_of
from kvql_server.expressions.scope import Scope

LENGTH_MAX: Final = 4_096
"""The maximum length, in characters, of the texts with which generated code is used again. For longer texts, the limits
of a statement must be checked anew."""
_SIZE: Final = 8_000
_SIZE_OF_CHARACTER: Final = 40
"""The estimated memory, in bytes, that kept code takes for each character of its source."""
_OTHER_ENTRY: Final = (None,)
"""The default value of the last argument of generated functions."""
_OF_EXECUTION: Final = frozenset(
    {"_check", "_decode", "constants", "notes", "now", "paths", "scope", "skipped", "variables"}
)
"""The attributes of a Builder that belong to one execution of the statement."""


class Translated(NamedTuple):
    """The translation of a statement for one execution: the keys to read, and the function that computes the rows."""

    builder: Builder
    keys: Path
    function: Callable[..., Any]


class Reusable:
    """The generated code of a statement, without the constants of WHERE and what else belongs to one execution."""

    def __init__(self, builder: Builder, function: Callable[..., Any]) -> None:
        constants, variables, scope = builder.constants, builder.variables, builder.scope
        self._code = function.__code__
        used = _names(self._code, variables)
        self._derived: list[tuple[str, type, Any, Any]] = []
        """For each derived value its name and type, the function that computes it, and the names of what this takes: a
        single name, or a list in which constants that never change have no name."""
        for known, make, operands in reversed(constants.derived):
            if known.name not in used and not known.is_read and known is not constants.keys:
                continue
            if not operands:  # a generated function, which takes its operands from variables
                make = make.__code__
                used |= _names(make, variables)
            used.update([operand.name for operand in operands])
            if len(operands) == 1:
                taken: Any = operands[0].name
            else:
                taken = [("", one.peek()) if one.is_fixed else (one.name, None) for one in operands]
            self._derived.append((known.name, known.kind, make, taken))
        self._derived.reverse()
        self._given = [(known.name, index) for known, index in constants.given if known.name in used or known.is_read]
        changing = [*[known for known, _ in constants.given], *[known for known, _, _ in constants.derived]]
        self._tied = [(known.name, known.value) for known in changing if known.is_read]
        self._keys = (constants.keys.peek(), "") if constants.keys.is_fixed else (FULL, constants.keys.name)
        self._fixed: dict[str, Any] = {SOURCES: variables.get(SOURCES, {})}
        self._functions: list[tuple[str, CodeType]] = []
        for name in (used & variables.keys()) - {known.name for known in changing} - {"skipped", "ttl_of"}:
            value = variables[name]
            if _is_generated(value, variables):
                self._functions.append((name, value.__code__))
            elif type(value) is not FieldPath:
                self._fixed[name] = value
        self._paths = [
            (at, path.name, path.steps, path.looks > 0, path.may_be_text) for at, path in builder.paths.items()
        ]
        self._state = {name: value for name, value in vars(builder).items() if name not in _OF_EXECUTION}
        self._state["scope"] = Scope(
            scope.namespace, scope.fields, strangers=scope.strangers, history=scope.history, renamed=scope.renamed
        )
        self._notes = [*builder.notes]
        self._builder: Builder | None = None
        """The object that all executions share. None if the code notes something about the rows."""
        if not self._paths and not used & {"skipped", "ttl_of"}:
            self._builder = Builder.__new__(Builder)
            vars(self._builder).update(self._state, now=0, notes=self._notes, variables={}, skipped=Skipped(), paths={})
        self.size = _SIZE + _SIZE_OF_CHARACTER * sum(map(len, self._fixed[SOURCES].values()))
        """The estimated memory that this object takes, in bytes."""

    def again(self, constants: Sequence[Any], now: int) -> Translated | None:
        """Return the translation for other constants of the same types, or None if the code is not right for them.
        ``now`` is the time of the statement, in microseconds since 1970."""
        values, builder = self._fixed.copy(), self._builder
        values["now"] = now
        if builder is None:
            builder = Builder.__new__(Builder)
            skipped = Skipped()
            values["skipped"], values["ttl_of"] = skipped, ttl_of(now)
            paths = self._new_paths(values)
            notes = [*self._notes]
            vars(builder).update(self._state, now=now, notes=notes, variables=values, skipped=skipped, paths=paths)
        for name, code in self._functions:
            values[name] = FunctionType(code, values, name, _OTHER_ENTRY)
        for name, index in self._given:
            values[name] = value = constants[index]
            if type(value) is str and len(value) > LENGTH_MAX:
                return None
        try:
            for name, kind, make, operands in self._derived:
                if type(operands) is str:
                    value = make(values[operands])
                elif operands:
                    value = make(*[values[operand] if operand else fixed for operand, fixed in operands])
                else:
                    value = FunctionType(make, values)(None, None, None)
                    builder.skipped.types.clear()
                if type(value) is not kind or (isinstance(value, str) and len(value) > LENGTH_MAX):
                    return None
                values[name] = value
        except Error:
            return None
        for name, value in self._tied:
            if values[name] is not value and not _is_same(values[name], value):
                return None
        keys, name = self._keys
        return Translated(builder, values[name] if name else keys, FunctionType(self._code, values))

    def _new_paths(self, values: dict[str, Any]) -> dict[tuple[str, tuple[str | int, ...]], FieldPath]:
        paths: dict[tuple[str, tuple[str | int, ...]], FieldPath] = {}
        if self._paths:
            decode = Decoder()
            for at, name, steps, looks, may_be_text in self._paths:
                values[name] = paths[at] = path = FieldPath(steps, decode, looks=looks)
                path.name, path.may_be_text = name, may_be_text
        return paths


def _names(code: CodeType, variables: Mapping[str, Any]) -> set[str]:
    """Return the names of the variables that generated code uses, also in the generated functions that it calls."""
    found: set[str] = set()
    work = [code]
    while work:
        code = work.pop()
        work += [constant for constant in code.co_consts if type(constant) is CodeType]
        for name in code.co_names:
            if name in variables and name not in found:
                found.add(name)
                if _is_generated(variables[name], variables):
                    work.append(variables[name].__code__)
    return found


def _is_generated(value: Any, variables: Mapping[str, Any]) -> bool:
    return type(value) is FunctionType and value.__globals__ is variables


def _is_same(a: Any, b: Any) -> bool:
    """Return whether two constants of the same type look the same. 1.0 and 1.00 are equal, but do not."""
    return bool(a == b) and (type(a) not in (Decimal, float) or str(a) == str(b))
