"""Name a function, so that processes share its results, and no other function gets them.

This module tells the functions of one process apart. Between processes, ``records`` decides by their identities.
"""

from __future__ import annotations

import os
import weakref
from collections.abc import Callable, Hashable
from enum import Enum, auto
from types import CellType
from typing import Any, Final, NamedTuple

from kvql.cache.texts import digest
from kvql.cache.traits import Traits, exact_text
from kvql.mapping.coding import PICKLE, Coding
from kvql.mapping.values import unchanged

_LATER_MAX: Final = 10_000
_first_objects: Final[dict[Hashable, list[Callable[[], object]]]] = {}
"""For a place and a name, the unknown objects of the first function in this process."""


class Rule(Enum):
    """The use of the record with the identity that a name has had before."""

    NONE = auto()
    FIRST_HAS_NO_SUFFIX = auto()
    CHANGE_WARNS = auto()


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
    unknown: str = ""
    """The class of a captured object that may differ in another process."""
    unassigned: tuple[CellType, ...] = ()
    capture: Capture | None = None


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
        text = digest(repr([traits.identity(), *_options(coding, key)]))[:24]
        if name != traits.name():
            return Identity(name, f"~{text}")
        # the first release of the cache had neither of these options, so there are no keys to keep
        rule = Rule.NONE if coding.encoding or key is not None else Rule.FIRST_HAS_NO_SUFFIX
        unknown = type(traits.unknown[0]).__name__ if traits.unknown else ""
        record = f"function:{traits.family()}"
        capture = self._capture(traits, _options(coding, key))
        return Identity(name, f"~{text}", rule, record, text, unknown, tuple(traits.unassigned), capture)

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
    parts: list[object] = [traits.codes, _options(coding, None)]
    if key is None:  # otherwise the user has said which data counts
        attributes = [value for one in traits.unknown for value in list(getattr(one, "__dict__", {}).values())]
        # a decorator's clock differs in every run, which is the very reason to pass a name
        constants = [one for one in traits.constants if one not in traits.clocks]
        data = [one for one in traits.data if one not in traits.clocks]
        parts += [constants, data, [exact_text(one) for one in attributes if isinstance(one, Hashable)]]
    record = f"name:{digest(name + suffix)[:24]}"  # a name may contain personal data, and a record outlives PURGE
    return Identity(name, suffix, Rule.CHANGE_WARNS, record, digest(repr(parts))[:24])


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
