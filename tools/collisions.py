"""Make Lark's search for collisions quick. Two terminals collide if they have one priority, a state of the parser
accepts both, and they match the same text.

Lark lets ``interegular`` compare an automaton for each terminal. Most of KVQL's terminals are keywords, which need none
among themselves: they collide if they are the same word. A keyword's condition is taken to hold always, and a name
to exclude no words. That can report a collision too many, and never hides one.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final
from unittest.mock import patch

from interegular import Comparator, InvalidSyntax, Unsupported, parse_pattern
from lark.exceptions import LexError

_PLAIN: Final = re.compile(r"\(\?i:([A-Z_]+)(\(\?!\\w\)|\(\?!\[\^\\s\W*\]\))\)")
_CONDITIONAL: Final = re.compile(r"\(\?i:([A-Z_]+)\)\\b(\(\?[!=].*\))", re.DOTALL)
_NAME_EXCEPT: Final = re.compile(r"\(\?i:\(\?!\(\?:([A-Z|]+)\)\\b\)(.*)\)")


def keyword(pattern: str) -> re.Match[str] | None:
    """Match the pattern of a keyword. The groups are the word, and the lookahead after it."""
    return _PLAIN.fullmatch(pattern) or _CONDITIONAL.fullmatch(pattern)


def name_except(pattern: str) -> re.Match[str] | None:
    """Match the pattern of any name except some words. The groups are these words, and the pattern of the name."""
    return _NAME_EXCEPT.fullmatch(pattern)


def _widened(pattern: str) -> str:
    if word := keyword(pattern):
        return rf"(?i:{word[1]}(?!\w))"
    if name := name_except(pattern):
        return f"(?i:{name[2]})"
    return pattern


class _ByWords(Comparator):
    def __init__(self, regexes: dict[Any, str]) -> None:
        self._words = {terminal: found[1] for terminal, regex in regexes.items() if (found := keyword(regex))}
        patterns = {}
        for terminal, regex in regexes.items():
            try:
                patterns[terminal] = parse_pattern(_widened(regex))
            except (Unsupported, InvalidSyntax):
                continue  # this matters only if the terminal has a rival
        super().__init__(patterns)

    def isdisjoint(self, a: Any, b: Any) -> bool:
        if a in self._words and b in self._words:
            return self._words[a] != self._words[b]
        if self.get_fsm(a) is None or self.get_fsm(b) is None:  # interegular would call them disjoint
            raise LexError(f"cannot compare the patterns of {a.name} and {b.name}: give them different priorities")
        return bool(super().isdisjoint(a, b))


@contextmanager
def searched() -> Iterator[None]:
    """Search faster inside this ``with`` block, and refuse patterns that cannot be compared."""
    with patch.object(Comparator, "from_regexes", _ByWords):
        yield


@contextmanager
def ignored() -> Iterator[None]:
    """Do not search inside this ``with`` block."""
    with patch("lark.lexer.has_interegular", False):
        yield
