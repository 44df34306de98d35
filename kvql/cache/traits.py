"""Find the things in which functions of one name differ.

The module and the qualified name are not enough: each script is ``__main__``, all lambdas have one name, and so do all
closures that one function returns. The *name* in the keys has the script, the code of lambdas, and captured constants.
It is in users' caches, so it must stay. The *identity* has the rest: the code, and captured data that can change.
"""

from __future__ import annotations

import dis
import functools
import inspect
import os
import re
import time
from collections import deque
from collections.abc import Callable, Hashable
from contextlib import suppress
from datetime import datetime
from types import CellType, CodeType, FunctionType
from typing import Any, Final

from kvql.cache.captures import READS, Use, use_of
from kvql.cache.texts import NoText, Shape, digest, exact_text, text_of
from kvql.cache.wrappers import LRU_CACHE, is_memoized

_SCRIPTS: Final = ("__main__", "__mp_main__")
_WITHOUT_DATA: Final = frozenset({"_thread", "threading", "asyncio.locks", "logging"})
"""The modules of locks and loggers, on which no result depends."""
_RECENT_S: Final = 60
_ASIDE: Final = "kvql.cache.memoizing.Memoized._awaiting.<locals>.aside"


class Traits:
    """``bound`` is the function whose defaults are part of each key. ``cache`` is no data of a function."""

    def __init__(self, function: Callable[..., Any], bound: object = None, cache: object = None) -> None:
        self.plain_name = _plain_name(function)
        self.lambda_code = ""
        self.codes: list[str] = []
        self.constants: list[str] = []
        self.data: list[str] = []
        self.clocks: list[str] = []
        """Those constants and data in which a decorator keeps the current time, as rate limiters do."""
        self.objects: list[object] = []
        """The captured values that can change, or have no text."""
        self.unknown: list[object] = []
        """Those of them that the identity does not cover."""
        self.unassigned: list[CellType] = []
        self._uses: list[tuple[CellType, object, Use]] = []
        """The captured variables and bound objects, each with its value, or with its cell if the value is constant."""
        self.builtins: list[str] = []
        """The names of the callables that have no code in Python."""
        self._texts: list[str] = []
        self._sources: list[str] = []
        """The same, without the constants."""
        self._bodies: list[str] = []
        self._seen: list[object] = []
        self._bound = bound
        self._cache_id = id(cache)
        self._add_callable(function)

    def name(self, *more: str) -> str:
        texts = [*self._texts, *more]
        return f"{self.plain_name}@{digest(repr(texts))[:24]}" if texts else self.plain_name

    def family(self) -> str:
        """Return the name of the record. Closures that differ only in constants share one, so records stay few."""
        return self.name() if self.data else self.origin()

    def origin(self) -> str:
        """Return a name that all closures of one definition share, whatever they have captured."""
        return f"{self.plain_name}@{digest(repr(self._sources))[:24]}"

    def identity(self) -> str:
        return digest(repr((self.codes, self.data)))

    def attributes(self) -> list[str | None]:
        """Return the texts of the unknown objects' immutable attributes, such as a host, but not of clocks."""
        values = [value for one in self.unknown for value in list(getattr(one, "__dict__", {}).values())]
        return [exact_text(value) for value in values if isinstance(value, Hashable) and not _has_current_time(value)]

    def variables(self) -> list[tuple[CellType, Use]]:
        """Return what the function has captured or is bound to, and how it and its helpers use each of these."""
        uses: dict[int, Use] = {}
        for _, identity, use in self._uses:
            uses[id(identity)] = uses.get(id(identity), Use()).union(use)
        return [(cell, uses[id(identity)]) for cell, identity, _ in self._uses]

    def matches(self, other: Traits) -> bool:
        return self._bodies == other._bodies and list(map(id, self.objects)) == list(map(id, other.objects))

    def _add_source(self, *texts: str) -> None:
        self._texts += texts
        self._sources += texts

    def _add_callable(self, function: Any) -> None:
        owner = getattr(function, "__self__", None)
        if owner is not None and not inspect.ismodule(owner):
            self._add_value(owner)
            self._follow_argument(getattr(function, "__func__", None), 0, owner)
        function = getattr(function, "__func__", function)
        if not isinstance(function, FunctionType):
            if not (inspect.isroutine(function) or inspect.isclass(function) or type(function) is LRU_CACHE):
                self._add_data(function)
                self._follow_argument(type(function).__call__, 0, function)
            self.builtins.append(_plain_name(function))
            function = inspect.unwrap(function)
        if isinstance(function, FunctionType) and function not in self._seen:
            self._seen.append(function)
            if is_memoized(function):
                self._add_memoized(function)
            elif str(function.__globals__.get("__name__")).partition(".")[0] != "kvql":  # a release changes no identity
                self._add_function(function)

    def _follow_argument(self, function: object, parameter: int | str, value: object) -> None:
        """Follow a value that is bound to a parameter, which is given by its position or its name."""
        use = READS
        if isinstance(function, FunctionType):
            code = function.__code__
            names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
            name = names[parameter] if isinstance(parameter, int) and parameter < code.co_argcount else parameter
            if name in names:
                use = use_of(code, str(name), value)
        self._uses.append((CellType(value), value, use))

    def _add_memoized(self, wrapper: FunctionType) -> None:
        """Add the texts that 0.6.0 found in its own wrapper, because the keys of stored results depend on them."""
        if wrapper.__code__.co_flags & inspect.CO_COROUTINE:
            self._add_source(_ASIDE)
        self._add_value(vars(wrapper)["__wrapped__"])

    def _add_function(self, function: FunctionType) -> None:
        code = function.__code__
        text = _code_text(code)
        self._bodies.append(text)
        self.codes += [text, _rest_of(code)]
        script = function.__globals__.get("__file__")
        is_in_script = function.__globals__.get("__name__") in _SCRIPTS
        if is_in_script and script and os.path.isfile(script):
            self._add_source(os.path.realpath(script))
        elif is_in_script:  # a notebook, or python -c
            self._add_source(text)
        if code.co_name == "<lambda>":
            self.lambda_code += text
            self._add_source(text)
        self._add_closure(function)
        defaults = function.__defaults__ or ()
        positions = enumerate(defaults, code.co_argcount - len(defaults))
        parameters: list[tuple[int | str, object]] = [*positions, *(function.__kwdefaults__ or {}).items()]
        for parameter, default in parameters:
            exact = exact_text(default)
            if exact is None:
                self._add_value(default)
            elif function is not self._bound:
                self.codes.append(exact)
                if not isinstance(default, Hashable):
                    self._follow_argument(function, parameter, default)

    def _add_closure(self, function: FunctionType) -> None:
        code = function.__code__
        # a variable that the function assigns is its state, such as a count of calls
        assigned = {one.argval for one in dis.get_instructions(code) if one.opname == "STORE_DEREF"}
        for variable, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            try:
                value = cell.cell_contents
            except ValueError:  # it is assigned later
                if variable != code.co_name:
                    self.objects.append(cell)
                    self.unassigned.append(cell)
                    self._uses.append((cell, cell, use_of(code, variable, [])))
                continue
            if hasattr(function, "__wrapped__") and _has_current_time(value):
                self._add_clock(value)
            elif variable != code.co_name:
                self._uses.append((cell, cell if isinstance(value, Hashable) else value, use_of(code, variable, value)))
            if variable in assigned:
                self.objects.append(cell)
                self._add_data(value)
            elif variable != code.co_name:
                self._add_value(value)
            elif not is_memoized(value):  # otherwise it is the last round of a loop that defines this function
                self._add_data(value)

    def _add_clock(self, value: object) -> None:
        if (text := exact_text(value)) is not None:
            self.clocks += [text, digest(text)]  # as a constant, and as data

    def _add_value(self, value: Any) -> None:
        if inspect.isroutine(value) and hasattr(value, "__qualname__"):
            self._add_source(_plain_name(value))
            self._add_callable(value)
            return
        with suppress(TypeError, NoText, RecursionError):
            hash(value)  # it fails for a value that can change
            shapes: list[Shape] = []
            self._texts.append(text_of(value, functools.partial(_collect, shapes)))
            self.constants.append(self._texts[-1])
            for shape in sorted(set(shapes)):
                self._sources.append(shape.name)
                self.codes.append(shape.text)
            return
        self.objects.append(value)
        self._add_data(value)

    def _add_data(self, value: Any) -> None:
        """Add a value to the identity, and not to the name."""
        if (text := exact_text(value, with_models=True)) is not None:
            self.data.append(digest(text))
        elif inspect.ismodule(value):
            self.codes.append(value.__name__)
        elif isinstance(value, functools.partial):
            self.data += value.keywords
            self._add_data(value.func)
            self._uses.append((CellType(value.func), value.func, READS))
            arguments: list[tuple[int | str, object]] = [*enumerate(value.args), *value.keywords.items()]
            for parameter, argument in arguments:
                self._add_data(argument)
                self._follow_argument(value.func, parameter, argument)
        elif inspect.isroutine(value):
            count = len(self._texts)
            lambda_code = self.lambda_code
            self._add_source(_plain_name(value))
            self._add_callable(value)
            self.data += self._texts[count:]
            del self._texts[count:]
            self.lambda_code = lambda_code
        elif isinstance(value, re.Pattern):
            self.data.append(repr((value.pattern, value.flags)))
        elif id(value) != self._cache_id and may_have_data(value):
            self.objects.append(value)
            self.unknown.append(value)


def may_have_data(value: object) -> bool:
    kind = type(value)
    return kind is not object and (kind.__module__ not in _WITHOUT_DATA or kind.__name__ == "_local")


def _has_current_time(value: object) -> bool:
    """Return whether a value is a recent reading of a clock, or a container with one."""
    items = [value]
    if isinstance(value, dict | list | deque):
        items = list(value.values() if isinstance(value, dict) else value)
    clocks = (time.time(), time.monotonic(), time.perf_counter())
    for item in items:
        if isinstance(item, datetime) and abs(datetime.now(item.tzinfo) - item).total_seconds() < _RECENT_S:
            return True
        # a setting such as 30.0 could be close to the monotonic clock, but a reading has many digits
        if type(item) is float and round(item, 3) != item and any(abs(item - now) < _RECENT_S for now in clocks):
            return True
    return False


def _collect(shapes: list[Shape], shape: Shape) -> bool:
    shapes.append(shape)
    return False


def _plain_name(function: Any) -> str:
    module = getattr(function, "__module__", None)
    name: str = getattr(function, "__qualname__", type(function).__qualname__)
    return name if module is None or module in _SCRIPTS else f"{module}.{name}"


def _code_text(code: CodeType) -> str:
    return digest(repr((code.co_code, code.co_names, list(map(_constant_text, code.co_consts)))))


def _rest_of(code: CodeType) -> str:
    """Return what ``_code_text`` lacks: the parameters, and the extent of each ``try``."""
    inner = [_rest_of(one) for one in code.co_consts if isinstance(one, CodeType)]
    return repr((code.co_varnames[: code.co_argcount + code.co_kwonlyargcount], code.co_exceptiontable, inner))


def _constant_text(constant: object) -> str:
    if isinstance(constant, CodeType):
        return _code_text(constant)
    with suppress(NoText):
        return text_of(constant)
    return repr(constant)
