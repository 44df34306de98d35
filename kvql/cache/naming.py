"""Name a function, so that processes share its results, and no other function gets them.

This module tells the functions of one process apart. Between processes, ``records`` decides by their identities.
"""

from __future__ import annotations

import inspect
import os
import weakref
from collections.abc import Callable, Hashable
from enum import Enum, auto
from typing import Any, Final, NamedTuple

from kvql.cache.texts import digest
from kvql.cache.traits import Traits
from kvql.mapping.coding import PICKLE, Coding
from kvql.mapping.values import unchanged

_LATER_MAX: Final = 10_000
_first_objects: Final[dict[Hashable, list[Callable[[], object]]]] = {}
"""For a place and a name, the unknown objects of the first function in this process."""


class Rule(Enum):
    """The use of the record with the identity that a name has had before."""

    NONE = auto()
    FIRST_HAS_NO_SUFFIX = auto()


class Capture(NamedTuple):
    """Digests that show whether two runs of a function differ only in the data that it has captured."""

    record: str
    code: str
    data: str


class Identity(NamedTuple):
    name: str
    suffix: str
    rule: Rule = Rule.NONE
    record: str = ""
    text: str = ""
    capture: Capture | None = None
    version: str = ""
    """For a function with ``name=``, a digest of its code and captured data."""


class FunctionNames:
    """The names of the functions that one cache has memoized. Caches with the same pairs have the same ``place``."""

    def __init__(self, place: Hashable = None) -> None:
        self._place = place
        self._first: dict[str, Traits] = {}
        self._later: set[str] = set()
        self._origins: set[str] = set()

    def of(self, function: Callable[..., Any], traits: Traits | None = None) -> str:
        if not hasattr(function, "__qualname__"):
            raise TypeError(f"a {type(function).__name__} has no name; specify one, as in memoize(name='price')")
        traits = traits or Traits(function)
        first = self._first.setdefault(traits.lambda_code + traits.plain_name, traits)
        if self._has_first_objects(traits) and first.matches(traits):
            return traits.name()
        name = traits.name(traits.identity())
        # data that is equal now may differ later
        is_taken = bool(traits.objects) and (name in self._later or name == first.name(first.identity()))
        if is_taken or traits.unknown or traits.unassigned or len(self._later) >= _LATER_MAX:
            return traits.name(os.urandom(16).hex())  # only this process can see the difference, so nothing is shared
        self._later.add(name)
        return name

    def _has_first_objects(self, traits: Traits) -> bool:
        if self._place is None or not traits.unknown:
            return True
        references = list(map(_reference, traits.unknown))
        first = _first_objects.setdefault((self._place, traits.lambda_code, traits.plain_name), references)
        return [id(one()) for one in first] == list(map(id, traits.unknown))

    def identify(
        self, function: Callable[..., Any], traits: Traits, coding: Coding, key: Callable[..., object] | None
    ) -> Identity:
        """Return the identity of a function without ``name=``."""
        name = self.of(function, traits)
        text = digest(repr([traits.identity(), *_options(coding, key), *_unknown_parts(traits)]))[:24]
        if name != traits.name():
            return Identity(name, f"~{text}")
        # the first release of the cache had neither of these options, so there are no keys to keep
        rule = Rule.NONE if coding.encoding or key is not None else Rule.FIRST_HAS_NO_SUFFIX
        record = f"function:{traits.family()}"
        capture = self._capture(traits, _options(coding, key))
        return Identity(name, f"~{text}", rule, record, text, capture)

    def _capture(self, traits: Traits, options: list[str]) -> Capture | None:
        """Describe only the first closure of a definition. The later ones of the same run differ on purpose."""
        origin = traits.origin()
        if self._place is None or origin in self._origins or not (traits.data or traits.constants):
            return None
        self._origins.add(origin)
        code = digest(repr((traits.codes, options)))[:24]
        return Capture(f"capture:{origin}", code, digest(repr((traits.constants, traits.data)))[:24])


def named(name: str, traits: Traits, coding: Coding, key: Callable[..., object] | None) -> Identity:
    """Return the identity of a function with ``name=``."""
    suffix = ""
    if coding.encoding:
        suffix = f"~{PICKLE}" if coding.encoding == PICKLE else f"~{digest(coding.encoding)[:24]}"
    # a decorator's clock differs in every run, which is the very reason to pass a name
    captured = [one for one in (*traits.constants, *traits.data) if one not in traits.clocks]
    parts = [traits.codes, traits.builtins, _options(coding, key), captured, _unknown_parts(traits)]
    return Identity(name, suffix, version=digest(repr(parts))[:24])


def refuse_unknown_objects(objects: list[object], name: str) -> None:
    """Raise ``TypeError`` if a function without ``key=`` uses an object that memoize can't compare."""
    for value in objects:
        if not inspect.isclass(value):
            raise TypeError(
                f"memoize cannot tell which {type(value).__name__} the function {name} uses, so another one's results "
                "could be returned; pass a key= function whose result identifies the object and the arguments"
            )


def _unknown_parts(traits: Traits) -> list[object]:
    """Return what sets the unknown objects apart. A class that was defined in a function is unique to this run."""
    if any(map(inspect.isclass, traits.unknown)):
        return [os.urandom(16).hex()]
    return list(traits.attributes())


def _options(coding: Coding, key: Callable[..., object] | None) -> list[str]:
    functions = [] if coding.encoding else [one for one in coding[:2] if one is not unchanged]
    if key is not None:
        functions.append(key)
    return [coding.encoding, *[traits.name(traits.identity()) for traits in map(Traits, functions)]]


def _reference(value: object) -> Callable[[], object]:
    try:
        return weakref.ref(value)
    except TypeError:  # keep it alive, so that no other object gets its id
        return lambda: value
