"""Hide the cells that notices and errors quote, when a file is imported into a secret namespace.

    column price is undecided: 'closed' on line 3 is not a number   becomes   … (hidden) on line 3 is not a number

The readers always put a cell in single quotes, or suggest it as a value of the option ``null``.
"""

from __future__ import annotations

import re
from typing import Final

from kvql.files.hints import Clause, FileHint
from kvql.values import quote
from kvql.values.differences import HIDDEN

_STRING: Final = r"(?<!\w)(?:e'(?:[^'\\]|''|\\.)*'|'(?:[^']|'')*')"
_NULL_OPTION: Final = r'\bnull = \{(?:"(?:[^"\\]|\\.)*"|[^"}])*\}'
_FORMAT_OPTION: Final = rf"\b(?:encoding|delimiter|decimal|date_format|quote|escape) = {_STRING}"
_QUOTED: Final = re.compile(rf"(?P<format>{_FORMAT_OPTION})|(?P<null>{_NULL_OPTION})|{_STRING}")


def without_cells(text: str, file_name: str) -> str:
    """Return a message or a hint without the cells that it quotes. A hint keeps its clauses."""

    def replacement(found: re.Match[str]) -> str:
        if found["format"] or found[0] == quote(file_name):
            return found[0]
        return "null = …" if found["null"] else HIDDEN

    if not isinstance(text, FileHint):
        return _QUOTED.sub(replacement, text)
    parts = [_hidden(part) if isinstance(part, Clause) else _QUOTED.sub(replacement, part) for part in text.parts]
    return FileHint(*parts)


def _hidden(clause: Clause) -> Clause:
    value = None if clause.option == "null" else clause.value
    return clause._replace(value=value, also=tuple(map(_hidden, clause.also)))
