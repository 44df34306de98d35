"""Compile a regular expression by RE2's rules, or by PostgreSQL's if it has their mark."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache, partial
from typing import Any, Final

from kvql import errors
from kvql.values.texts import shorten
from kvql_server.sql.expressions.library.match import Regex, check_compilable, compiled_regex

POSTGRES: Final = "(?#u)"
"""Begins a regular expression that follows PostgreSQL's rules."""
_QUICK_SIZE_MAX: Final = 200
_LINE_MODES: Final = {"n": "(?m-s)", "m": "(?m-s)", "p": "(?-s)", "w": "(?m)", "s": ""}
"""PostgreSQL's flags for line breaks, each with the prefix that has the same effect in RE2."""


def marked(pattern: Any) -> Any:
    """Return a pattern that follows PostgreSQL's rules. Return any other value unchanged."""
    return POSTGRES + pattern.removeprefix(POSTGRES) if type(pattern) is str else pattern


def with_word_boundaries(pattern: Any) -> Any:
    """Do the same as ``marked``, but read ``\\b`` and ``\\B`` as RE2 and most other libraries do."""
    if type(pattern) is str and ("\\b" in pattern or "\\B" in pattern):
        from kvql_server.sql.expressions.library.patterns import with_postgres_boundaries

        pattern = with_postgres_boundaries(pattern)
    return marked(pattern)


def for_operator(pattern: str, insensitive: bool) -> Regex:
    """Compile the pattern of ``~`` or ``~*``."""
    if pattern.startswith(POSTGRES):
        return _by_postgres_rules(pattern.removeprefix(POSTGRES), "i" if insensitive else "", False)
    return compiled_regex(pattern, insensitive)


def is_quick(pattern: str, insensitive: bool) -> bool:
    """Return whether RE2 alone can decide ``~`` by any rules, with a program that is small for texts in ASCII."""
    if re.search(r"\(\?<?[=!]|\\[mMyY]|\[\[:[<>]", pattern):
        return False
    return for_operator(POSTGRES + pattern, insensitive).size <= _QUICK_SIZE_MAX


def with_flags(pattern: str, flags: str) -> Regex:
    """Compile the pattern of a function such as ``regexp_match``. Raise error 22023 for an unknown flag."""
    is_marked = pattern.startswith(POSTGRES)
    known = "icnmpqtxws" if is_marked else "icnmpws"
    if unknown := set(flags) - set(known):
        hint = f"the flags are {', '.join(known[:-1])} and s; regexp_replace also accepts g"
        raise errors.error(errors.INVALID, f"invalid regular expression option: {shorten(min(unknown))}", hint=hint)
    if is_marked:
        return _by_postgres_rules(pattern.removeprefix(POSTGRES), flags, True)
    return compiled_regex(*_in_re2(pattern, flags), captures=True)


def _in_re2(pattern: str, flags: str) -> tuple[str, bool]:
    """Return a pattern with the prefix for these flags, and whether they ignore case."""
    mode = next((flag for flag in reversed(flags) if flag in _LINE_MODES), "s")
    return _LINE_MODES[mode] + pattern, flags.rfind("i") > flags.rfind("c")


@lru_cache(maxsize=256)
def _by_postgres_rules(pattern: str, flags: str, captures: bool) -> Regex:
    from kvql_server.sql.expressions.library.pattern_search import PostgresRegex
    from kvql_server.sql.expressions.library.pattern_trees import UnknownSyntaxError

    check_compilable(pattern)
    try:
        return PostgresRegex(pattern, flags)
    except UnknownSyntaxError:  # RE2 reports the error, unless this is its own syntax, such as \pL
        return _ForAllScripts(*_in_re2(pattern, flags), captures)


class _ForAllScripts(Regex):
    """Classes of all scripts are a thousand times as large, so they are used only for texts beyond ASCII."""

    __slots__ = ("_narrow", "_wide")

    def __init__(self, pattern: str, insensitive: bool, captures: bool) -> None:
        from kvql_server.sql.expressions.library.patterns import for_re2

        self._narrow = compiled_regex(pattern, insensitive, captures=captures)
        self._wide = partial(compiled_regex, for_re2(pattern, all_scripts=True), insensitive, captures=captures)
        self.size = self._narrow.size

    def __call__(self, text: str) -> bool:
        return (self._narrow if text.isascii() else self._wide())(text)

    def matches(self, text: bytes, at: int) -> Iterator[Any]:
        return (self._narrow if text.isascii() else self._wide()).matches(text, at)
