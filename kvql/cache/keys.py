"""Turn a call into a key, such as ``shop.price('tea', 2)``.

An argument counts the same by position, name or default. Behind a decorator that may change the arguments, this is not
proven. There, each further *spelling* of a call gets a key of its own, below the usual one.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from kvql.cache.texts import NoText, Shows, digest, listed, printable, text_of
from kvql.cache.wrappers import has_true_signature

LENGTH_MAX: Final = 400
SPELLING: Final = "/"
_POSITIONAL: Final = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
_STARRED: Final = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
_CHOOSE: Final = "pass a key= function that returns a unique key for the arguments"


class SpeltKey(str):
    """The key of one spelling of a call. Deleting it from a ``Cache`` deletes all spellings."""

    __slots__ = ("usual",)
    usual: str


class CallKeys:
    """Makes the keys for the calls of one function."""

    def __init__(
        self,
        function: Callable[..., Any],
        name: str,
        ignored: frozenset[str],
        choose: Callable[..., object] | None = None,
        version: str = "",
    ) -> None:
        self.name = printable(name)
        self._version = version
        """For a function with ``name=``, the digest of its code. Like a spelling, it goes below the usual key."""
        self.doubt = ""
        """The reason why equal calls may have got different keys."""
        self._ignored = ignored
        self._choose = choose
        self.is_chosen = choose is not None
        try:
            self._signature = inspect.signature(function)
        except ValueError:  # some built-in functions
            self._signature = inspect.signature(lambda *args, **kwargs: None)
        parameters = self._signature.parameters
        if unknown := ignored - parameters.keys():
            raise TypeError(f"cannot ignore {min(unknown)}: {name} has no such parameter")
        self._has_spellings = choose is None and not has_true_signature(function)
        self._positional = [one.name for one in parameters.values() if one.kind in _POSITIONAL]
        is_plain = not ignored and choose is None and len(self._positional) == len(parameters)
        self._plain_count = len(parameters) if is_plain else -1
        """So many positional arguments need no binding. They must give the same key as with it."""
        self._defaults = {one.name: one.default for one in parameters.values() if one.default is not one.empty}
        self._takes_names = is_plain and all(one.kind is one.POSITIONAL_OR_KEYWORD for one in parameters.values())

    def of(self, args: tuple[Any, ...], kwargs: Mapping[str, Any], shows: Shows = None, suffix: str = "") -> str:
        try:
            is_plain = len(args) == self._plain_count and not kwargs
            values = args if is_plain else self._by_position(args, kwargs)
            arguments = self._bound(args, kwargs, shows) if values is None else listed(values, shows)
        except (NoText, RecursionError):
            arguments = self._bound(args, kwargs, shows)
        key = f"{self.name}({arguments})"
        if len(key) > LENGTH_MAX:
            key = f"{key[: LENGTH_MAX // 2]}#{digest(key)}"
        below = self._version
        if self._has_spellings and (spelling := self._spelling(args, kwargs)):
            below = digest(below + repr(spelling))[:24]
        return f"{key}{suffix}{SPELLING}{below}" if below else key + suffix

    def for_deleting(self, key: str) -> str:
        """Return a key that stands for all spellings and versions. Reads need a plain ``str`` for their fast path."""
        if not (self._has_spellings or self._version):
            return key
        spelt = SpeltKey(key)
        spelt.usual = re.sub(SPELLING + "[0-9a-f]{24}$", "", key)
        return spelt

    def _by_position(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> list[Any] | None:
        """Bind a valid call of a plain function, much faster than ``inspect``. Return None for other calls."""
        if not self._takes_names or len(args) > self._plain_count:
            return None
        values = list(args)
        unused = dict(kwargs)
        for name in self._positional[len(args) :]:
            if name in unused:
                values.append(unused.pop(name))
            elif name in self._defaults:
                values.append(self._defaults[name])
            else:
                return None
        return None if unused else values

    def _bound(self, args: tuple[Any, ...], kwargs: Mapping[str, Any], shows: Shows) -> str:
        if self._choose is not None:
            return "key=" + self._text("", self._choose(*args, **kwargs), shows)
        try:
            bound = self._signature.bind(*args, **kwargs)
        except TypeError:  # the function raises it, unless another decorator adds the missing arguments
            return f"*{self._text('*args', args, shows)}, **{self._text('**kwargs', dict(kwargs), shows)}"
        bound.apply_defaults()
        given = bound.arguments.items()
        return ", ".join(["_" if name in self._ignored else self._text(name, value, shows) for name, value in given])

    def _text(self, name: str, value: Any, shows: Shows) -> str:
        parameter = self._signature.parameters.get(name)
        is_default = parameter is not None and value is parameter.default
        try:
            return text_of(value, shows, with_models=not is_default)
        except NoText as e:
            reason = f"an object of type {e} has no representation that is stable across processes"
        except RecursionError:
            reason = "it contains itself, or is nested too deeply"
        if self._choose is not None:
            raise TypeError(f"the result of key= for {self.name} cannot be a key: {reason}; return plain data")
        if is_default:
            return "default"
        remedy = f"{_CHOOSE}, or ignore=[{name!r}] if the result does not depend on it"
        raise TypeError(f"argument {name} of {self.name} cannot be part of a key: {reason}; {remedy}")

    def _spelling(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> list[object]:
        """Return what binding loses. That is nothing for a call that passes all arguments, by position if it can."""
        try:
            self._signature.bind(*args, **kwargs)
        except TypeError:  # the key has the arguments as they were passed
            return []
        parameters = self._signature.parameters.values()
        passed = self._positional[: len(args)]
        left = [one for one in parameters if one.name not in passed]
        is_full = all(one.kind in _STARRED or (one.kind is one.KEYWORD_ONLY and one.name in kwargs) for one in left)
        spelling: list[object] = [] if is_full else [len(args), list(kwargs)]
        # if the next position is free, the decorator may put an argument in front, and so move all others
        if left and left[0].kind <= inspect.Parameter.VAR_POSITIONAL and left[0].name not in kwargs:
            for name, value in zip(passed, args, strict=False):
                if name in self._ignored and name not in ("self", "cls"):
                    self._doubt(f"the argument in the position of {name} may be ignored")
                    try:
                        spelling.append((name, text_of(value, lambda _: True)))
                    except (NoText, RecursionError):
                        raise TypeError(self.doubt) from None
        return spelling

    def _doubt(self, question: str) -> None:
        cause = f"a decorator may change the arguments of {self.name}"
        self.doubt = self.doubt or f"{cause}, so memoize cannot tell whether {question}; {_CHOOSE}"
