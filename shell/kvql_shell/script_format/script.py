"""Format a whole script: its statements, and the comments and empty lines between them.

A file with a syntax error is left unchanged. So are a SQLite dump, and the settings and COPY data in a PostgreSQL dump.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from typing import Final

from kvql import ast, errors
from kvql.errors import Error
from kvql.migrations.scripts import version_of
from kvql.parser import Parsed
from kvql.parser.scripts import SHEBANG, parse_one, preamble_end
from kvql.scripts.reading import Text
from kvql.span import Span
from kvql_shell.script_format.layout import laid_out
from kvql_shell.script_format.words import words

_BLANK: Final = re.compile(r"(?:[\s;\ufeff]++|--[^\n]*+|/\*(?:(?!/\*|\*/).|(?!))*+\*/|(?!))*+", re.DOTALL)
"""Matches white space and comments, but no comment that may contain another."""
_GAP_PIECE: Final = re.compile(r"--[^\n]*|/\*.*?\*/|\n", re.DOTALL)


def reformat(chunks: Iterator[str], path: str = "") -> tuple[str, str]:
    """Return a text as it is, and in the standard format. Raise the first syntax error, and read no further.

    The parts of a dump that are not plain statements, such as settings and the rows of COPY, stay as they are.
    So does JSON if ``path`` names a migration, because its recorded fingerprint includes that white space.
    """
    aligns_json = version_of(os.path.basename(path)) is None
    kept: list[str] = []
    trees: list[ast.Statement] = []
    read: list[tuple[Parsed, str]] = []
    script = Text(_keeping(chunks, kept))
    for parsed in script.statements():
        if parsed.error is not None:
            raise _moved(parsed.error, parsed.span.start, "".join(kept))
        assert parsed.statement is not None
        trees.append(parsed.statement)
        read.append((parsed, script.reading.rules))
    text = "".join(kept)
    statements: list[tuple[Span, str, str]] = []
    for parsed, rules in read:
        formatted = _formatted(parsed, rules, aligns_json=False)
        if formatted is not None and aligns_json and _may_misalign(text, parsed, formatted):
            formatted = _formatted(parsed, rules, aligns_json=True)
        if formatted is not None:
            statements.append((parsed.span, parsed.text, formatted))
    result = _joined(text, statements)
    if result != text and [one.statement for one in Text(iter((result,))).statements()] != trees:
        raise errors.error(errors.NOT_SUPPORTED, "cannot format this script without changing its meaning")
    return text, result


def _may_misalign(text: str, parsed: Parsed, formatted: str) -> bool:
    """Return whether formatting changes or moves a statement that may have JSON of several lines. Other statements keep
    their author's JSON layout."""
    if "\n" not in parsed.text or not any(bracket in parsed.text for bracket in "[{"):
        return False
    start = parsed.span.start
    begins_line = start == 0 or text[start - 1] == "\n"
    return not begins_line or not text.startswith(formatted, start)


def _keeping(chunks: Iterator[str], kept: list[str]) -> Iterator[str]:
    for chunk in chunks:
        kept.append(chunk)
        yield chunk


def _moved(error: Error, start: int, text: str) -> Error:
    """Change the position of an error: from an offset in its statement to an offset in the whole text."""
    if error.span is not None and error.source != text:
        error.span = error.span.shift(start)
    error.source = text
    return error


def _formatted(parsed: Parsed, rules: str, *, aligns_json: bool) -> str | None:
    """Return a statement in the standard format with its ``;``, or None if it must stay as it is."""
    postgres = rules.startswith("postgres")

    def means_the_same(text: str) -> bool:
        return parse_one(text, parsed.span, postgres=postgres).statement == parsed.statement

    if rules == "sqlite" or type(parsed.text) is not str or not parsed.text:
        return None
    if postgres and not means_the_same(parsed.text):  # the reader has translated it
        return None
    for respell in (True, False):
        text = laid_out(words(parsed.text, postgres=postgres, respell=respell, aligns_json=aligns_json))
        if text[:-1] == parsed.text or means_the_same(text[:-1]):
            return text
    return None


def _joined(text: str, statements: list[tuple[Span, str, str]]) -> str:
    out: list[str] = []
    at = 0
    for span, source, statement in statements:
        if text[span.start : span.end] == source:  # under PostgreSQL's rules, the reader blanks nested comments
            out += (_between(text[at : span.start], first=at == 0), statement)
            at = span.end
    out.append(_between(text[at:], first=at == 0))
    body = "".join(out).strip("\n")
    return body + "\n" if body else ""


def _between(gap: str, *, first: bool) -> str:
    """Format the text between two formatted statements. From its first statement on, it stays as it is."""
    if first and gap.startswith(SHEBANG):
        end = preamble_end(gap)
        return gap[:end].rstrip() + _between(gap[end:], first=False)
    blank = _BLANK.match(gap)
    assert blank is not None
    rest = gap[blank.end() :]
    out = _comments(blank[0], first=first)
    if rest:
        kept = rest.rstrip()
        out += kept + ("\n" if rest.count("\n", len(kept)) < 2 else "\n\n")
    return out


def _comments(gap: str, *, first: bool) -> str:
    """Keep the comments of a text without statements, and replace several empty lines by one."""
    out = ""
    at_line_start = first
    lines = 0
    for piece in _GAP_PIECE.findall(gap):
        if piece == "\n":
            lines += 1
            continue
        if not at_line_start:
            # a comment that follows a statement on the same line stays on this line
            out += "  " if lines == 0 else "\n" if lines == 1 else "\n\n"
        out += piece.rstrip()
        at_line_start, lines = False, 0
    if not at_line_start:
        out += "\n" if lines < 2 else "\n\n"
    return out
