"""Break the words of a statement into lines, for ``kvql fmt``.

If a statement is too long, or a comment ends one of its lines, each clause begins a line. If a clause is still too
long, each of its parts gets a line of its own, and then the content of its brackets. A table has one line for each
column.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import accumulate, pairwise
from typing import Final

from kvql_shell.script_format.words import Word

WIDTH: Final = 100
_INDENT: Final = "  "
_INDENT_MAX: Final = WIDTH // 2
"""Parts that are indented further than this stay on one line."""
_INNER_MIN: Final = 40
"""Shorter brackets stay on one line, because the line would hardly be shorter without their content."""
_BRACKETS_MAX: Final = 50
"""A part with more brackets side by side stays on one line, because each would take a level of recursion."""
_CLAUSES: Final = frozenset(
    {
        "BATCHES", "COMMENT", "CROSS", "ELSE", "EXCEPT", "FORMAT", "FROM", "FULL", "GROUP", "GROUPS", "HAVING",
        "INNER", "INTERSECT", "INTO", "JOIN", "KEY", "LEFT", "LIMIT", "NATURAL", "OFFSET", "ORDER", "RANGE",
        "RETURNING", "RIGHT", "ROWS", "SELECT", "SET", "TO", "TTL", "UNION", "USING", "VALUES", "WHEN", "WHERE",
        "WINDOW", "WITH", "REMOVE",
    }
)  # fmt: skip
_CONTINUED: Final = frozenset(
    {
        "CROSS", "DELETE", "DISTINCT", "FULL", "IMPORT", "INNER", "INSERT", "LEFT", "NATURAL", "OUTER", "RENAME",
        "RESTORE", "RIGHT", "START", "UPDATE", "WHERE", "WITHIN",
    }
)  # fmt: skip
"""The keyword after one of these belongs to the same clause, as in ``DELETE FROM`` and ``LEFT JOIN``."""
_LISTS: Final = frozenset(
    {
        "DELETE", "FROM", "GET", "GROUP", "HAS", "HAVING", "ORDER", "PUT", "RETURNING", "SELECT", "SET", "UPSERT",
        "VALUES", "WHERE", "WINDOW", "WITH", "REMOVE",
    }
)  # fmt: skip
"""Clauses whose parts begin on the next line."""
_TRAITS: Final = frozenset({"CHECK", "CONSTRAINT", "DEFAULT", "GENERATED", "ON", "REFERENCES", "USING"})
"""The words before which a long column or constraint is broken."""
_ACTIONS: Final = frozenset({"ADD", "ALTER", "DROP", "OWNER", "RENAME", "SET", "VALIDATE"})
_CLOSING: Final = {"(": ")", "[": "]", "{": "}", "CASE": "END", "FOR": "END"}


def laid_out(words: Sequence[Word]) -> str:
    """Return a statement in lines of at most ``WIDTH`` characters, if possible."""
    return "\n".join(_Layout(words).lines())


class _Layout:
    """The words of a statement. A part of it is given by the index of its first word, and of the word after it."""

    def __init__(self, words: Sequence[Word]) -> None:
        self._words = words
        self._signs = [word.sign for word in words]
        self._offsets = [0, *accumulate(len(word.space) + len(word.text) for word in words)]
        self._closing: dict[int, int] = {}
        """For each opening bracket, CASE and loop, the index of the word that closes it."""
        opened: list[int] = []
        for index, sign in enumerate(self._signs):
            if sign in _CLOSING and (sign != "FOR" or self._begins_loop(index)):
                opened.append(index)
            elif opened and sign == _CLOSING[self._signs[opened[-1]]]:
                self._closing[opened.pop()] = index
        self._begins_line = [False] + [bool(one.remark or other.above) for one, other in pairwise(words)]
        self._in_table: set[int] = set()
        """The words of a table's columns and constraints, but not those inside their brackets."""
        self._find_table()
        self._breaks = list(accumulate(self._begins_line))

    def _begins_loop(self, index: int) -> bool:
        """Tell ``FOR i IN items … END`` from FOR UPDATE and ``substring(t FOR n)``."""
        return self._signs[index + 1 : index + 3] == ["", "IN"] and self._signs[index + 3] != "("

    def _find_table(self) -> None:
        """Give each column of CREATE TABLE and each change of ALTER TABLE a line, unless all fit into the first.

        A table whose first column was written in a line of its own keeps this form.
        """
        signs, count = self._signs, len(self._signs)
        outer = list(self._outer(0, count))
        if "TABLE" not in signs[1:3] and signs[1:2] != ["NAMESPACE"]:
            return
        if signs[0] == "CREATE":
            opening = next((index for index in outer if signs[index] in ("(", "AS", "WITH")), 0)
            if signs[opening] != "(" or signs[self._closing[opening] + 1] == "AS":
                return
            first, last = opening + 1, self._closing[opening]
            starts = [first, last]
        elif signs[0] == "ALTER":
            first = next((index for index in outer[3:] if signs[index] in _ACTIONS), 1)
            last = count
            starts = [first]
        else:
            return
        self._in_table = set(self._outer(first, last))
        if self._size(0, count) > WIDTH or any(self._begins_line) or self._words[first].began_line:
            starts += [index + 1 for index in self._in_table if signs[index] == ","]
            for index in starts if first < last else ():
                self._begins_line[index] = True

    def lines(self) -> Iterator[str]:
        count = len(self._words)
        if self._signs[0] == "ALTER" and self._in_table and self._has_break(0, count):
            first = min(self._in_table)
            yield from self._unbroken(0, first, "")
            yield from self._lines(first, count, _INDENT, "")
        else:
            yield from self._lines(0, count, "", _INDENT)

    def _lines(self, first: int, last: int, indent: str, more: str) -> Iterator[str]:
        """Yield the lines of a part of the statement. All but the first are indented by ``more``."""
        if first == last:
            return
        fits = len(indent) + self._size(first, last) <= WIDTH and not self._has_break(first, last)
        if fits or len(indent) > _INDENT_MAX:
            yield from self._unbroken(first, last, indent)
            return
        outer = list(self._outer(first, last))
        if first in self._in_table:
            yield from self._in_definition(outer, last, indent)
            return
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
            yield from self._unbroken(first, body, indent)
            indent, more = indent + _INDENT, ""
        yield from self._lines(body, parts[0], indent, _INDENT)
        for piece in pairwise([*parts, last]):
            yield from self._lines(*piece, indent + more, _INDENT)

    def _in_definition(self, outer: Sequence[int], last: int, indent: str) -> Iterator[str]:
        """Yield the lines of some columns and constraints of a table, or of a single one that is too long."""
        first, signs = outer[0], self._signs
        starts = [index + 1 for index in outer[:-1] if signs[index] == ","]
        further = indent
        if not starts:
            starts = [index for index in outer[2:] if self._begins_trait(index)]
            further = indent + _INDENT
        if not starts:
            yield from self._in_brackets(outer, last, indent)
            return
        yield from self._lines(first, starts[0], indent, _INDENT)
        for piece in pairwise([*starts, last]):
            yield from self._lines(*piece, further, _INDENT)

    def _begins_trait(self, index: int) -> bool:
        signs = self._signs
        is_named = signs[index - 2] == "CONSTRAINT"
        return signs[index] in _TRAITS and signs[index - 1] not in ("ADD", "BY", "DROP", "SET") and not is_named

    def _in_brackets(self, outer: Sequence[int], last: int, indent: str) -> Iterator[str]:
        """Yield the lines of a part that can only be broken inside brackets: those with a comment, or the longest."""
        first = outer[0]
        if loop := next((i for i in outer[1:] if self._signs[i] == "FOR" and i in self._closing), 0):
            yield from self._lines(first, loop, indent, _INDENT)
            yield from self._lines(loop, last, indent + _INDENT, _INDENT)
            return
        openings = [i for i in outer if self._signs[i] in ("(", "CASE") and self._closing[i] > i + 1]
        sizes = {i: self._size(i, self._closing[i]) for i in openings}
        broken = [i for i in sizes if self._has_break(i, self._closing[i] + 1)]
        opening = broken[0] if broken else max(sizes, key=sizes.__getitem__, default=first)
        if len(sizes) > _BRACKETS_MAX or (not broken and sizes.get(opening, 0) < _INNER_MIN):
            yield from self._unbroken(first, last, indent)
            return
        closing = self._closing[opening]
        yield from self._unbroken(first, opening + 1, indent)
        yield from self._lines(opening + 1, closing, indent + _INDENT, "")
        yield from self._lines(closing, last, indent, _INDENT)

    def _unbroken(self, first: int, last: int, indent: str) -> Iterator[str]:
        """Yield a part in one line, or in as few as its comments allow."""
        starts = [index for index in range(first + 1, last) if self._begins_line[index]]
        for start, end in pairwise([first, *starts, last]):
            head, *rest = self._words[start:end]
            margin = indent if start == first else indent + _INDENT
            inner = _INDENT if head.sign in _CLOSING.values() else ""
            for comment in head.above:
                yield margin + inner + comment
            remark = self._words[end - 1].remark
            line = margin + head.at_margin(margin) + "".join([word.space + word.at_margin(margin) for word in rest])
            yield f"{line}  {remark}" if remark else line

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
        if (sign, after) in (("USING", "("), ("WITH", "ORDINALITY"), ("WITH", "TIME"), ("WITH", "TIES")):
            return False
        if sign == "ROWS":
            return after not in ("", ";", ")", "ONLY", "WITH", "FETCH")  # not that of OFFSET or FETCH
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

    def _has_break(self, first: int, last: int) -> bool:
        return self._breaks[last - 1] > self._breaks[first]

    def _size(self, first: int, last: int) -> int:
        return self._offsets[last] - self._offsets[first] - len(self._words[first].space)
