"""Colours what the user types at the prompt.

The parser finds the words. So a word is coloured as a keyword only where the grammar expects a keyword.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Final

from prompt_toolkit.document import Document
from prompt_toolkit.formatted_text import StyleAndTextTuples
from prompt_toolkit.lexers import Lexer
from prompt_toolkit.styles import Style

from kvql import parser
from kvql_shell.commands import input_splitting

STYLE: Final = Style.from_dict(
    {
        "kvql.keyword": "ansiblue bold",
        "kvql.function": "ansicyan",
        "kvql.type": "ansicyan",
        "kvql.name": "",
        "kvql.key": "ansigreen",
        "kvql.text": "ansiyellow",
        "kvql.number": "ansimagenta",
        "kvql.constant": "ansimagenta",
        "kvql.parameter": "ansicyan italic",
        "kvql.operator": "",
        "kvql.punctuation": "",
        "kvql.comment": "ansibrightblack italic",
        "kvql.error": "ansired underline",
        "bottom-toolbar": "noreverse",
        "syntax": "ansibrightblack",
        "prompt.state": "ansiyellow bold",
    }
)


class Highlighter(Lexer):
    def lex_document(self, document: Document) -> Callable[[int], StyleAndTextTuples]:
        lines = _lines(document.text)
        return lambda number: list(lines[number]) if number < len(lines) else []


@lru_cache(maxsize=16)
def _lines(text: str) -> list[StyleAndTextTuples]:
    lines: list[StyleAndTextTuples] = [[]]
    if not text:
        return lines
    at = 0
    for part in input_splitting.parts(text):
        for token in parser.tokens(part.statements):
            start, end = part.start + token.start, part.start + token.end
            _append(lines, "", text[at:start])
            _append(lines, f"class:kvql.{token.kind}", text[start:end])
            at = end
    _append(lines, "", text[at:])
    return lines


def _append(lines: list[StyleAndTextTuples], style: str, text: str) -> None:
    first, *others = text.split("\n")
    if first:
        lines[-1].append((style, first))
    for line in others:
        lines.append([(style, line)] if line else [])
