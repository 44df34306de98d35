"""Name a function, so that processes share its results, and no other function gets them.

The module and the qualified name are not enough: each script is ``__main__``, all lambdas have one name, and so do all
closures that one function returns.
"""

from __future__ import annotations

import dis
import inspect
import os
from collections.abc import Callable
from contextlib import suppress
from types import CodeType, FunctionType
from typing import Any, Final

from kvql.cache.keys import NoText, digest, text_of

_SCRIPTS: Final = ("__main__", "__mp_main__")


class FunctionNames:
    """The names of the functions that one cache has memoized."""

    def __init__(self) -> None:
        self._first: dict[str, _Traits] = {}

    def of(self, function: Callable[..., Any]) -> str:
        if not hasattr(function, "__qualname__"):
            raise TypeError(
                f"a {type(function).__name__} has no name of its own: pass one, as in memoize(name='price')"
            )
        traits = _Traits(function)
        name = _plain_name(function)
        texts = traits.texts
        if not traits.matches(self._first.setdefault(traits.lambda_code + name, traits)):
            texts = [os.urandom(16).hex()]  # only this process can see the difference, so nothing is shared
        return f"{name}@{digest(repr(texts))[:24]}" if texts else name


class _Traits:
    """The things in which functions of one name differ."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.texts: list[str] = []
        """Those that are the same in every process."""
        self.lambda_code = ""
        self._codes: list[str] = []
        self._objects: list[object] = []
        """The captured values that can change, or have no text."""
        self._seen: list[object] = []
        self._add_callable(function)

    def matches(self, other: _Traits) -> bool:
        return self._codes == other._codes and list(map(id, self._objects)) == list(map(id, other._objects))

    def _add_callable(self, function: Any) -> None:
        owner = getattr(function, "__self__", None)
        if owner is not None and not inspect.ismodule(owner):
            self._add_value(owner)
        function = getattr(function, "__func__", function)
        if not isinstance(function, FunctionType):
            function = inspect.unwrap(function)
        if isinstance(function, FunctionType) and function not in self._seen:
            self._seen.append(function)
            self._add_function(function)

    def _add_function(self, function: FunctionType) -> None:
        code = function.__code__
        self._codes.append(_code_text(code))
        script = function.__globals__.get("__file__")
        is_in_script = function.__globals__.get("__name__") in _SCRIPTS
        if is_in_script and script and os.path.isfile(script):
            self.texts.append(os.path.realpath(script))
        elif is_in_script:  # a notebook, or python -c
            self.texts.append(self._codes[-1])
        if code.co_name == "<lambda>":
            self.lambda_code += self._codes[-1]
            self.texts.append(self._codes[-1])
        # a variable that the function assigns is its state, such as a count of calls
        assigned = {one.argval for one in dis.get_instructions(code) if one.opname == "STORE_DEREF"}
        for variable, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            if variable in assigned:
                self._objects.append(cell)
            elif variable != code.co_name:
                try:
                    self._add_value(cell.cell_contents)
                except ValueError:  # it is assigned later
                    self._objects.append(cell)
        for default in (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()):
            try:
                text_of(default)  # then it is part of each key
            except (NoText, RecursionError):
                self._add_value(default)

    def _add_value(self, value: Any) -> None:
        if inspect.isroutine(value) and hasattr(value, "__qualname__"):
            self.texts.append(_plain_name(value))
            self._add_callable(value)
            return
        with suppress(TypeError, NoText, RecursionError):
            hash(value)  # it fails for a value that can change
            self.texts.append(text_of(value))
            return
        self._objects.append(value)


def _plain_name(function: Any) -> str:
    module = getattr(function, "__module__", None)
    name: str = function.__qualname__
    return name if module is None or module in _SCRIPTS else f"{module}.{name}"


def _code_text(code: CodeType) -> str:
    return digest(repr((code.co_code, code.co_names, list(map(_constant_text, code.co_consts)))))


def _constant_text(constant: object) -> str:
    if isinstance(constant, CodeType):
        return _code_text(constant)
    with suppress(NoText):
        return text_of(constant)
    return repr(constant)
