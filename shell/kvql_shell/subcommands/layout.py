"""Break a long statement into lines, for ``kvql fmt``.

Each clause begins a line. If a clause is still too long, each of its parts gets a line of its own, and then the content
of its brackets. Only the space between two words changes, so the statement keeps its meaning.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

from kvql.parser import tokens

WIDTH: Final = 100
_INDENT: Final = "  "
_INDENT_MAX: Final = WIDTH // 2
"""Parts that are indented further than this stay on one line."""
_INNER_MIN: Final = 40
"""Shorter brackets stay on one line, because the line would hardly be shorter without their content."""
_CLAUSES: Final = frozenset(
    {
        "BATCHES", "COMMENT", "CROSS", "ELSE", "EXCEPT", "FORMAT", "FROM", "FULL", "GROUP", "GROUPS", "HAVING",
        "INTERSECT", "INTO", "JOIN", "KEY", "LEFT", "LIMIT", "NATURAL", "OFFSET", "ORDER", "RANGE", "RETURNING",
        "RIGHT", "ROWS", "SELECT", "SET", "TO", "TTL", "UNION", "USING", "VALUES", "WHEN", "WHERE", "WINDOW", "WITH",
    }
)  # fmt: skip
_CONTINUED: Final = frozenset(
    {
        "CROSS", "DELETE", "DISTINCT", "FULL", "IMPORT", "INSERT", "LEFT", "NATURAL", "RENAME", "RESTORE", "RIGHT",
        "UPDATE", "WHERE", "WITHIN",
    }
)  # fmt: skip
"""The keyword after one of these belongs to the same clause, as in ``DELETE FROM`` and ``LEFT JOIN``."""
_LISTS: Final = frozenset(
    {
        "DELETE", "FROM", "GET", "GROUP", "HAS", "HAVING", "ORDER", "PUT", "RETURNING", "SELECT", "SET", "UPSERT",
        "VALUES", "WHERE", "WINDOW", "WITH",
    }
)  # fmt: skip
"""Clauses whose parts begin on the next line."""
_CLOSING: Final = {"(": ")", "[": "]", "{": "}", "CASE": "END"}


def broken(text: str) -> str:
    """Return a statement in lines of at most ``WIDTH`` characters, if possible.

    Its text must come from the printer. It may end in ``;``.
    """
    return text if len(text) <= WIDTH else "\n".join(_Layout(text).lines())


class _Layout:
    """The words of a statement. A part of it is given by the index of its first word, and of the word after it."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._words = tokens(text)
        self._signs = [
            text[start:end].upper() if kind in ("keyword", "punctuation") else "" for kind, start, end in self._words
        ]
        """Each word if it is a keyword or a punctuation mark, otherwise an empty text."""
        self._closing: dict[int, int] = {}
        """For each opening bracket and each CASE, the index of the word that closes it."""
        opened: list[int] = []
        for index, sign in enumerate(self._signs):
            if sign in _CLOSING:
                opened.append(index)
            elif opened and sign == _CLOSING[self._signs[opened[-1]]]:
                self._closing[opened.pop()] = index

    def lines(self) -> Iterator[str]:
        return self._lines(0, len(self._words), "", _INDENT)

    def _lines(self, first: int, last: int, indent: str, more: str) -> Iterator[str]:
        """Yield the lines of a part of the statement. All but the first are indented by ``more``."""
        if len(indent) + self._size(first, last) <= WIDTH or len(indent) > _INDENT_MAX:
            yield indent + self._piece(first, last)
            return
        outer = list(self._outer(first, last))
        if clauses := [index for index in outer[1:] if self._begins_clause(index)]:
            for piece in pairwise([first, *clauses, last]):
                yield from self._lines(*piece, indent, _INDENT)
            return
        body = first
        if self._signs[first] in _LISTS:
            body += 2 if self._signs[first + 1] in ("BY", "DISTINCT", "RECURSIVE") else 1
            if self._signs[body : body + 2] == ["ON", "("]:
                body = self._closing[body + 1] + 1
        parts = self._parts([index for index in outer if body < index < last - 1])
        if not parts:
            yield from self._in_brackets(outer, last, indent)
            return
        if body > first:
            yield indent + self._piece(first, body)
            indent, more = indent + _INDENT, ""
        yield from self._lines(body, parts[0], indent, _INDENT)
        for piece in pairwise([*parts, last]):
            yield from self._lines(*piece, indent + more, _INDENT)

    def _in_brackets(self, outer: Sequence[int], last: int, indent: str) -> Iterator[str]:
        """Yield the lines of a part that can only be broken inside its longest brackets."""
        first = outer[0]
        sizes = {i: self._size(i, self._closing[i]) for i in outer if self._signs[i] in ("(", "CASE")}
        opening = max(sizes, key=sizes.__getitem__, default=first)
        if sizes.get(opening, 0) < _INNER_MIN:
            yield indent + self._piece(first, last)
            return
        closing = self._closing[opening]
        yield indent + self._piece(first, opening + 1)
        yield from self._lines(opening + 1, closing, indent + _INDENT, "")
        yield from self._lines(closing, last, indent, _INDENT)

    def _outer(self, first: int, last: int) -> Iterator[int]:
        """Yield the words of a part that are not inside brackets or CASE."""
        index = first
        while index < last:
            yield index
            index = self._closing.get(index, index) + 1

    def _begins_clause(self, index: int) -> bool:
        before, sign, after = (*self._signs[index - 1 : index + 2], "")[:3]
        if sign == "ON":
            return after == "CONFLICT"
        if sign in ("INSERT", "UPDATE", "DELETE"):
            return before == ")"  # after WITH, but not after EXPLAIN
        if (sign, after) in (("USING", "("), ("WITH", "ORDINALITY")):
            return False
        return sign in _CLAUSES and before not in _CONTINUED

    def _parts(self, outer: Sequence[int]) -> list[int]:
        """Return the first word of each part after the first one, if a comma, OR or AND divides these words."""
        signs = [self._signs[index] for index in outer]
        if "," in signs:
            return [index + 1 for index, sign in zip(outer, signs, strict=True) if sign == ","]
        if "OR" in signs:
            return [index for index, sign in zip(outer, signs, strict=True) if sign == "OR"]
        found, between = [], False
        for index, sign in zip(outer, signs, strict=True):
            if sign == "AND" and not between:
                found.append(index)
            between = sign == "BETWEEN" or (between and sign != "AND")
        return found

    def _piece(self, first: int, last: int) -> str:
        return self._text[self._words[first].start : self._words[last - 1].end]

    def _size(self, first: int, last: int) -> int:
        return self._words[last - 1].end - self._words[first].start
