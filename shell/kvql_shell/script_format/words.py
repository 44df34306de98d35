"""Split a statement into words, each with its standard spelling, the space before it, and its comments."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from kvql.parser.assist import words_of

_OPERANDS: Final = frozenset({"name", "key", "number", "text", "parameter", "constant", "type", "json"})
_ENDS_OF_OPERANDS: Final = frozenset({")", "]", "END", "NULL", "TRUE", "FALSE"})
_BEFORE_BRACKET: Final = frozenset(
    {
        "AND", "AS", "CHECK", "CONFLICT", "EXISTS", "FILTER", "FROM", "IN", "JOIN", "KEY", "NOT", "ON", "OR", "OVER",
        "SELECT", "SET", "UNIQUE", "USING", "VALUES", "WHERE", "WITH",
    }
)  # fmt: skip
"""The keywords that have a space before a bracket. Others can be written like a function, as ``CAST(`` is."""
_BEFORE_TABLE: Final = frozenset({"EXISTS", "INTO", "NAMESPACE", "ON", "REFERENCES", "TABLE", "VIEW"})
_JSON_PIECE: Final = re.compile(r'"(?:[^"\\]|\\.)*"|[][{}]')


@dataclass(slots=True)
class Word:
    """A word or a sign. ``text`` includes the comments in ``/* */`` that follow it within its line."""

    text: str
    kind: str
    sign: str = ""
    """The word in upper case if it is a keyword, an operator or a punctuation mark."""
    space: str = ""
    """The white space before the word, unless it begins a line."""
    began_line: bool = False
    """Whether the word was written at the beginning of a line."""
    above: tuple[str, ...] = ()
    """The comments that have lines of their own before the word."""
    remark: str = ""
    """The comment that ends the line after the word."""
    is_infix: bool = False
    is_table: bool = False
    is_aligned: bool = False
    """Whether the word is JSON whose further lines move with its first."""

    def at_margin(self, margin: str) -> str:
        """Return the text for a line that is indented by ``margin``."""
        return self.text.replace("\n", "\n" + margin) if self.is_aligned else self.text


def words(statement: str, *, postgres: bool, respell: bool, aligns_json: bool) -> list[Word]:
    """Return the words of a correct statement, and a last one for its ``;``.

    Without ``respell``, keywords keep their letter case, and words that touch each other stay so.
    """
    found: list[Word] = []
    above: list[str] = []
    at = 0
    for kind, start, end in words_of(statement, postgres=postgres):
        text, gap = statement[start:end], statement[at:start]
        at = end
        if kind == "comment":
            _add_comment(text.rstrip(), found[-1], above, begins_line="\n" in gap)
            continue
        sign = text.upper() if kind in ("keyword", "punctuation", "operator") else ""
        word = Word(sign if sign and respell else text, kind, sign, " " if gap else "", "\n" in gap)
        if kind == "json" and aligns_json and "\n" in text:
            word.text = _indent_json(text)
            word.is_aligned = True
        if found and respell:
            word.is_infix = kind == "operator" and sign != "::" and _ends_operand(found[-1])
            word.is_table = kind == "name" and found[-1].sign in _BEFORE_TABLE
            word.space = _space(found[-1], word)
        if sign == ",":  # a comma that follows a comment moves before it
            word.remark, found[-1].remark = found[-1].remark, ""
        else:
            word.above = tuple(above)
            above.clear()
        found.append(word)
    return [*found, Word(";", "punctuation", ";")]


def _indent_json(text: str) -> str:
    """Indent each line by one step more than the line of its opening bracket."""
    lines = []
    opened: list[int] = []  # for each open bracket, the level of its line
    for line in filter(None, map(str.strip, text.split("\n"))):
        level = opened[-1] + 1 if opened else 0
        if line[0] in "]}":
            level -= 1
        lines.append("  " * level + line)
        for piece in _JSON_PIECE.findall(line):
            if piece in ("[", "{"):
                opened.append(level)
            elif piece in ("]", "}"):
                opened.pop()
    return "\n".join(lines)


def _add_comment(comment: str, before: Word, above: list[str], *, begins_line: bool) -> None:
    if begins_line or above or before.remark:
        above.append(comment)
    elif comment.startswith("--") or "\n" in comment:
        before.remark = comment
    else:
        before.text += f" {comment}"


def _ends_operand(word: Word) -> bool:
    return word.kind in _OPERANDS or word.sign in _ENDS_OF_OPERANDS


def _space(before: Word, word: Word) -> str:
    """Return the standard space between two words. Where there is no standard, keep that of the author."""
    if word.sign in (",", ")", "]"):
        return ""
    if before.text.endswith("*/"):
        return " "
    if before.sign in ("(", "["):
        return ""
    if before.sign == "," or before.is_infix or word.is_infix:
        return " "
    if word.sign == "(" and (before.sign in _BEFORE_BRACKET or before.is_table):
        return " "
    if word.kind == "keyword" and _ends_operand(before):
        return " "
    return word.space
