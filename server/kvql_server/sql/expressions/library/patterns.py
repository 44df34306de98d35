"""Translate PostgreSQL's regular expressions, and the patterns of SIMILAR TO, for the library RE2."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import count
from typing import Final

from kvql import errors

_SET: Final = r"\[\^?\]?(?:\[:\^?\w+:\]|\\.|[^]\\]|(?!))*+\]?"
_PART: Final = re.compile(rf"\\Q.*?(?:\\E|$)|\\u[0-9a-fA-F]{{4}}|\\.|{_SET}", re.DOTALL)
_GROUP: Final = re.compile(rf"{_PART.pattern}|(?P<group>\((?!\?)|\(\?P?<[^>]*>)", re.DOTALL)
"""Finds the start of each capturing group, and the escapes and sets in which a parenthesis starts none."""
_BRACKET: Final = re.compile(rf"{_PART.pattern}|[(^$]|\)(?P<loop>[*+]|\{{[0-9]+,\}})?", re.DOTALL)
_EMPTY_WIDTH: Final = frozenset({"^", "$", r"\b", r"\B", r"\A", r"\z"})
_IN_SET: Final = re.compile(r"\\u[0-9a-fA-F]{4}|\\.|\[:\w+:\]", re.DOTALL)
_ANCHORS: Final = {r"\y": r"\b", r"\m": r"\b", r"\M": r"\b", r"\Y": r"\B", r"\Z": r"\z"}
_WORD, _SPACE = r"\pL\p{Nd}_", r"\s\v\x{1680}\x{2000}-\x{2006}\x{2008}-\x{200a}\x{2028}\x{2029}\x{205f}\x{3000}"
_CLASSES: Final = {
    r"\w": _WORD, r"\s": _SPACE, "[:word:]": _WORD, "[:space:]": _SPACE, "[:alpha:]": r"\pL", "[:alnum:]": _WORD[:-1],
    "[:lower:]": r"\p{Ll}", "[:upper:]": r"\p{Lu}", "[:punct:]": r"\pP\pS", "[:graph:]": r"\pL\pM\pN\pP\pS",
    "[:print:]": r"\PC", r"\W": r"\pZ\pS\pC\pM\p{Pd}\p{Ps}\p{Pe}\p{Pi}\p{Pf}\p{Po}",
}  # fmt: skip


def for_re2(pattern: str, *, all_scripts: bool = False) -> str:
    """Replace the escapes that RE2 lacks. With ``all_scripts``, classes also get the characters beyond ASCII."""
    classes = _CLASSES if all_scripts else {}

    def member(part: re.Match[str]) -> str:
        return rf"\x{{{part[0][2:]}}}" if part[0][:2] == r"\u" and part[0][2:] else classes.get(part[0], part[0])

    def translated(part: re.Match[str]) -> str:
        text = part[0]
        if text[0] == "[":
            return "[" + _IN_SET.sub(member, text[1:])
        if text.lower() in classes:
            return f"[{'^' * text.isupper()}{classes[text.lower()]}]"
        return _ANCHORS.get(text) or member(part)

    return _PART.sub(translated, pattern)


def with_postgres_boundaries(pattern: str) -> str:
    """Replace RE2's escapes for word boundaries with PostgreSQL's."""
    return _PART.sub(lambda part: {r"\b": r"\y", r"\B": r"\Y"}.get(part[0], part[0]), pattern)


def with_groups(pattern: str, kept: range) -> str:
    """Return a valid RE2 pattern in which only the groups with these numbers still capture."""
    numbers = count(1)
    return _GROUP.sub(lambda part: "(?:" if part["group"] and next(numbers) not in kept else part[0], pattern)


def looped_groups(pattern: str) -> Iterator[str]:
    """Yield each group of a valid RE2 pattern that can repeat without limit. Anchors are replaced by empty groups."""
    pattern = _BRACKET.sub(lambda part: "(?:)" if part[0] in _EMPTY_WIDTH else part[0], pattern)
    starts = []
    for part in _BRACKET.finditer(pattern):
        if part[0] == "(":
            starts.append(part.start())
        elif part[0][0] == ")":
            start = starts.pop()
            if part["loop"]:
                yield pattern[start : part.start() + 1]


def of_similar(pattern: str, escape: str, has_part: bool) -> str:
    """Return the regular expression for a pattern of SIMILAR TO. Without ``has_part``, an escaped double quote is that
    character, and only a backslash escapes inside brackets."""
    if len(escape) > 1:
        error = errors.error(
            errors.INVALID, "invalid escape string", hint="the escape string must be empty or one character"
        )
        raise error.about(specific_sqlstate=errors.INVALID_ESCAPE)
    signs = {"%": ".*", "_": ".", "(": "(?:", ".": r"\.", "^": r"\^", "$": r"\$", "\\": r"\\"}

    separators = ["){1,1}?(", "){1,1}(?:"]  # they enclose the part that ``substring`` returns

    def translated(part: re.Match[str]) -> str:
        if has_part and escape and part[0] == escape + '"':
            if not separators:
                raise errors.error("2200C", "a pattern may not contain more than two escape-double-quote separators")
            return separators.pop(0)
        if part[0] == escape:  # at the end
            return ""
        if has_part and part[0][0] == "[" != escape:
            return "[" + re.sub(rf"(?s){escaped}\\", in_set, part[0][1:])
        return f"\\{part[0][1:]}" if part[0][0] == escape else signs.get(part[0], part[0])

    def in_set(part: re.Match[str]) -> str:
        return "\\" + part[0][-1]

    escaped = f"{re.escape(escape)}.|" if escape else ""
    sets = rf"\[\^?\]?(?:\[:\^?\w+:\]|{escaped}[^]]|(?!))*+\]?" if has_part else _SET
    return f"^(?:{re.sub(f'(?s){escaped}{sets}|.', translated, pattern)})$"
